//! Standby copies: btrfs snapshots that a volume's primary node sends to other nodes. See
//! docs/explanations/volumes.md.

mod copy_store;
mod forget;
mod groups;
mod holder;
mod lane;
mod member;
mod moment;
pub(crate) mod moves;
mod scrub;
mod serials;
mod standby;
mod task_images;
mod wire;

pub(crate) use forget::Forgetter;
pub(crate) use groups::send;
pub(crate) use serials::{find_newer, report_sent};
pub(crate) use standby::{keep, promote, receive, set_aside, watch_binds};
pub(crate) use task_images::fetch_images;
