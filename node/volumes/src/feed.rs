//! The stream on which the node receives volume orders from the leader, and sends reports back. It
//! uses no timer while it is open.

use crate::context::{Noted, Reports};
use shoal_engine::EngineHandle;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::Method;
use shoal_model::volume::feed::{VolumeOrder, VolumeOrders, VolumeReport, VolumeReports};
use shoal_model::volume::found::{FOUND_MAX, FoundData};
use shoal_transport::feed::Feed;
use shoal_transport::{RpcSender, RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The pause before a disk that could not be read is tried again.
const READ_AGAIN_PAUSE: Duration = Duration::from_secs(2);

/// The latest orders from the leader. `None` means that no leader has sent orders yet, which is
/// different from an empty list.
pub(crate) type Orders = Option<Arc<Received>>;

/// A set of volume orders from the leader, with the sequence number of the stream on which they
/// arrived.
pub(crate) struct Received {
    pub(crate) stream: u64,
    pub(crate) volumes: Vec<VolumeOrder>,
}

/// This node's end of the volume order stream. While there is no leader, the last orders stay in
/// force.
pub(crate) struct VolumeFeed {
    pub(crate) engine: EngineHandle,
    pub(crate) orders: watch::Sender<Orders>,
    pub(crate) reports: Reports,
}

impl Feed for VolumeFeed {
    const METHOD: Method = Method::VolumeFeed;
    type Error = StreamError;

    async fn exchange(&self, stream: RpcStream, has_received: &mut bool) -> Result<!, StreamError> {
        let (mut sender, mut receiver) = stream.split();
        let sending = self.send(&mut sender);
        let number = self.orders.borrow().as_ref().map_or(0, |last| last.stream + 1);
        let receiving = async {
            loop {
                match receiver.recv::<VolumeOrders>().await {
                    // New orders always replace the previous ones. A leader's first orders come
                    // from a linearizable read, so no stream can deliver outdated orders.
                    Ok(Some(VolumeOrders { volumes, .. })) => {
                        self.orders
                            .send_replace(Some(Arc::new(Received { stream: number, volumes })));
                    }
                    Ok(None) => return StreamError::Truncated,
                    Err(err) => return err,
                }
                *has_received = true;
            }
        };
        tokio::select! {
            err = sending => Err(err),
            err = receiving => Err(err),
        }
    }
}

impl VolumeFeed {
    /// Sends the reports after each change. The list of data found on the disk is included if it
    /// has changed.
    async fn send(&self, sender: &mut RpcSender) -> StreamError {
        let mut reports = self.reports.subscribe();
        let mut disk = self.engine.volume_found_changes();
        let mut is_found_due = true;
        loop {
            let noted: Vec<Noted> = reports.borrow_and_update().values().cloned().collect();
            is_found_due |= disk.borrow_and_update().has_changed();
            // A disk that can't be read must not be reported as empty, so the leader keeps waiting
            // for its contents.
            let found = if is_found_due { self.found().await } else { None };
            is_found_due &= found.is_none();
            // The ages are computed last, because any delay between computing and sending them
            // makes a copy seem newer than it is.
            let list = noted.iter().filter_map(as_of_now).collect();
            if let Err(err) = sender.send(&VolumeReports { reports: list, found }).await {
                return err;
            }
            tokio::select! {
                // `self` owns the senders of both channels, so neither wait can fail.
                _ = reports.changed() => {}
                _ = disk.changed() => is_found_due = true,
                () = tokio::time::sleep(READ_AGAIN_PAUSE), if is_found_due => {}
            }
        }
    }

    async fn found(&self) -> Option<Vec<FoundData>> {
        let found = self.engine.volume_found().await;
        let mut found = found
            .inspect_err(|err| {
                tracing::warn!(err = chain(err), "failed to read volume generation markers")
            })
            .ok()?;
        found.truncate(FOUND_MAX);
        Some(found)
    }
}

fn as_of_now(noted: &Noted) -> Option<VolumeReport> {
    let copy_age = noted.copied_at.map(|moment| moment.elapsed());
    let is_known = !noted.is_data_unknown && !noted.is_copy_unknown;
    is_known.then(|| VolumeReport { copy_age, ..noted.report.clone() })
}
