//! The cluster's Raft ticks, in a file beside the log: Raft needs them before it can read the
//! store.

use shoal_model::cluster::RaftTicks;
use shoal_model::control::request::GetCluster;
use shoal_model::control::{ControlRequest, Response as _};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::Method;
use shoal_model::{Cluster, codec};
use shoal_raft::Disk;
use shoal_transport::{Connector, Expect, call};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(super) const FILE_NAME: &str = "ticks";

/// Timeout for fetching the settings from one manager. The ticks may have been raised because that
/// manager is far away.
const ASK_DEADLINE: Duration = Duration::from_secs(5);

/// The file that stores Raft's ticks. If it is missing, the defaults apply.
#[derive(Clone)]
pub(super) struct TicksFile {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
}

impl TicksFile {
    /// Reads the ticks. A damaged file counts as missing, which is safe, because managers with
    /// different ticks can still work together.
    pub(super) fn load(&self) -> RaftTicks {
        let bytes = self.disk.read_small(&self.path);
        let ticks = bytes.ok().and_then(|bytes| codec::decode::<RaftTicks>(&bytes).ok());
        ticks.filter(|ticks| ticks.objection().is_none()).unwrap_or_default()
    }

    pub(super) fn save(&self, ticks: RaftTicks) {
        if ticks == self.load() {
            return;
        }
        let bytes = codec::encode(&ticks).map_err(std::io::Error::other);
        if let Err(err) = bytes.and_then(|bytes| self.disk.write_small(&self.path, &bytes)) {
            tracing::error!(
                %err,
                path = %self.path.display(),
                "failed to store the Raft tick settings"
            );
        }
    }
}

/// The ticks of the cluster that a new manager joins, if a manager reports them in time.
pub(super) async fn ask(connector: &dyn Connector, managers: &[ManagerPeer]) -> Option<RaftTicks> {
    let request = ControlRequest::from(GetCluster);
    for peer in managers {
        let expect = Expect::exactly(peer);
        let answer = call(connector, peer.addr, expect, Method::Control, &request, ASK_DEADLINE);
        if let Ok(frame) = answer.await {
            return Some(Cluster::from_frames(vec![frame]).ok()?.spec.raft_ticks);
        }
    }
    None
}
