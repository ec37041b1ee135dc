//! `svc run`: asks the leader to create a one-off task, and then starts its container through a
//! tunnel to its node.

use crate::args::one_off::OneOffArgs;
use crate::client::Client;
use crate::commands::run::{ended, require_terminal, start_attached, with_failure_code};
use crate::error::{CliError, Result};
use crate::interrupt::until_interrupted;
use crate::spec::parse;
use crate::terminal;
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_model::messages::task_access::Purpose;
use shoal_wire::v1::one_off::{CREATE_ONE_OFF, GET_ONE_OFF, OneOffSpec, REMOVE_ONE_OFF};
use std::io::{IsTerminal as _, stderr, stdin, stdout};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Interval at which the task is polled. Polling is needed because a watch does not report one-off
/// tasks.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// After this time the user is told that the node is still getting the image.
const QUIET_MAX: Duration = Duration::from_secs(2);

/// How long the command waits for its task to be removed. After that, the cluster finishes the
/// removal in the background.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(15);

pub(crate) async fn run(client: &Client, args: &OneOffArgs) -> Result<()> {
    with_failure_code(run_task(client, args).await)
}

async fn run_task(client: &Client, args: &OneOffArgs) -> Result<()> {
    let spec = spec(args)?;
    let id = client.v1(&CREATE_ONE_OFF, &[&args.service]).body(&spec).send().await?.id;
    let outcome = match until_interrupted(container(client, &id, &args.service)).await {
        Ok(container) => {
            let inside = client.of_task(&id, Purpose::Attach);
            let attached = start_attached(&inside, &container, spec.open_stdin, spec.tty).await;
            super::reach::with_reason_of_cut(&inside, attached).await
        }
        Err(error) => Err(error),
    };
    // Wait for the removal, because a script's next command may need the task's volumes. A failure
    // here does not change this command's result.
    let removal = until_interrupted(remove(client, &id, outcome.as_ref().err()));
    drop(timeout(REMOVAL_WAIT_MAX, removal).await);
    ended(outcome?)
}

fn spec(args: &OneOffArgs) -> Result<OneOffSpec> {
    if args.command.is_empty() {
        let name = &args.service;
        return Err(CliError::Usage(format!(
            "give a command to run, as in `shoal svc run {name} sh`, or run a scheduled job now with \
             `shoal svc run-now {name}`"
        )));
    }
    let open_stdin = args.interactive.unwrap_or(true);
    require_terminal(args.tty && open_stdin)?;
    let is_typed_at = open_stdin && stdin().is_terminal() && stdout().is_terminal();
    let tty = args.tty || (is_typed_at && !args.no_tty);
    let entrypoint = args.entrypoint.as_deref().map(|text| parse::words("--entrypoint", text));
    Ok(OneOffSpec {
        args: args.command.clone(),
        entrypoint: entrypoint.transpose()?,
        env: parse::environment(&args.env, &args.env_file)?,
        user: args.user.clone(),
        dir: args.workdir.clone(),
        open_stdin,
        tty,
        console_size: terminal::size().filter(|_| tty).map(<[u16; 2]>::from),
        volumes: args.volumes.unwrap_or_default(),
    })
}

/// Waits until the task has a container, and returns its id.
async fn container(client: &Client, id: &str, service: &str) -> Result<String> {
    let mut tell_at = stderr().is_terminal().then(|| Instant::now() + QUIET_MAX);
    let refusal = |why: &str| CliError::Refused(format!("cannot run a task of `{service}`: {why}"));
    let look = async || {
        let task = match retry(client, async || client.v1(&GET_ONE_OFF, &[id]).send().await).await {
            Err(error) if error.is_not_found() => {
                return Err(refusal(
                    "it was removed before it could start: see `shoal events --since 5m`",
                ));
            }
            task => task?,
        };
        if let Some(error) = task.error {
            return Err(refusal(&error));
        }
        if task.is_preparing && tell_at.take_if(|at| *at <= Instant::now()).is_some() {
            eprintln!("Waiting for the node to get the image of `{service}`");
        }
        Ok(task.container_id.map_or(Look::Pending, Look::Done))
    };
    wait_until(Changes::every(LOOK_PERIOD), look).await
}

/// Waits until the task has been removed, and requests its removal first if there was a `failure`.
/// Otherwise the task is removed automatically, once its exit code is in the events.
async fn remove(client: &Client, id: &str, failure: Option<&CliError>) -> Result<()> {
    if failure.is_some() {
        client.v1(&REMOVE_ONE_OFF, &[id]).send().await?;
    }
    // Don't wait if the connection to the task's node was lost, because that node may not report
    // the task's end for a long time.
    if matches!(failure, Some(CliError::Protocol(_))) {
        return Ok(());
    }
    let look = async || match client.v1(&GET_ONE_OFF, &[id]).send().await {
        Err(error) if error.is_not_found() => Ok(Look::Done(())),
        task => task.map(|_| Look::Soon),
    };
    wait_until(Changes::every(LOOK_PERIOD), look).await
}
