//! `stack promote` and `stack abort`.

use super::{objects, outcome, versions, watch};
use crate::args::stack::DecisionArgs;
use crate::client::Client;
use crate::commands::converge::until_interrupted;
use crate::commands::env;
use crate::error::{CliError, Result};
use crate::masking;
use crate::wait::{Changes, Look, goes_on, retry, wait_until};
use shoal_wire::v1::stack::{ABORT, DeploymentState, PROMOTE, StackStatus};

pub(super) async fn promote(client: &Client, args: &DecisionArgs) -> Result<()> {
    objects::check_name(&args.stack)?;
    client.v1(&PROMOTE, &[&args.stack]).send().await?;
    if args.detach {
        return Ok(());
    }
    versions::wait(client, &args.stack, args.quiet).await
}

pub(super) async fn abort(client: &Client, args: &DecisionArgs) -> Result<()> {
    let stack = &args.stack;
    objects::check_name(stack)?;
    client.v1(&ABORT, &[stack]).send().await?;
    if args.detach {
        return Ok(());
    }
    masking::install(Some(env::mask(client, stack).await));
    let changes = Changes::watch(client, "service,task", None).await;
    let waiting = wait_until(changes, async || {
        let status = retry(client, || watch::status(client, stack)).await;
        look(args, &status.map_err(|error| goes_on(error, &format!("shoal stack wait {stack}")))?)
    });
    until_interrupted(waiting, &format!("stack wait {stack}")).await
}

/// Checks the progress of an abort. It has succeeded once its deployment has ended, and no service
/// is left between two versions.
fn look(args: &DecisionArgs, status: &StackStatus) -> Result<Look<()>> {
    let stack = &args.stack;
    let Some(current) = status.versions.last().filter(|version| version.rolled_back) else {
        return Err(CliError::NotConverged(format!(
            "stack {stack}: another deployment has taken over"
        )));
    };
    if current.state == DeploymentState::Releasing {
        return Ok(Look::Pending);
    }
    if status.services.iter().any(outcome::is_unsettled) {
        return Err(CliError::NotConverged(outcome::of_failure(stack, status).unwrap_or_default()));
    }
    if !args.quiet {
        eprint!("{}", outcome::summary(stack, status));
    }
    Ok(Look::Done(()))
}
