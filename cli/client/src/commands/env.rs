//! `shoal env …`: the variables that the cluster stores for a stack.

use crate::args::env::{EnvArgs, EnvCommand};
use crate::client::Client;
use crate::commands::{print, prune};
use crate::error::{CliError, Result};
use crate::masking::{self, Mask};
use crate::render::list::{self, ListStyle};
use crate::terminal;
use serde::Serialize;
use shoal_compose::LABEL_STACK;
use shoal_model::primitives::error::escaped;
use shoal_wire::docker::service::Service;
use shoal_wire::v1::variables::{
    EDIT_VARIABLES, StackVariables, VARIABLES, VariableEdit, VariableState,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    file: &'a str,
    name: &'a str,
    value: String,
    state: &'static str,
    set_by: &'static str,
}

pub(super) async fn dispatch(client: &Client, EnvArgs { stack, command }: EnvArgs) -> Result<()> {
    let edit = match command.unwrap_or(EnvCommand::Ls { show_values: false, format: None }) {
        EnvCommand::Ls { show_values, format } => {
            return ls(client, &stack, show_values, format.as_deref()).await;
        }
        EnvCommand::Set { file, variables } => {
            if variables.len() > 1 && variables.iter().any(|text| !text.contains('=')) {
                return Err(CliError::Usage("expected NAME=VALUE, or one NAME alone".to_owned()));
            }
            let set = variables.iter().map(|text| assignment(text)).collect::<Result<_>>()?;
            VariableEdit { set, file, remove: Vec::new() }
        }
        EnvCommand::Accept => return accept(client, &stack).await,
        EnvCommand::Rm { file, names } => {
            VariableEdit { remove: names, file, ..Default::default() }
        }
    };
    let answer = client.v1(&EDIT_VARIABLES, &[stack.as_str()]).body(&edit).send().await?;
    answer.notes.iter().for_each(|note| eprintln!("Note: {note}"));
    let verb = if edit.set.is_empty() { "Removed" } else { "Stored" };
    let names: Vec<_> = edit.set.into_keys().chain(edit.remove).collect();
    print(&format!(
        "{verb} {} for stack {stack}. That takes effect with the next `shoal deploy`.\n",
        names.join(", ")
    ))
}

/// Returns the variables that the cluster stores for a stack. The stack need not exist.
pub(super) async fn stored(client: &Client, stack: &str) -> Result<StackVariables> {
    match client.v1(&VARIABLES, &[stack]).send().await {
        // A daemon before 0.3.0 lacks this endpoint.
        Err(error) if error.is_not_found() => Ok(StackVariables::default()),
        answer => answer,
    }
}

/// Returns the mask that hides a stack's variable values. A viewer can't read the variables, but
/// also receives no text that contains them.
pub(super) async fn mask(client: &Client, stack: &str) -> Mask {
    Mask::new(stack, &stored(client, stack).await.unwrap_or_default(), &[])
}

/// Masks the variable values of the service's stack in all further output. Returns whether the
/// service belongs to a stack.
pub(super) async fn hide_values_of_service(client: &Client, service: &str) -> bool {
    let service = client.get(&["services", service]).json::<Service>().await;
    let Some(stack) = service.ok().and_then(|mut it| it.spec.labels.remove(LABEL_STACK)) else {
        return false;
    };
    masking::install(Some(mask(client, &stack).await));
    true
}

fn assignment(text: &str) -> Result<(String, String)> {
    if let Some((name, value)) = text.split_once('=') {
        return Ok((name.to_owned(), value.to_owned()));
    }
    let value = if io::stdin().is_terminal() {
        terminal::read_secret(&format!("Value of {text}: "))?
    } else {
        io::read_to_string(io::stdin()).map_err(CliError::io("read from standard input"))?
    };
    match value.trim_end_matches(['\n', '\r']) {
        "" => Err(CliError::Usage(format!(
            "no value was given: to store an empty value, use `{text}=`"
        ))),
        value => Ok((text.to_owned(), value.to_owned())),
    }
}

/// Lets an admin accept the values that deployers have stored. It stores again exactly the values
/// that the admin was shown, whatever a deployer stores meanwhile.
async fn accept(client: &Client, stack: &str) -> Result<()> {
    if !client.is_admin().await? {
        return Err(CliError::refused("only an admin can accept values that deployers have set"));
    }
    let mut files = BTreeMap::<String, BTreeMap<String, String>>::new();
    let mut lines = BTreeSet::new();
    for variable in stored(client, stack).await?.variables.into_iter().filter(|it| it.by_deployer) {
        let (file, name) = (variable.key.shown_file().to_owned(), variable.key.name);
        let Some(value) = variable.value else {
            eprintln!(
                "Note: the value of {} is never shown, so it can't be accepted; replace it with \
                 `env set`",
                escaped(&name)
            );
            continue;
        };
        lines.insert(escaped(&format!("{file}: {name}={value}")) + "\n");
        files.entry(file).or_default().insert(name, value);
    }
    if files.is_empty() {
        return print(&format!("Stack {stack} has no value to accept.\n"));
    }
    print(&format!(
        "These values will be treated as if you had set them:\n{}",
        String::from_iter(lines)
    ))?;
    if !prune::confirm()? {
        return Err(CliError::refused("nothing was accepted"));
    }
    for (file, set) in files {
        let edit = VariableEdit { set, file: Some(file), remove: Vec::new() };
        client.v1(&EDIT_VARIABLES, &[stack]).body(&edit).send().await?;
    }
    print(&format!("Accepted the values for stack {stack}.\n"))
}

async fn ls(client: &Client, stack: &str, shows_values: bool, format: Option<&str>) -> Result<()> {
    let stored = stored(client, stack).await?;
    if !stored.available {
        return Err(CliError::refused(
            "the cluster can't store variables until all nodes are upgraded",
        ));
    }
    let rows = stored.variables.iter().map(|variable| Row {
        file: variable.key.shown_file(),
        name: &variable.key.name,
        value: match &variable.value {
            None => "(secret)".to_owned(),
            Some(_) if !shows_values => "(hidden)".to_owned(),
            Some(value) if format.is_none() => escaped(value),
            Some(value) => value.clone(),
        },
        state: match variable.state {
            VariableState::Deployed => "deployed",
            VariableState::Pending => "takes effect with the next deployment",
            VariableState::Unused => "unused",
        },
        set_by: if variable.by_deployer { "deployer" } else { "admin" },
    });
    // Remove duplicate rows. If `.env` is also used as an `env_file`, each of its variables appears
    // twice.
    let mut rows = Vec::from_iter(rows.collect::<BTreeSet<_>>());
    rows.dedup_by(|a, b| (a.file, a.name, &a.value) == (b.file, b.name, &b.value));
    let rows = list::rows(rows.into_iter().filter_map(|row| serde_json::to_value(row).ok()));
    let columns = [
        ("NAME", "Name"),
        ("VALUE", "Value"),
        ("FILE", "File"),
        ("SET BY", "SetBy"),
        ("STATE", "State"),
    ];
    print(&list::render(&rows, &columns, &[], &ListStyle { format, quiet: None })?)
}
