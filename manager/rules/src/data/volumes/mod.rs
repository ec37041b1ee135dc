//! The rules about volumes, which the leader's loop and the control API share.
//!
//! * `changes`: the volume changes that both the loop and the API make.
//! * `commands`: where backup commands set by a deployer may run.
//! * `group`: consistency groups, whose volumes must be captured together.
//! * `failover`: what a failover would do, and whether the leader may make it.
//! * `standby_images`: the images that a standby needs for a failover.
//! * `protection`: what the specs of services do to a volume's settings.
//! * `writers`, `nested`: second writers, and an image's anonymous volumes inside named ones.
//! * `review`: the warnings about a new spec from `protection`, `writers` and `nested`.
//! * `anonymous`: the volumes without a name that a slot keeps from one task to the next.
//! * `mount_changes`: the data that a service would lack after a change of its mounts.
//! * `namesakes`: the volumes that two stacks would share because one stack's name extends the
//!   other's.
//! * `placement`: which nodes can have a volume.
//! * `choice`, `restore`, `restore_target`: which backups a restore uses, and on which node.
//! * `earlier`: what a new volume does about existing backups with the same name.
//! * `schedule`, `first_backup`: when a backup is due.
//! * `hold`: when the deletion of backups is suspended.
//! * `restore_test`: what a restore test consists of, and which node runs it.
//! * `markers`: conflicts between the generation markers on the disks and the cluster's records.
//! * `revert`: what happens to a standby copy that is newer than the primary node's data.
//! * `stranded`: the consequences for data whose node is down.
//! * `orders`: the instructions sent to each node.

pub mod anonymous;
pub mod changes;
mod choice;
pub mod commands;
pub(crate) mod earlier;
pub mod failover;
pub mod first_backup;
pub mod group;
pub mod hold;
pub mod markers;
pub mod mount_changes;
pub(crate) mod namesakes;
pub mod nested;
pub mod orders;
pub mod placement;
pub mod protection;
pub mod restore;
pub mod restore_target;
pub mod restore_test;
pub mod revert;
pub mod review;
pub mod schedule;
pub mod standby_images;
pub mod stranded;
pub mod terms;
#[cfg(test)]
mod tests;
pub mod writers;
