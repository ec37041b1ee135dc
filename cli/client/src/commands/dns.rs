//! `shoal ingress dns …`: the DNS records of the routes' names.

use crate::args::dns::{DnsCommand, SettingsArgs};
use crate::client::Client;
use crate::commands::{print, print_objects};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use crate::wait::{Changes, Look, retry, wait_until};
use serde_json::json;
use shoal_model::primitives::error::printable;
use shoal_wire::v1::dns::{
    ADOPT, DnsName, DnsNameState, DnsRecords, DnsRecordsUpdate, RECORDS, UPDATE,
};
use std::time::Duration;
use tokio::time::Instant;

/// The command stops waiting once no name has left the state `pending` for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(250);

const COLUMNS: &[Column] =
    &[("NAME", "Name"), ("STATE", "State"), ("ADDRESSES", "Addresses"), ("NOTE", "Note")];

pub(crate) async fn dispatch(client: &Client, command: DnsCommand) -> Result<()> {
    match command {
        DnsCommand::Ls(args) => {
            let quiet = args.quiet.then_some("Name");
            let style = ListStyle { format: args.format.as_deref(), quiet };
            show(&client.v1(&RECORDS, &[]).send().await?, &style)
        }
        DnsCommand::Inspect(format) => {
            print_objects(&[client.v1(&RECORDS, &[]).send().await?], &format)
        }
        DnsCommand::Enable(args) => update(client, Some(true), args).await,
        DnsCommand::Update(args) => update(client, None, args).await,
        DnsCommand::Disable => {
            let update = DnsRecordsUpdate { enabled: Some(false), ..DnsRecordsUpdate::default() };
            client.v1(&UPDATE, &[]).body(&update).send().await?;
            print(
                "The DNS records are kept, but are no longer updated when nodes enter or leave \
                 service.\n",
            )
        }
        DnsCommand::Adopt { names, all } => adopt(client, names, all).await,
    }
}

async fn update(client: &Client, enabled: Option<bool>, args: SettingsArgs) -> Result<()> {
    let update = DnsRecordsUpdate {
        enabled,
        ttl_seconds: args.ttl,
        keep_seconds: args.keep,
        floating: args.floating,
        ignore_add: args.ignore_add,
        ignore_remove: args.ignore_rm,
    };
    client.v1(&UPDATE, &[]).body(&update).send().await?;
    let records = settled(client, |_| true).await?;
    if args.ttl.is_some_and(|ttl| ttl < records.ttl_seconds) {
        eprintln!("WARNING: the provider's minimum TTL is {} s", records.ttl_seconds);
    }
    show(&records, &ListStyle { format: None, quiet: None })?;
    let is_unfinished =
        |name: &DnsName| matches!(name.state, DnsNameState::Pending | DnsNameState::Failing);
    if records.names.iter().any(is_unfinished) {
        return Err(CliError::NotConverged(
            "the settings are stored, but not all records are up to date; the leader keeps trying"
                .to_owned(),
        ));
    }
    Ok(())
}

async fn adopt(client: &Client, mut names: Vec<String>, all: bool) -> Result<()> {
    let before = settled(client, |name| all || is_among(name, &names)).await?;
    if all {
        let taken = before.names.iter().filter(|name| name.state == DnsNameState::Taken);
        names = taken.map(|name| name.name.clone()).collect();
    }
    let mut errors = Vec::new();
    let mut asked = Vec::new();
    for name in names {
        match client.v1(&ADOPT, &[&name]).send().await {
            Ok(()) => asked.push(name),
            Err(error) => errors.extend(error.text()),
        }
    }
    let after = settled(client, |name| is_among(name, &asked)).await?;
    for name in after.names.iter().filter(|name| is_among(name, &asked)) {
        match name.state {
            DnsNameState::Published | DnsNameState::Unused => {
                let old = before.names.iter().find(|old| old.name == name.name);
                let replaced = old
                    .filter(|old| matches!(old.state, DnsNameState::Taken | DnsNameState::Alias));
                let was =
                    replaced.map(|old| format!(" (before: {})", note(old))).unwrap_or_default();
                print(&format!("{}: {}{was}\n", name.name, name.addresses.join(", ")))?;
            }
            DnsNameState::Pending => {
                errors.push(format!("`{}` is not adopted yet; the leader keeps trying", name.name));
            }
            _ => errors.push(format!("`{}` {}", name.name, note(name))),
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(CliError::Several(errors.join("\n"))) }
}

fn is_among(name: &DnsName, names: &[String]) -> bool {
    names.iter().any(|given| given.trim_end_matches('.').eq_ignore_ascii_case(&name.name))
}

/// Polls the DNS records, and returns them once none of the `awaited` names is pending, or once the
/// leader has stopped making progress on those names.
async fn settled(client: &Client, awaited: impl Fn(&DnsName) -> bool) -> Result<DnsRecords> {
    let mut fewest = usize::MAX;
    let mut deadline = Instant::now();
    wait_until(Changes::every(POLL_PERIOD), async || {
        let records = retry(client, || client.v1(&RECORDS, &[]).send()).await?;
        let is_pending = |name: &&DnsName| name.state == DnsNameState::Pending && awaited(name);
        let pending = records.names.iter().filter(is_pending).count();
        if pending < fewest {
            fewest = pending;
            deadline = Instant::now() + SILENCE_MAX;
        }
        let is_over = pending == 0 || Instant::now() >= deadline;
        Ok(if is_over { Look::Done(records) } else { Look::Pending })
    })
    .await
}

fn show(records: &DnsRecords, style: &ListStyle<'_>) -> Result<()> {
    let rows = list::rows(records.names.iter().map(|name| {
        json!({
            "Name": name.name,
            "State": name.state,
            "Addresses": name.addresses.join(", "),
            "Note": note(name),
        })
    }));
    print(&list::render(&rows, COLUMNS, &[], style)?)?;
    if style.format.is_some() || style.quiet.is_some() {
        return Ok(());
    }
    if !records.enabled {
        eprintln!(
            "The cluster does not manage DNS records. To enable that, run `shoal ingress dns \
             enable`."
        );
    }
    for warning in &records.warnings {
        eprintln!("WARNING: {}", printable(warning, usize::MAX));
    }
    if records.names.iter().any(|name| name.state == DnsNameState::Taken) {
        eprintln!(
            "To let the cluster replace a name's existing records, run `shoal ingress dns adopt \
             NAME`. To manage them yourself, run `shoal ingress dns update --ignore-add NAME`."
        );
    }
    Ok(())
}

fn note(name: &DnsName) -> String {
    let error = name.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    printable(&format!("{}{error}", name.note), usize::MAX)
}
