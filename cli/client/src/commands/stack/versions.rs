//! `stack history`, `stack diff`, `stack rollback` and `stack wait`.

use super::{outcome, watch};
use crate::args::stack::WaitFlags;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::list::{self, ListStyle};
use crate::wait::retry;
use serde::Serialize;
use shoal_model::Timestamp;
use shoal_model::error::escaped;
use shoal_wire::v1::stack::{CONTENT, ContentQuery, ROLL_BACK, RollbackRequest, StackContent};
use similar::TextDiff;
use std::time::Duration;

/// After this long, a comparison settles for a longer diff than the shortest.
const DIFF_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    version: u64,
    created_at: Option<String>,
    author: String,
    state: &'static str,
    note: String,
}

pub(super) async fn history(client: &Client, stack: &str, format: Option<&str>) -> Result<()> {
    let status = watch::status(client, stack).await?;
    let rows = status.versions.iter().cloned().map(|version| Row {
        state: outcome::state_word(&status, &version),
        version: version.version,
        created_at: Timestamp::from_rfc3339(&version.created_at)
            .map(|at| local_time::rfc3339(at, false)),
        author: version.author.unwrap_or_default(),
        note: version.restores.map(|number| format!("rollback to {number}")).unwrap_or_default(),
    });
    let columns = [
        ("VERSION", "Version"),
        ("CREATED AT", "CreatedAt"),
        ("AUTHOR", "Author"),
        ("STATE", "State"),
        ("NOTE", "Note"),
    ];
    let rows = list::rows(rows.filter_map(|row| serde_json::to_value(row).ok()));
    print(&list::render(&rows, &columns, &[], &ListStyle { format, quiet: None })?)
}

/// The resolved file, and below it as comments what the file does not say: the digests, and the versions of data.
pub(super) async fn text(client: &Client, stack: &str, version: u64) -> Result<String> {
    let asked = client.v1(&CONTENT, &[stack]).query(&ContentQuery { version });
    let StackContent { file, images, secrets, configs } = asked.send().await?;
    let images = images.iter().map(|(name, image)| format!("# image of {name}: {image}"));
    let files = [("secret", secrets), ("config", configs)].into_iter().flat_map(|(kind, all)| {
        all.into_iter().map(move |(name, version)| match version {
            Some(number) => format!("# {kind} {name}: version {number}"),
            None => format!("# {kind} {name}: not written"),
        })
    });
    let lines = file.lines().map(str::to_owned).chain(images).chain(files);
    Ok(lines.map(|line| escaped(&line) + "\n").collect())
}

pub(super) async fn diff(
    client: &Client,
    stack: &str,
    from: Option<u64>,
    to: Option<u64>,
) -> Result<()> {
    let versions = watch::status(client, stack).await?.versions;
    let mut numbers = versions.iter().map(|version| version.version);
    let to = to.or_else(|| numbers.clone().next_back()).unwrap_or_default();
    let from = from.or_else(|| numbers.rfind(|number| *number < to)).ok_or_else(|| {
        CliError::Refused(format!(
            "stack `{stack}` has no version before {to}: `shoal stack history --show {to} {stack}` prints that one"
        ))
    })?;
    let old = text(client, stack, from).await?;
    let new = text(client, stack, to).await?;
    let diff = TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(old.as_str(), new.as_str());
    let from = format!("{stack} version {from}");
    let to = format!("{stack} version {to}");
    print(&diff.unified_diff().header(&from, &to).to_string())
}

pub(super) async fn roll_back(
    client: &Client,
    stack: &str,
    to: Option<u64>,
    restore_secrets: bool,
    flags: &WaitFlags,
) -> Result<()> {
    let request = RollbackRequest { to, restore_secrets, options: watch::options(flags)? };
    let deployed = client.v1(&ROLL_BACK, &[stack]).body(&request).send().await?;
    if let Some(number) = deployed.restores.filter(|_| !flags.plan) {
        print(&format!("Rolling back stack {stack} to version {number}\n"))?;
    }
    watch::report(client, stack, deployed, flags).await
}

pub(super) async fn wait(client: &Client, stack: &str, quiet: bool) -> Result<()> {
    let status = retry(client, || watch::status(client, stack)).await?;
    let id =
        status.versions.last().map(|version| version.deployment_id.as_str()).unwrap_or_default();
    watch::follow(client, stack, id, false, quiet).await
}
