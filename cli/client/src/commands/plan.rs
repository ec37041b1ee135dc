//! `--plan`: shows what a change would do, and makes none.

use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render;
use shoal_wire::v1::plan::{PLAN, Plan, PlanRequest};

/// Asks for the plan of `changes`, and prints it. It fails if a service does not fit.
pub(crate) async fn show(client: &Client, changes: &PlanRequest) -> Result<()> {
    let plan = client.v1(&PLAN, &[]).body(changes).send().await?;
    if let Some(service) = plan.services.iter().find(|service| !service.changes.is_empty()) {
        super::env::hide_values_of_service(client, &service.name).await;
    }
    report(&plan)
}

/// Prints a plan. It fails if a service does not fit.
pub(crate) fn report(Plan { services, warnings }: &Plan) -> Result<()> {
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    let text = services.iter().map(render::plan::service).collect::<Vec<_>>().join("\n");
    crate::masking::lifted(|| print(&text))?;
    if services.iter().any(|service| service.obstacle.is_some()) {
        return Err(CliError::refused("the plan does not fit; nothing was changed"));
    }
    eprintln!("Nothing was changed.");
    Ok(())
}
