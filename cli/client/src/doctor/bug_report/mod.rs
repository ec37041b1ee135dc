//! `shoal doctor --report`: writes one file for a bug report. See docs/reference/doctor.md.
//!
//! # Modules
//!
//! * `machine` chooses what the file says about the daemon and its machine, and `cluster` what it
//!   says about the cluster.
//! * `text` lays the lines out, and bounds their size.
//!
//! # Invariants
//!
//! The file contains no secrets, because no response is ever printed in full. Each field is
//! selected by name, so fields that are added to the API later stay out. Select only names, ids,
//! addresses, states, numbers and times. Never select a label, an option, a URL, or an error
//! message, which may quote any of those.
//!
//! A request that fails or times out affects only its own section.

mod cluster;
mod machine;
mod text;

use super::report::Report;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use futures_util::TryStreamExt as _;
use serde::de::DeserializeOwned;
use shoal_wire::docker::container::ContainerSummary;
use shoal_wire::docker::network::Network;
use shoal_wire::docker::node::Node;
use shoal_wire::docker::service::Service;
use shoal_wire::docker::task::Task;
use shoal_wire::v1::event::{EVENTS, EventLine, EventsQuery};
use shoal_wire::v1::{self, ErrorCode, word};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::Duration;
use text::{Answer, Missing, section};

/// Timeout for one request. All requests run concurrently, so this also limits the whole command.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// How many events are requested for each of the two event sections.
const EVENT_COUNT: usize = 200;

const PREFACE: &str = "\
# Report of `shoal doctor`

This file has the names, addresses and states of your machines and of what runs on them. It leaves out secrets, keys, tokens,
environments, command lines, labels, logs, and the texts of errors that may quote them. A condition may name a placement constraint
with its label. Please read the file before you send it.
";

/// Writes the report to `path`, or else to a new file in the working directory. `checks` are those
/// of `doctor`.
pub(super) async fn write(
    client: &Client,
    checks: impl Future<Output = Result<Report>>,
    path: Option<PathBuf>,
) -> Result<()> {
    let now = jiff::Timestamp::now();
    let path = path
        .unwrap_or_else(|| format!("shoal-report-{}.txt", now.strftime("%Y%m%d-%H%M%S")).into());
    let (checks, machine, cluster) =
        tokio::join!(ask(checks), about_machine(client), about_cluster(client));
    let parts = [
        PREFACE.to_owned(),
        section("Client", &Ok(now), |now| machine::client(*now)),
        section("Checks", &checks, machine::checks),
        machine,
        cluster,
    ];
    // Never reuse an existing file: it may be readable by others, or be a symlink that an attacker
    // has planted.
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut file = file.map_err(CliError::file("create", &path))?;
    file.write_all(parts.concat().as_bytes()).map_err(CliError::file("write", &path))?;
    print(&format!(
        "Wrote {}. It has names and addresses, but no secrets. Please read it before you send it.\n",
        path.display()
    ))
}

async fn about_machine(client: &Client) -> String {
    let (version, info, containers) = tokio::join!(
        ask(client.get(&["version"]).json()),
        ask(client.get(&["info"]).json()),
        ask(client
            .get(&["containers", "json"])
            .query(&[("all", true)])
            .json::<Vec<ContainerSummary>>()),
    );
    [
        section("Version of the daemon", &version, machine::version),
        section("Daemon and its settings", &info, machine::daemon),
        section("Containers on this machine", &containers, |all| machine::containers(all)),
    ]
    .concat()
}

/// If the context's machine is down, the requests fail over to any other managers that the context
/// knows.
async fn about_cluster(client: &Client) -> String {
    let client = &client.of_cluster();
    let (status, nodes, services, tasks, stacks, volumes, routes, networks, important, latest) = tokio::join!(
        ask(client.v1(&v1::status::STATUS, &[]).send()),
        list::<Node>(client, "nodes"),
        ask(client.get(&["services"]).query(&[("status", true)]).json::<Vec<Service>>()),
        list::<Task>(client, "tasks"),
        ask(client.v1(&v1::stack::STACKS, &[]).send()),
        ask(client.v1(&v1::volume::LIST, &[]).send()),
        ask(client.v1(&v1::route::ROUTES, &[]).send()),
        list::<Network>(client, "networks"),
        ask(events(client, true)),
        ask(events(client, false)),
    );
    let names = cluster::Names::new(
        nodes.as_deref().unwrap_or_default(),
        services.as_deref().unwrap_or_default(),
    );
    [
        section("Status", &status, cluster::status),
        section("Nodes", &nodes, |all| cluster::nodes(all)),
        section("Services", &services, |all| cluster::services(all)),
        section("Tasks", &tasks, |all| cluster::tasks(all, &names)),
        section("Stacks", &stacks, |all| cluster::stacks(all)),
        section("Volumes", &volumes, |all| cluster::volumes(all)),
        section("Routes", &routes, |all| cluster::routes(all)),
        section("Networks", &networks, |all| cluster::networks(all)),
        section("Important events", &important, |all| cluster::events(all)),
        section("Latest events", &latest, |all| cluster::events(all)),
    ]
    .concat()
}

async fn list<T: DeserializeOwned>(client: &Client, kind: &str) -> Answer<Vec<T>> {
    ask(client.get(&[kind]).json()).await
}

async fn events(client: &Client, important: bool) -> Result<Vec<EventLine>> {
    let query = EventsQuery { tail: Some(EVENT_COUNT), important, ..EventsQuery::default() };
    let call = client.v1(&EVENTS, &[]).query(&query).raw();
    call.json_lines::<EventLine>().await?.try_collect().await
}

async fn ask<T>(question: impl Future<Output = Result<T>>) -> Answer<T> {
    match tokio::time::timeout(ANSWER_TIMEOUT, Box::pin(question)).await {
        Ok(answer) => answer.map_err(|error| why_missing(&error)),
        Err(_) => Err(Missing(format!("no response within {ANSWER_TIMEOUT:?}"))),
    }
}

/// Describes the error by its kind only, because its text may contain an address with a password,
/// or part of a response.
fn why_missing(error: &CliError) -> Missing {
    let reason = match error {
        CliError::Daemon { code, .. } => match code {
            ErrorCode::NotAManager => {
                "this information is only available on a manager, and this node is not a manager"
            }
            ErrorCode::Unavailable => "the daemon is unavailable; the cluster may have no quorum",
            ErrorCode::PermissionDenied => "this user may not see it",
            ErrorCode::NotFound => "the daemon is too old to report this",
            code => {
                return Missing(format!("the daemon responded with the error `{}`", word(code)));
            }
        },
        CliError::Connect { .. } => "the daemon can't be reached",
        CliError::NoManager(_) => "no manager can be reached",
        CliError::WrongServer { .. } => "a different server responds at the daemon's address",
        CliError::Denied { .. } => "only root and the group of its socket may use the daemon",
        _ => "this client received no response that it can read",
    };
    Missing(reason.to_owned())
}
