//! A node's image distribution settings, and its decisions about image names, registry use and disk
//! clean-up. This module performs no I/O.

use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    BUILDER_LABEL, DownloadPlan, HeldImage, NameClaims, Need, Pin, Priority, RegistryUse,
    STARVED_AFTER_MS,
};
use std::time::Duration;

/// A node that has received no data for this long stops waiting for other nodes.
const ABANDONED_AFTER_MS: u64 = 3 * STARVED_AFTER_MS;

/// The daemon's settings for images in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpreadOptions {
    /// The limit for uploads to all other nodes together. Zero means no limit.
    pub bytes_per_second: u64,
    /// How long an image that no service needs is kept.
    pub keep: Duration,
    /// The disk usage in percent from which images are removed early.
    pub disk_high_percent: u8,
    /// Images are then removed until the disk usage is down to this percentage.
    pub disk_low_percent: u8,
}

impl Default for SpreadOptions {
    fn default() -> Self {
        Self {
            bytes_per_second: 100 << 20,
            keep: Duration::from_secs(24 * 60 * 60),
            disk_high_percent: 85,
            disk_low_percent: 75,
        }
    }
}

/// How a node uses the registry while it gets an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    Stay,
    Fetch,
    GiveUp,
}

/// Decides how to use the registry. `guide` is the leader's download plan, or `None` while no
/// leader responds. `idle_ms` is the time since data last arrived.
pub(super) fn course(guide: Option<&DownloadPlan>, registry: RegistryUse, idle_ms: u64) -> Course {
    let grace_ms = if guide.is_some() { ABANDONED_AFTER_MS } else { STARVED_AFTER_MS };
    let is_alone = guide
        .is_some_and(|guide| guide.settled && !guide.sources.iter().any(|source| source.origin));
    match registry {
        RegistryUse::Able if guide.is_some_and(|guide| guide.fetch) || idle_ms >= grace_ms => {
            Course::Fetch
        }
        RegistryUse::Unable if is_alone || idle_ms >= ABANDONED_AFTER_MS => Course::GiveUp,
        RegistryUse::Able | RegistryUse::Unable | RegistryUse::Fetching => Course::Stay,
    }
}

/// Why a registry did not resolve a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Silence {
    /// The registry says that it has no such image.
    Unknown,
    Denied,
    Unreachable,
    /// The registry is reachable, but fails or is busy.
    Faulty,
}

/// Whether a node's claim to an image name, with priority `rank`, is accepted when the registry has
/// not resolved the name. A worker's image must not be chosen just because the registry is failing.
/// The exception is Docker Hub when it denies access or is unreachable, because it denies access to
/// any image that it lacks, and many clusters can't reach it.
pub(super) fn stands(rank: Priority, name: &Reference, silence: Silence) -> bool {
    match (rank, silence) {
        (Priority::MadeOnWorker, Silence::Faulty) => false,
        (Priority::MadeOnWorker, Silence::Denied | Silence::Unreachable) => {
            name.registry() == "docker.io"
        }
        _ => true,
    }
}

/// Whether the leader knows of a newer image than `own` with this name. `own` may not have been
/// reported to the leader yet.
pub(super) fn supersedes(naming: &NameClaims, own: &HeldImage) -> bool {
    naming.rank == Priority::MadeOnManager
        && naming.newest > own.named_at.first().copied().unwrap_or_default()
        && naming.essence != own.essence
}

/// The error for an image name that refers to different images on different nodes.
#[derive(Debug, thiserror::Error)]
#[error(
    "nodes have different images named `{name}`: use one of {each}, or remove the others; a \
     worker's newer image is chosen automatically only if that node has the label \
     `{BUILDER_LABEL}`"
)]
pub(super) struct DisputedName {
    name: String,
    /// The conflicting images, each with the node that has it.
    each: String,
}

/// Returns the image that the nodes claim for this name. Fails if they claim different images.
pub(super) fn undisputed(name: &Reference, naming: &NameClaims) -> Result<Pin, DisputedName> {
    if let [(_, pin)] = naming.claims.as_slice() {
        return Ok(pin.clone());
    }
    let name = name.familiar();
    let each =
        naming.claims.iter().map(|(node, pin)| format!("`{name}@{}` on `{node}`", pin.digest));
    let each = each.collect::<Vec<_>>().join(", ");
    Err(DisputedName { name, each })
}

/// An image that the leader has reported as idle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Idle {
    pub(super) image: Digest,
    pub(super) need: Need,
    /// How long the image has been idle. It is zero the first time that the leader reports the
    /// image as idle.
    pub(super) time: Duration,
    /// Whether a container or a build on this node uses the image. The leader does not know about
    /// such uses, nor about the containers that ended tasks leave behind.
    pub(super) is_in_use: bool,
}

/// Returns the next image to remove. `pressed` is true if disk usage has passed the high watermark
/// and has not yet fallen to the low watermark.
pub(super) fn victim(idle: &[Idle], keep: Duration, pressed: bool) -> Option<usize> {
    // The leader must have listed an image as idle twice, because a single list could predate a
    // task that has just arrived.
    let confirmed = idle.iter().enumerate().filter(|(_, it)| !it.time.is_zero());
    let unused = confirmed.filter(|(_, it)| !it.is_in_use);
    let due = unused.filter(|(_, it)| pressed || (it.need == Need::Nothing && it.time >= keep));
    due.min_by_key(|(_, it)| (it.need, std::cmp::Reverse(it.time))).map(|(at, _)| at)
}
