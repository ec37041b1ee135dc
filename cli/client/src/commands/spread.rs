//! Distributes images between nodes: `image push --cluster`, and the wait for a second copy.

use crate::args::image::TransferArgs;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::human::size;
use crate::wait::{Changes, Look, is_retryable, wait_until};
use shoal_wire::v1::image::{CopyProgress, ImageQuery, NodePush, PUSH, SECOND_COPY, SecondCopy};
use std::time::{Duration, Instant};

/// How often the leader is asked whether a second manager has a copy of a service's images.
const COPY_POLL: Duration = Duration::from_millis(200);
/// How long to wait for a second copy while no transfer is under way, and how long in all.
const COPY_IDLE_MAX: Duration = Duration::from_secs(10);
const COPY_WAIT_MAX: Duration = Duration::from_secs(600);

/// Copies an image to every node, and prints what each node was missing.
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

/// Waits until those of a service's images that are in no registry are stored on two nodes. If that
/// does not happen, it only warns, because the service itself runs fine.
pub(super) async fn await_second_copy(client: &Client, service: &str, quiet: bool) {
    let mut wait = CopyWait::new(quiet);
    let ended = wait_until(Changes::every(COPY_POLL), async || {
        let copy = second_copy(client, service).await;
        Ok(if wait.is_over(service, copy, || ()) { Look::Done(()) } else { Look::Pending })
    });
    // The closure above never fails, so the result can be dropped.
    drop(ended.await);
}

/// Queries the progress of the second copy of a service's images.
pub(super) async fn second_copy(client: &Client, service: &str) -> SecondCopy {
    match client.v1(&SECOND_COPY, &[service]).send().await {
        Ok(copy) => copy,
        Err(error) if is_retryable(&error, client.has_had_answer()) => SecondCopy::Unknown,
        // An older daemon does not support this request.
        Err(_) => SecondCopy::Done,
    }
}

/// The wait for the second copy of one service's images.
pub(super) struct CopyWait {
    began: Instant,
    /// When a transfer was last seen.
    active: Instant,
    /// A transfer that lasts this long is reported to the user. `None`: it was already reported, or
    /// never will be.
    announce_after: Option<Duration>,
}

impl CopyWait {
    pub(super) fn new(quiet: bool) -> Self {
        let announce_after = (!quiet).then_some(Duration::ZERO);
        Self { began: Instant::now(), active: Instant::now(), announce_after }
    }

    /// Like [`Self::new`], but reports a transfer to the user only if it takes long. Used by
    /// deployments.
    pub(super) fn patient(quiet: bool) -> Self {
        Self { announce_after: (!quiet).then_some(COPY_IDLE_MAX), ..Self::new(quiet) }
    }

    /// Returns whether to stop waiting, given the latest status `copy`. If the wait ends without a
    /// second copy, this calls `make_space` and prints a warning.
    pub(super) fn is_over(
        &mut self,
        service: &str,
        copy: SecondCopy,
        make_space: impl FnOnce(),
    ) -> bool {
        let is_impossible =
            matches!(copy, SecondCopy::Missing { progress: CopyProgress::Impossible, .. });
        let warning = match copy {
            SecondCopy::Done => return true,
            SecondCopy::Unknown => {
                format!(
                    "the managers can't determine whether the image of `{service}` is on two nodes"
                )
            }
            SecondCopy::Missing { image, holder, progress } => {
                if progress == CopyProgress::Transferring {
                    self.active = Instant::now();
                    if self.announce_after.take_if(|it| self.began.elapsed() >= *it).is_some() {
                        eprintln!("waiting for a second copy of image `{image}`");
                    }
                }
                let why = if is_impossible {
                    "no other manager of its architecture is up"
                } else {
                    "no manager has finished copying it (a manager accepts no image copies while \
                     its disk is more than 75% full, or above the limit in its `image-disk-marks`)"
                };
                format!(
                    "only node `{holder}` has the image of service `{service}`, because {why}. \
                     If that node is lost, its tasks can't move: push the image to a registry, \
                     or run `shoal image push --cluster {image}`"
                )
            }
        };
        let is_late = self.active.elapsed() > COPY_IDLE_MAX || self.began.elapsed() > COPY_WAIT_MAX;
        if is_impossible || is_late {
            make_space();
            eprintln!("WARNING: {warning}");
        }
        is_impossible || is_late
    }
}
