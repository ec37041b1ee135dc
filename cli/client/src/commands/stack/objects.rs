//! Finds the objects of a stack in the cluster.

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::json::text;
use serde_json::{Value, json};
use shoal_compose::LABEL_STACK;

/// The value of the filter `label` for a stack.
pub(super) fn label(stack: &str) -> String {
    format!("{LABEL_STACK}={stack}")
}

/// The services, tasks, networks, secrets, configs or nodes that pass the filters, by name.
pub(super) async fn list(client: &Client, kind: &str, filters: Value) -> Result<Vec<Value>> {
    let query = [("filters", filters.to_string())];
    let mut all: Vec<Value> = client.get(&[kind]).query(&query).json().await?;
    all.sort_by(|a, b| name_of(a).cmp(name_of(b)));
    Ok(all)
}

pub(super) async fn of_stack(client: &Client, kind: &str, stack: &str) -> Result<Vec<Value>> {
    check_name(stack)?;
    list(client, kind, json!({ "label": [label(stack)] })).await
}

/// An empty name would select objects of no stack, or of all.
pub(super) fn check_name(stack: &str) -> Result<()> {
    let is_valid = stack.starts_with(|first: char| first.is_ascii_alphanumeric())
        && stack.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '_'));
    let wrong = || format!("invalid stack name: {stack:?}: use letters, digits, `-` and `_`");
    if is_valid { Ok(()) } else { Err(CliError::Refused(wrong())) }
}

/// A network is its own spec.
pub(super) fn spec_of(object: &Value) -> &Value {
    object.get("Spec").unwrap_or(object)
}

pub(super) fn name_of(object: &Value) -> &str {
    text(&spec_of(object)["Name"])
}

pub(super) fn id_of(object: &Value) -> &str {
    text(object.get("ID").unwrap_or(&object["Id"]))
}

pub(super) fn stack_of(object: &Value) -> &str {
    text(&spec_of(object)["Labels"][LABEL_STACK])
}

pub(super) fn warn(text: impl std::fmt::Display) {
    eprintln!("WARNING: {text}");
}

/// Scripts that call `docker` expect that it does not wait.
pub(super) fn detaches(flag: Option<bool>) -> bool {
    flag.unwrap_or_else(|| crate::program::program_name() == "docker")
}
