//! Asks the leader to change a volume, and shows the progress. The operation continues even if the
//! client exits.

use crate::client::Client;
use crate::commands::change::{Attempt, until_current};
use crate::commands::container::print_warnings;
use crate::commands::{print, until_interrupted};
use crate::error::{CliError, INTERRUPTED, OLD_DAEMON, Result};
use crate::render::volumes;
use crate::wait::{Changes, Look, goes_on, retry, retry_for, wait_until};
use shoal_model::OperationId;
use shoal_wire::docker::volume_policy::{Settings, VolumePolicy};
use shoal_wire::v1::review::REVIEW_POLICY;
use shoal_wire::v1::volume::{
    HolderState, INSPECT, OperationKind, PolicyChange, SET_POLICY, Volume,
};
use shoal_wire::v1::word;
use std::io::Read as _;
use std::time::{Duration, Instant};

/// How long a waiting command tolerates a cluster without a leader, or a restart of its daemon.
const NO_ANSWER_MAX: Duration = Duration::from_secs(120);
/// How long the report of an operation waits for the name of the retained volume.
const ASIDE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Generates a request id, which makes the request safe to retry.
pub(crate) fn new_id() -> Result<String> {
    let mut bits = [0; 16];
    let read = std::fs::File::open("/dev/urandom").and_then(|mut it| it.read_exact(&mut bits));
    read.map_err(CliError::io("read random bytes"))?;
    Ok(OperationId::from_bits(u128::from_be_bytes(bits)).to_string())
}

pub(super) async fn find(client: &Client, name: &str) -> Result<Volume> {
    retry(client, || client.v1(&INSPECT, &[name]).send()).await
}

/// Ctrl-C only stops the waiting. It counts as a failure, so that a script does not continue as if
/// the work were done.
pub(super) async fn interruptible<T>(
    work: impl Future<Output = Result<T>>,
    hint: &str,
) -> Result<T> {
    let done = until_interrupted(work).await;
    if matches!(done, Err(CliError::Exit(INTERRUPTED))) {
        eprintln!(
            "\n\
             The operation continues in the background, and `shoal volume ls --cluster` shows it. \
             {hint}"
        );
    }
    done
}

pub(super) fn how_to_cancel(name: &str) -> String {
    format!("To cancel it, use `shoal volume cancel {name}`.")
}

/// Applies the flags that were given to the settings. Each entry of `flags` contains a flag's name,
/// the key of its setting, and its value.
pub(super) fn apply(to: &mut impl Settings, flags: &[(&str, &str, &Option<String>)]) -> Result<()> {
    for (flag, key, text) in flags {
        let Some(text) = text else { continue };
        to.set(key, text).map_err(|why| CliError::Usage(format!("invalid --{flag}: {why}")))?;
    }
    Ok(())
}

/// Updates a volume's policy, using `work` to modify it. Returns the volume as it was before, and
/// the new policy.
pub(super) async fn change_policy(
    client: &Client,
    name: &str,
    work: impl Fn(&mut VolumePolicy) -> Result<()>,
) -> Result<(Volume, VolumePolicy)> {
    let mut round = 0;
    until_current(async || {
        round += 1;
        let volume = find(client, name).await?;
        let mut change =
            PolicyChange { before: volume.policy.clone(), policy: volume.policy.clone() };
        work(&mut change.policy)?;
        let warnings = policy_warnings(client, &volume.id, &change).await?;
        let written = if change.policy == change.before {
            Ok(())
        } else {
            retry(client, || client.v1(&SET_POLICY, &[&volume.id]).body(&change).send()).await
        };
        if written.is_ok() {
            print_warnings(&warnings);
        }
        Attempt::of(round, written.map(|()| (volume, change.policy)))
    })
    .await
}

async fn policy_warnings(client: &Client, id: &str, change: &PolicyChange) -> Result<Vec<String>> {
    match retry(client, || client.v1(&REVIEW_POLICY, &[id]).body(&change.policy).send()).await {
        Ok(answer) => Ok(answer.warnings),
        Err(error) if error.is_not_found() => {
            Ok(Vec::from_iter((change.policy != change.before).then(|| OLD_DAEMON.to_owned())))
        }
        Err(error) => Err(error),
    }
}

/// The state of an operation on a volume.
pub(crate) enum Step<T> {
    Done(T),
    /// The operation is still running. The progress message is printed unless it is empty or
    /// repeats the previous one.
    Pending(String),
}

/// Calls `judge` with the volume immediately, and then after each change, until `judge` reports
/// completion or fails.
pub(crate) async fn watch<T>(
    client: &Client,
    id: &str,
    mut evaluate: impl FnMut(&Volume) -> Result<Step<T>>,
) -> Result<T> {
    let mut shown = String::new();
    wait_until(Changes::watch(client, "volume", None).await, async || {
        let volume =
            match retry_for(client, NO_ANSWER_MAX, || client.v1(&INSPECT, &[id]).send()).await {
                Err(error) if error.is_not_found() => {
                    return Err(CliError::refused("the volume was removed from the cluster"));
                }
                answer => answer.map_err(|error| goes_on(error, "shoal volume ls --cluster"))?,
            };
        match evaluate(&volume)? {
            Step::Done(found) => return Ok(Look::Done(found)),
            Step::Pending(text) if text.is_empty() || text == shown => {}
            Step::Pending(text) => {
                eprintln!("{}: {text}", volume.name);
                shown = text;
            }
        }
        Ok(Look::Pending)
    })
    .await
}

/// Shows the steps of the operation `id` and its result.
pub(crate) async fn operation(client: &Client, before: &Volume, id: &str) -> Result<()> {
    let (volume, ended) = watch(client, &before.id, |volume| {
        if let Some(ended) = volume.last_operation.clone().filter(|ended| ended.id == id) {
            return Ok(Step::Done((volume.clone(), ended)));
        }
        let Some(operation) = volume.operation.as_ref().filter(|running| running.id == id) else {
            return Err(CliError::Refused(format!(
                "another operation on volume `{0}` has replaced this one: see `shoal volume \
                 inspect --cluster {0}`",
                volume.name
            )));
        };
        Ok(Step::Pending(volumes::step(volume, operation)))
    })
    .await?;
    let name = &volume.name;
    let kind = word(&ended.kind);
    if let Some(why) = &ended.error {
        let state = if volume.awaits_data {
            "The volume has no data: repeat the command, or use `shoal volume rm --cluster`."
        } else {
            "The volume is unchanged."
        };
        return Err(CliError::Refused(format!("the {kind} of `{name}` failed: {why}\n{state}")));
    }
    let result = match ended.kind {
        OperationKind::Move | OperationKind::Conversion | OperationKind::Failover => "is now on",
        OperationKind::Restore => "is restored on",
        OperationKind::Reset => "is now empty, on",
        OperationKind::Adoption => "has the adopted data, on",
    };
    let had_tasks = !before.used_by.is_empty() && before.node_state == Some(HolderState::Ready);
    let stop = if had_tasks { stopped(ended.stopped_ms) } else { String::new() };
    print(&format!("Volume `{name}` {result} {}.{stop}\n", volume.node))?;
    let began = Instant::now();
    // Use the newest replaced epoch, because another operation may have finished between the
    // reading of `before` and the start of this operation.
    let replaced = volume.former.iter().map(|former| former.epoch).max().max(Some(before.epoch));
    watch(client, &before.id, |volume| {
        let kept =
            volume.former.iter().find(|former| former.kept && Some(former.epoch) == replaced);
        let Some(former) = kept else { return Ok(Step::Done(())) };
        let is_coming = before.node_state == Some(HolderState::Ready) && former.name.is_none();
        if is_coming && began.elapsed() <= ASIDE_WAIT_MAX {
            return Ok(Step::Pending(String::new()));
        }
        print(&format!("{}\n", volumes::set_aside(volume, former))).map(Step::Done)
    })
    .await
}

pub(super) fn stopped(ms: u64) -> String {
    format!(" Its tasks were stopped for {}, and start again.", volumes::span(ms))
}
