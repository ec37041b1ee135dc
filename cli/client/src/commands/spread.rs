//! Images between nodes: `image push --cluster`, and the wait for a second copy.

use crate::args::image::TransferArgs;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::human::size;
use crate::wait::{Changes, Look, is_retryable, wait_until};
use shoal_wire::v1::image::{CopyProgress, ImageQuery, NodePush, PUSH, SECOND_COPY, SecondCopy};
use std::time::{Duration, Instant};

/// How often the leader is asked about a second copy.
const COPY_POLL: Duration = Duration::from_millis(200);
/// How long to wait for a second copy while no transfer is under way, and how long in all.
const COPY_IDLE_MAX: Duration = Duration::from_secs(10);
const COPY_WAIT_MAX: Duration = Duration::from_secs(600);

/// Brings an image to every node, and prints what each has lacked.
pub(super) async fn push(client: &Client, args: TransferArgs) -> Result<()> {
    let TransferArgs { image: name, quiet, platform, .. } = args;
    if platform.is_some() {
        return Err(CliError::refused(
            "--platform and DOCKER_DEFAULT_PLATFORM can't be used with --cluster",
        ));
    }
    let answer = client.v1(&PUSH, &[]).query(&ImageQuery { name: name.clone() }).send().await?;
    let mut failed = Vec::new();
    for NodePush { node_name: node, bytes, error } in answer.nodes {
        match (error, bytes) {
            (Some(error), _) => {
                failed.push(format!("node `{node}` did not get the image: {error}"))
            }
            _ if quiet => {}
            (None, 0) => print(&format!("{node}: Already exists\n"))?,
            (None, bytes) => print(&format!("{node}: {} sent\n", size(bytes.cast_signed())))?,
        }
    }
    if !failed.is_empty() {
        return Err(CliError::Refused(failed.join("\n")));
    }
    print(&format!("{name}: digest: {}\n", answer.digest))
}

/// Waits until the images of a service that no registry has are on two nodes. If that does not happen, it warns and
/// returns: the service itself runs well.
pub(super) async fn await_second_copy(client: &Client, service: &str, quiet: bool) {
    let began = Instant::now();
    let mut active = began;
    let mut is_printed = quiet;
    let ended = wait_until(Changes::every(COPY_POLL), async || {
        let unknown =
            || format!("the managers can't tell whether the image of `{service}` is on two nodes");
        let warning = match client.v1(&SECOND_COPY, &[service]).send().await {
            Ok(SecondCopy::Missing { image, holder, progress }) => {
                if progress == CopyProgress::Transferring {
                    active = Instant::now();
                    if !std::mem::replace(&mut is_printed, true) {
                        eprintln!("waiting for a second copy of image `{image}`");
                    }
                }
                let warning = |why: &str| {
                    format!(
                        "only node `{holder}` has the image of service `{service}`, because {why}. \
                         If that node is lost, its tasks can't move: push the image to a registry, \
                         or run `shoal image push --cluster {image}`"
                    )
                };
                if progress == CopyProgress::Impossible {
                    let why = "no other manager of its architecture is up";
                    return Ok(Look::Done(Some(warning(why))));
                }
                warning(
                    "no manager has finished a copy (a manager takes none while its disk is more \
                     than 75% full, or what its `image-disk-marks` says)",
                )
            }
            Ok(SecondCopy::Unknown) => unknown(),
            Err(error) if is_retryable(&error, client.has_had_answer()) => unknown(),
            // An older daemon does not know the question.
            Ok(SecondCopy::Done) | Err(_) => return Ok(Look::Done(None)),
        };
        let is_late = active.elapsed() > COPY_IDLE_MAX || began.elapsed() > COPY_WAIT_MAX;
        Ok(if is_late { Look::Done(Some(warning)) } else { Look::Pending })
    });
    if let Ok(Some(warning)) = ended.await {
        eprintln!("WARNING: {warning}");
    }
}
