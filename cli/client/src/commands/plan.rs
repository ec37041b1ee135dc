//! `--plan`: shows what a change would do, without applying it.

use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render;
use shoal_wire::v1::plan::{PLAN, Plan, PlanRequest};

/// Asks for the plan of `changes`, and prints it. It fails if a service does not fit.
pub(crate) async fn show(client: &Client, changes: &PlanRequest) -> Result<()> {
    let plan = client.v1(&PLAN, &[]).body(changes).send().await?;
    let is_of_stack = match plan.services.iter().find(|service| !service.changes.is_empty()) {
        Some(service) => super::env::hide_values_of_service(client, &service.name).await,
        None => false,
    };
    report(plan, !is_of_stack)
}

/// Prints a plan. It fails if a service does not fit. An old value of the environment may be a
/// password that was written into the file, so it is hidden unless `shows_values`.
pub(crate) fn report(Plan { mut services, warnings }: Plan, shows_values: bool) -> Result<()> {
    let changes = services.iter_mut().flat_map(|service| &mut service.changes);
    for change in changes.filter(|it| !shows_values && it.field.contains(".Env.")) {
        if !change.old.is_null() {
            change.old = crate::masking::HIDDEN.into();
        }
    }
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    let text = services.iter().map(render::plan::service).collect::<Vec<_>>().join("\n");
    crate::masking::lifted(|| print(&text))?;
    if services.iter().any(|service| service.obstacle.is_some()) {
        return Err(CliError::refused("the plan does not fit; nothing was changed"));
    }
    eprintln!("Nothing was changed.");
    Ok(())
}
