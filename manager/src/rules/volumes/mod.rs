//! The rules about volumes, which the leader's loop and the control API share.
//!
//! * `changes`: the changes of a volume that both of those make.
//! * `commands`: where the commands that a deployer has given to backups may run.
//! * `group`: which volumes are useful only as of one instant.
//! * `failover`: what a failover would do, and whether the leader may make it.
//! * `protection`: what the specs of services do to a volume's settings.
//! * `writers`, `nested`: second writers, and an image's anonymous volumes inside named ones.
//! * `review`: the warnings of these three about a new spec.
//! * `namesakes`: the volumes that two stacks would share because their names nest.
//! * `placement`: which nodes can have a volume.
//! * `choice`, `restore`, `restore_target`: which backups a restore takes, and where it goes.
//! * `rehearsal`: what a rehearsal consists of, and which node does it.
//! * `stamps`: where the disks know more than the records.
//! * `stranded`: what it means for data that its node is down.
//! * `orders`: what a node is told.

pub(crate) mod changes;
mod choice;
pub(crate) mod commands;
pub(crate) mod failover;
pub(crate) mod group;
pub(crate) mod namesakes;
pub(crate) mod nested;
pub(crate) mod orders;
pub(crate) mod placement;
pub(crate) mod protection;
pub(crate) mod rehearsal;
pub(crate) mod restore;
pub(crate) mod restore_target;
pub(crate) mod review;
pub(crate) mod stamps;
pub(crate) mod stranded;
pub(crate) mod writers;
