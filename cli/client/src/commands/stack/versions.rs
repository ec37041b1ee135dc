//! `stack history`, `stack build-log`, `stack diff`, `stack rollback` and `stack wait`.

use super::route_check::Baseline;
use super::{consent, outcome, release, summary, variables, watch};
use crate::args::stack::WaitFlags;
use crate::client::Client;
use crate::commands::{env, print, prune};
use crate::error::{CliError, Result};
use crate::local_time;
use crate::masking::{self, Mask};
use crate::render::human;
use crate::render::list::{self, ListStyle};
use crate::wait::retry;
use serde::Serialize;
use shoal_model::Timestamp;
use shoal_model::primitives::error::escaped;
use shoal_wire::v1::identity::Role;
use shoal_wire::v1::stack::{
    BUILD_LOG, CONTENT, ContentQuery, Deployed, DeploymentState, ROLL_BACK, RollbackRequest,
    SparedService, StackContent, StackStatus, StackVersion, Stage,
};
use similar::TextDiff;
use std::time::Duration;

/// Time limit for computing a diff. After it, the diff may be longer than the minimal one.
const DIFF_TIME_MAX: Duration = Duration::from_secs(2);

/// Maximum number of services that a summary lists by name. More are only counted.
const NAMED_SERVICES_MAX: usize = 3;
/// The maximum length of a release message in the table. `--format` shows the whole message.
const MESSAGE_CHARS_MAX: usize = 50;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    version: u64,
    created_at: Option<String>,
    author: String,
    state: &'static str,
    images: &'static str,
    note: String,
    commit: String,
    branch: String,
    message: String,
}

pub(super) async fn history(client: &Client, stack: &str, format: Option<&str>) -> Result<()> {
    let status = watch::status(client, stack).await?;
    let mut rows = Vec::new();
    let mut before: Option<StackContent> = None;
    let sees_files = client.role_in(Some(stack)).await? != Some(Role::Viewer);
    for version in &status.versions {
        // An error is ignored, because a concurrent deployment may push the oldest version out of
        // the history.
        let content =
            if sees_files { content(client, stack, version.version).await.ok() } else { None };
        let changes =
            before.as_ref().zip(content.as_ref()).map(|(old, new)| changes(stack, old, new));
        let mut row = row(&status, version, changes);
        if format.is_none() {
            row.message = human::ellipsis(&row.message, MESSAGE_CHARS_MAX);
        }
        rows.push(row);
        before = content;
    }
    let columns = [
        ("VERSION", "Version"),
        ("CREATED AT", "CreatedAt"),
        ("AUTHOR", "Author"),
        ("STATE", "State"),
        ("COMMIT", "Commit"),
        ("BRANCH", "Branch"),
        ("MESSAGE", "Message"),
        ("IMAGES", "Images"),
        ("NOTE", "Note"),
    ];
    let rows = list::rows(rows.into_iter().filter_map(|row| serde_json::to_value(row).ok()));
    print(&list::render(&rows, &columns, &[], &ListStyle { format, quiet: None })?)
}

fn row(status: &StackStatus, version: &StackVersion, changes: Option<String>) -> Row {
    let release = release::of_version(version);
    let rollback = version.restores.map(|number| format!("rollback to {number}"));
    Row {
        version: version.version,
        created_at: Timestamp::from_rfc3339(&version.created_at)
            .map(|at| local_time::rfc3339(at, false)),
        author: version.author.clone().unwrap_or_default(),
        state: outcome::state_word(status, version),
        images: if status.without_images.contains(&version.version) { "gone" } else { "kept" },
        note: rollback.or(changes).unwrap_or_default(),
        commit: release.short_commit(),
        branch: release.branch,
        message: release.message,
    }
}

/// What differs between two versions, in a few words: `new code in web, worker; changed file`.
fn changes(stack: &str, old: &StackContent, new: &StackContent) -> String {
    let prefix = format!("{stack}_");
    let renewed = new
        .images
        .iter()
        .filter(|(name, image)| old.images.get(*name).is_some_and(|old| old != *image));
    let names: Vec<_> =
        renewed.map(|(name, _)| name.strip_prefix(&prefix).unwrap_or(name)).collect();
    let services = match names.len() {
        0..=NAMED_SERVICES_MAX => names.join(", "),
        count => format!("{count} services"),
    };
    let code = format!("new code in {services}");
    let fillings = old.fillings.as_ref().zip(new.fillings.as_ref());
    let changed = fillings.map(|(old, new)| variables::changed(old, new)).unwrap_or_default();
    let values = format!("new value of {changed}");
    let is_same_template = !old.template.is_empty() && old.template == new.template;
    let parts = [
        (!names.is_empty(), code.as_str()),
        (old.file != new.file && !is_same_template, "changed file"),
        (!changed.is_empty(), values.as_str()),
        (old.project_files != new.project_files, "changed uploaded files"),
        (old.secrets != new.secrets, "changed secrets"),
        (old.configs != new.configs, "changed configs"),
    ];
    let parts = parts.into_iter().filter_map(|(differs, words)| differs.then_some(words));
    escaped(&parts.collect::<Vec<_>>().join("; "))
}

pub(super) async fn build_log(client: &Client, stack: &str, version: Option<u64>) -> Result<()> {
    let current = watch::status(client, stack).await?.versions.pop().unwrap_or_default();
    let version = version.unwrap_or(current.version);
    let log = client.v1(&BUILD_LOG, &[stack]).query(&ContentQuery { version }).send().await?;
    if log.text.is_empty() {
        eprintln!("Version {version} of stack {stack} has no log of a build.");
    }
    print(&log.text.lines().map(|line| escaped(line) + "\n").collect::<String>())
}

pub(super) async fn content(client: &Client, stack: &str, version: u64) -> Result<StackContent> {
    client.v1(&CONTENT, &[stack]).query(&ContentQuery { version }).send().await
}

pub(super) async fn text(client: &Client, stack: &str, version: u64) -> Result<String> {
    Ok(as_text(content(client, stack, version).await?))
}

/// Returns the resolved Compose file, followed by comments with what the file does not show: the
/// digests, and the versions of data.
fn as_text(content: StackContent) -> String {
    let StackContent { file, images, secrets, configs, project_files, .. } = content;
    let images = images.iter().map(|(name, image)| format!("# image of {name}: {image}"));
    let images = images.chain(project_files.iter().map(|image| format!("# files: {image}")));
    let files = [("secret", secrets), ("config", configs)].into_iter().flat_map(|(kind, all)| {
        all.into_iter().map(move |(name, version)| match version {
            Some(number) => format!("# {kind} {name}: version {number}"),
            None => format!("# {kind} {name}: not written"),
        })
    });
    let lines = file.lines().map(str::to_owned).chain(images).chain(files);
    lines.map(|line| escaped(&line) + "\n").collect()
}

fn without_values(mut content: StackContent, mut mask: Mask) -> String {
    if content.fillings.is_none() {
        content.file = mask.file(&content.file);
    } else if !content.template.is_empty() {
        content.file = mask.template(&content.template);
    }
    content.images.values().for_each(|image| mask.spare(image));
    mask.foreign(&as_text(content))
}

/// The number of a version, with its release if the version is among `versions`.
fn title(versions: &[StackVersion], number: u64) -> String {
    let version = versions.iter().find(|version| version.version == number);
    release::title(number, &version.map(release::of_version).unwrap_or_default())
}

pub(super) async fn diff(
    client: &Client,
    stack: &str,
    from: Option<u64>,
    to: Option<u64>,
    shows_values: bool,
) -> Result<()> {
    let versions = watch::status(client, stack).await?.versions;
    let mut numbers = versions.iter().map(|version| version.version);
    let to = to.or_else(|| numbers.clone().next_back()).unwrap_or_default();
    let from = from.or_else(|| numbers.rfind(|number| *number < to)).ok_or_else(|| {
        CliError::Refused(format!(
            "stack `{stack}` has no version before {to}: to print that version, run `shoal stack \
             history --show {to} {stack}`"
        ))
    })?;
    let old = content(client, stack, from).await?;
    let new = content(client, stack, to).await?;
    let changes = changes(stack, &old, &new);
    let changes = if changes.is_empty() {
        "no difference in the file, the code or the secrets"
    } else {
        &changes
    };
    print(&format!("From version {from} to {to}: {changes}\n"))?;
    let mask = env::mask(client, stack).await;
    let [old, new] = [old, new].map(|content| {
        if shows_values { as_text(content) } else { without_values(content, mask.clone()) }
    });
    let diff = TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(old.as_str(), new.as_str());
    let from = format!("{stack} {}", title(&versions, from));
    let to = format!("{stack} {}", title(&versions, to));
    print(&diff.unified_diff().header(&from, &to).to_string())
}

pub(super) async fn roll_back(
    client: &Client,
    stack: &str,
    to: Option<u64>,
    restore_secrets: bool,
    include: Vec<String>,
    flags: &WaitFlags,
) -> Result<()> {
    let mut request =
        RollbackRequest { to, restore_secrets, include, options: watch::options(flags)? };
    let (status, mask) = tokio::join!(watch::status(client, stack), env::mask(client, stack));
    masking::install((!flags.show_values).then_some(mask));
    let versions = status?.versions;
    let is_asked = !flags.plan && consent::can_ask();
    if is_asked {
        choose_services(client, stack, &mut request).await?;
    }
    let deployed = client.v1(&ROLL_BACK, &[stack]).body(&request).send().await?;
    let left = deployed.spared.iter().filter(|_| !flags.plan && !is_asked);
    let left: String = left.map(|it| format!("\n  {}: {}", it.name, it.reason)).collect();
    if let Some(number) = deployed.restores {
        let verb = if flags.plan { "This would roll back" } else { "Rolling back" };
        print(&format!("{verb} stack {stack} to {}\n", title(&versions, number)))?;
    }
    let outcome = summary::Outcome::of(&deployed, versions.last().map(|version| version.version));
    watch::report(client, stack, deployed, flags).await?;
    let checked = summary::show(client, stack, &outcome, &Baseline::Irrelevant, flags).await;
    if left.is_empty() {
        return checked;
    }
    let broken = checked.err().and_then(|error| error.text()).map(|text| text + "\n");
    Err(CliError::NotConverged(format!(
        "{}the rollback is not complete, because these services stay as they are:{left}\n\
         To roll one back to the same version, repeat the command with `--include SERVICE`.",
        broken.unwrap_or_default()
    )))
}

/// Prompts the user about each service with data that the rollback would leave unchanged.
async fn choose_services(
    client: &Client,
    stack: &str,
    request: &mut RollbackRequest,
) -> Result<()> {
    let mut plan = request.clone();
    plan.options.plan = true;
    // Ignore an error here, because the rollback itself will report it again.
    let planned = client.v1(&ROLL_BACK, &[stack]).body(&plan).send().await.unwrap_or_default();
    let Some(number) = planned.restores.filter(|_| !planned.spared.is_empty()) else {
        return Ok(());
    };
    request.to = Some(number);
    for SparedService { name, reason } in planned.spared {
        eprintln!("Version {number} may be incompatible with the data of {name}: {reason}.");
        if prune::agrees(&format!("Roll {name} back too?"))? {
            request.include.push(name);
        }
    }
    Ok(())
}

pub(super) async fn wait(client: &Client, stack: &str, quiet: bool) -> Result<()> {
    masking::install(Some(env::mask(client, stack).await));
    let status = retry(client, || watch::status(client, stack)).await?;
    let deployment_id = status.versions.last().cloned().unwrap_or_default().deployment_id;
    // Don't report steps that finished before this command began: they would read as if they had
    // happened again.
    let settled = status.services.into_iter().filter(|service| service.stage != Stage::Waiting);
    let unchanged = settled.map(|service| service.name).collect();
    let deployed = Deployed { deployment_id, unchanged, ..Deployed::default() };
    watch::follow(client, stack, &deployed, false, quiet).await?;
    let status = watch::status(client, stack).await.unwrap_or_default();
    let is_completed = |version: &&StackVersion| version.state == DeploymentState::Completed;
    if let Some(version) = status.versions.last().filter(is_completed).filter(|_| !quiet) {
        eprintln!("Stack {stack} runs {}", title(&status.versions, version.version));
    }
    Ok(())
}
