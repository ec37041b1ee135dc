//! Messages between the managers and the nodes: sessions, network state, images and task access.

pub mod images;
pub mod netstate;
pub(crate) mod netstate_changes;
pub mod relocation;
pub mod session;
pub mod task_access;
