//! What the leader does for volumes, apart from its loop ([`crate::loops`]) and the control API.
//!
//! * `changes`: the changes of a volume that both of those make, pure.
//! * `group`: which volumes are useful only as of one instant, pure.
//! * `failover`: what a failover would do, and whether the leader may make it, pure.
//! * `protection`: what the specs of services do to a volume's settings, pure.
//! * `writers`, `nested`: second writers, and an image's anonymous volumes inside named ones, pure.
//! * `review`: the warnings of these three about a new spec, pure.
//! * `placement`: which nodes can have a volume, pure.
//! * `choice`, `restore`, `restore_target`: which backups a restore takes, and where it goes, pure.
//! * `rehearsal`: what a rehearsal consists of, and which node does it, pure.
//! * `stamps`: where the disks know more than the records, pure.
//! * `orders`: what a node is told, pure.
//! * `feeds`: the open streams, and what they have last reported. Nothing of it is durable.
//! * `stream`: serves the streams, and wakes those that a change concerns.

pub(crate) mod changes;
mod choice;
pub(crate) mod failover;
mod feeds;
pub(crate) mod group;
pub(crate) mod nested;
pub(crate) mod orders;
pub(crate) mod placement;
pub(crate) mod protection;
pub(crate) mod rehearsal;
pub(crate) mod restore;
pub(crate) mod restore_target;
pub(crate) mod review;
pub(crate) mod stamps;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
pub(crate) mod writers;

pub use feeds::VolumeFeeds;
