//! `--plan`: shows what a change would do, and makes none.

use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::json::{items, text};
use crate::render;
use hyper::Method;
use serde_json::Value;

/// Asks for the plan of `changes`, and prints it.
///
/// `changes` has any of `Services` (specs, matched by name), `Remove` and `RollBack` (names of services), and `Networks`, `Secrets` and
/// `Configs` (the bodies that create them). A service may name those without their ids. It fails if a service does not fit.
pub(crate) async fn show(client: &Client, changes: &Value) -> Result<()> {
    report(&ask(client, changes).await?)
}

pub(crate) async fn ask(client: &Client, changes: &Value) -> Result<Value> {
    client.own(Method::POST, "/plan").body(changes).json().await
}

/// Prints a plan. It fails if a service does not fit.
pub(crate) fn report(plan: &Value) -> Result<()> {
    items(&plan["Warnings"]).iter().for_each(|warning| eprintln!("{}", text(warning)));
    let services = items(&plan["Services"]);
    print(&services.iter().map(render::plan::service).collect::<Vec<_>>().join("\n"))?;
    if services.iter().any(|service| !service["Obstacle"].is_null()) {
        return Err(CliError::refused("the plan does not fit; nothing was changed"));
    }
    eprintln!("Nothing was changed.");
    Ok(())
}
