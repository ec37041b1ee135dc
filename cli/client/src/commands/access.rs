//! `shoal access …`: the port on which people and CI jobs log in.

use crate::args::access::{AccessCommand, OpenArgs};
use crate::client::Client;
use crate::commands::{print, print_objects};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use serde_json::json;
use shoal_model::primitives::error::printable;
use shoal_wire::v1::port::{CHECK, CLOSE, ListenerState, OPEN, OpenPort, PortListener, PortReport};

const COLUMNS: &[Column] =
    &[("MANAGER", "Node"), ("ADDRESSES", "Addresses"), ("STATE", "State"), ("ERROR", "Error")];

pub(crate) async fn dispatch(client: &Client, command: AccessCommand) -> Result<()> {
    match command {
        AccessCommand::Open(args) => open(client, args).await,
        AccessCommand::Provider(command) => super::provider::dispatch(client, command).await,
        AccessCommand::Close => {
            let report = client.v1(&CLOSE, &[]).send().await?;
            require_all(&report, ListenerState::Closed, "may still listen")?;
            print("The access port is closed. All logins work again once it is opened.\n")
        }
        AccessCommand::Show(format) => {
            let report = client.v1(&CHECK, &[]).send().await?;
            match &format.format {
                Some(_) => print_objects(&[report], &format),
                None => show(&report),
            }
        }
    }
}

async fn open(client: &Client, args: OpenArgs) -> Result<()> {
    let name = if args.no_name { Some(String::new()) } else { args.name };
    let request = OpenPort { port: args.port, name, new_root: Some(args.new_root) };
    let report = client.v1(&OPEN, &[]).body(&request).send().await?;
    if args.new_root {
        eprintln!(
            "All logins and invitations are revoked, and all tokens are removed. Users keep their \
             grants. To let a user log in again, run `shoal user invite NAME`."
        );
    }
    require_all(&report, ListenerState::Listening, "does not listen")?;
    show(&report)?;
    eprintln!(
        "If your provider has a firewall in front of the managers, open {}/tcp in it. Use `shoal \
         user invite` to give access to people, and `shoal token create` for CI jobs.",
        report.settings.port
    );
    Ok(())
}

/// Fails unless every manager is in the `wanted` state. The error has a line for each manager that
/// is not, with `otherwise` after its name.
fn require_all(report: &PortReport, wanted: ListenerState, otherwise: &str) -> Result<()> {
    let others = report.listeners.iter().filter(|listener| listener.state != wanted);
    let lines: String = others
        .map(|listener| format!("manager `{}` {otherwise}: {}\n", listener.node, error(listener)))
        .collect();
    if lines.is_empty() {
        return Ok(());
    }
    Err(CliError::NotConverged(format!(
        "{lines}The settings are stored, and each manager keeps trying to apply them: see `shoal \
         access show`"
    )))
}

fn show(report: &PortReport) -> Result<()> {
    let Some(url) = &report.settings.url else {
        return print("The access port is closed. To open it, run `shoal access open`.\n");
    };
    let rows = list::rows(report.listeners.iter().map(|listener| {
        json!({
            "Node": listener.node,
            "Addresses": listener.addresses.join(", "),
            "State": listener.state,
            "Error": error(listener),
        })
    }));
    let table = list::render(&rows, COLUMNS, &[], &ListStyle { format: None, quiet: None })?;
    let fingerprint = &report.settings.fingerprint;
    print(&format!(
        "The access port is open at {url}\nSHA-256 of its root CA: {fingerprint}\n\n{table}"
    ))?;
    for listener in &report.listeners {
        for advice in &listener.firewall {
            eprintln!("WARNING: on `{}`: {}", listener.node, printable(advice, usize::MAX));
        }
    }
    for warning in &report.warnings {
        eprintln!("WARNING: {}", printable(warning, usize::MAX));
    }
    Ok(())
}

fn error(listener: &PortListener) -> String {
    printable(listener.error.as_deref().unwrap_or_default(), usize::MAX)
}
