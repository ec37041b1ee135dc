//! Sends the leader's heartbeats, and lets the library's clock tick only when an election may be due.
//!
//! The library wakes five times per heartbeat to look at its timers. That would be most of the work of an idle manager.

use super::Raft;
use super::contact::Contacts;
use super::options::Timing;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::timeout;

/// Runs until Raft has stopped.
pub(super) async fn run(raft: Raft, contacts: Contacts, timing: Timing) {
    let mut role = raft.server_metrics();
    // The library starts no election before its leader has been silent for this long.
    let patience = timing.election_max + timing.election_min;
    loop {
        let leads = role.borrow_and_update().state == ServerState::Leader;
        let left = contacts.leader_silence().and_then(|silence| patience.checked_sub(silence));
        let left = left.filter(|left| !left.is_zero());
        raft.runtime_config().tick(!leads && left.is_none());
        if leads && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let pause = left.filter(|_| !leads).unwrap_or(timing.heartbeat);
        if let Ok(Err(_)) = timeout(pause, role.changed()).await {
            return;
        }
    }
}
