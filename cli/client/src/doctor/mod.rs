//! `shoal doctor`: checks a machine, its daemon and its cluster, and says how to fix what it finds.
//!
//! It changes nothing. A check that can't run is reported as skipped, never as passed or as a
//! problem. `bug_report` writes the findings, and the state of the cluster, to a file.

mod bug_report;
mod cluster;
mod daemon;
mod paths;
pub(crate) mod report;

pub(crate) use report::{Check, Examine, Finding, Report};

use crate::args::GlobalFlags;
use crate::args::system::DoctorArgs;
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::render::template::Format;
use shoal_model::Timestamp;
use std::path::Path;
use std::process::Stdio;
use std::time::SystemTime;

/// Exit code if a finding is an error.
const EXIT_ERRORS: u8 = 1;

/// Runs `shoal doctor`. `examine` checks the local machine, and is `None` in the client-only
/// binary, whose machine runs no daemon.
pub(crate) async fn run(
    flags: &GlobalFlags,
    args: DoctorArgs,
    examine: Option<Examine>,
) -> Result<()> {
    config::choose_dir(flags.config.as_deref());
    if let Some(path) = args.report {
        let client = Client::new(flags)?;
        return bug_report::write(&client, of_daemon(&client, examine), path).await;
    }
    let format = args.format.format.as_deref().map(Format::parse).transpose()?;
    let mut report = if args.machine {
        let examine = examine.ok_or_else(|| CliError::needs_server("doctor --machine"))?;
        Report { findings: examine(None).findings }
    } else {
        of_daemon(&Client::new(flags)?, examine).await?
    };
    report.findings.sort_by_key(|finding| finding.check);
    print(&match format {
        Some(format) => format.render(&serde_json::to_value(&report).map_err(protocol)?)? + "\n",
        None => report.table(),
    })?;
    if report.has_errors() { Err(CliError::Exit(EXIT_ERRORS)) } else { Ok(()) }
}

/// Checks the client's daemon, with its machine and its cluster.
async fn of_daemon(client: &Client, examine: Option<Examine>) -> Result<Report> {
    match client.dialer.remote_shoal("doctor --format json") {
        Some(ssh) => through_ssh(ssh, client).await,
        None => Ok(Report { findings: everything(client, examine).await }),
    }
}

/// Runs `doctor` on the daemon's machine over ssh, since that is the machine to check, and returns
/// its report.
async fn through_ssh(mut ssh: tokio::process::Command, client: &Client) -> Result<Report> {
    let output = ssh.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let output = output.map_err(CliError::io("run `ssh`"))?.wait_with_output().await;
    let output = output.map_err(CliError::io("run `ssh`"))?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let host = &client.dialer.host;
        let failure = format!("`shoal doctor` at {host} returned no report: {}", output.status);
        let way_out = client.managers.as_ref().and_then(|managers| managers.way_out());
        CliError::Refused(Vec::from_iter([failure].into_iter().chain(way_out)).join("\n"))
    })
}

async fn everything(client: &Client, examine: Option<Examine>) -> Vec<Finding> {
    let info = daemon::info(client).await;
    let now = Timestamp::from(SystemTime::now());
    let data_root = info.as_ref().ok().map(|info| Path::new(&info.docker_root_dir));
    let machine = examine.filter(|_| client.dialer.is_local()).map(|examine| examine(data_root));
    let mut found = match &machine {
        Some(machine) => machine.findings.iter().chain(&machine.certificate).cloned().collect(),
        None => {
            vec![Check::Kernel.skipped("to check the daemon's machine, run `shoal doctor` there")]
        }
    };
    match &info {
        Ok(info) => found.extend(daemon::check(client, info, now).await),
        Err(error) => found.push(daemon::silent(error, machine.as_ref())),
    }
    found
}
