//! The stream to the leader: orders come in, and reports go out. It has no timer while it is open.

use crate::context::{Noted, Reports};
use crate::error::Result;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use shoal_engine::EngineHandle;
use shoal_model::error::chain;
use shoal_model::rpc::Method;
use shoal_model::volume::feed::{VolumeOrder, VolumeOrders, VolumeReport, VolumeReports};
use shoal_model::volume::found::{FOUND_MAX, FoundData};
use shoal_transport::{Connector, Expect, RpcSender, StreamError};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The wait before the stream is opened again with the same manager. It doubles up to [`REOPEN_MAX`].
const REOPEN_MIN: Duration = Duration::from_millis(50);
const REOPEN_MAX: Duration = Duration::from_secs(2);

/// The newest orders. `None` until a leader has sent any, which is different from having none.
pub(crate) type Orders = Option<Arc<Received>>;

/// Orders, and the number of the stream that brought them.
pub(crate) struct Received {
    pub(crate) stream: u64,
    pub(crate) volumes: Vec<VolumeOrder>,
}

/// Yields the manager with which the node has a session, or `None`, at the start and after each change.
pub type Leaders = BoxStream<'static, Option<(SocketAddr, Expect)>>;

pub(crate) struct Feed {
    pub(crate) engine: EngineHandle,
    pub(crate) calls: Arc<dyn Connector>,
    pub(crate) orders: watch::Sender<Orders>,
    pub(crate) reports: Reports,
}

impl Feed {
    /// Runs until `leaders` ends. Without a leader the last orders stay in force.
    pub(crate) async fn run(self, mut leaders: Leaders) {
        let mut next = leaders.next().await;
        while let Some(leader) = next {
            next = tokio::select! {
                next = leaders.next() => next,
                never = self.stay_with(leader) => match never {},
            };
        }
    }

    async fn stay_with(&self, leader: Option<(SocketAddr, Expect)>) -> Infallible {
        let Some((addr, expect)) = leader else { return std::future::pending().await };
        let mut wait = REOPEN_MIN;
        loop {
            let Err(err) = self.exchange(addr, expect, &mut wait).await;
            tracing::debug!(%addr, err = chain(&err), "the volume feed ended");
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(REOPEN_MAX);
        }
    }

    async fn exchange(
        &self,
        addr: SocketAddr,
        expect: Expect,
        wait: &mut Duration,
    ) -> Result<Infallible> {
        let stream = self.calls.open(addr, expect, Method::VolumeFeed).await?;
        let (mut sender, mut receiver) = stream.split();
        let sending = self.send(&mut sender);
        let number = self.orders.borrow().as_ref().map_or(0, |last| last.stream + 1);
        let receiving = async {
            loop {
                match receiver.recv::<VolumeOrders>().await {
                    // A leader's first orders are from a linearizable read, so no stream brings older ones.
                    Ok(Some(VolumeOrders { volumes, .. })) => {
                        self.orders
                            .send_replace(Some(Arc::new(Received { stream: number, volumes })));
                    }
                    Ok(None) => return StreamError::Truncated,
                    Err(err) => return err,
                }
                *wait = REOPEN_MIN;
            }
        };
        tokio::select! {
            err = sending => Err(err.into()),
            err = receiving => Err(err.into()),
        }
    }

    /// Sends the reports after each change, and with them what is on the disk if that has changed.
    async fn send(&self, sender: &mut RpcSender) -> StreamError {
        let (mut reports, mut disk) =
            (self.reports.subscribe(), self.engine.volume_found_changes());
        let mut is_found_due = true;
        loop {
            let list = reports.borrow_and_update().values().filter_map(as_of_now).collect();
            is_found_due |= disk.borrow_and_update().has_changed();
            // A disk that can't be read must not count as empty, so the leader goes on waiting for it.
            let found = if is_found_due { self.found().await } else { None };
            is_found_due &= found.is_none();
            if let Err(err) = sender.send(&VolumeReports { reports: list, found }).await {
                return err;
            }
            tokio::select! {
                // `self` has both senders, so neither can fail.
                _ = reports.changed() => {}
                _ = disk.changed() => is_found_due = true,
                () = tokio::time::sleep(REOPEN_MAX), if is_found_due => {}
            }
        }
    }

    async fn found(&self) -> Option<Vec<FoundData>> {
        let found = self.engine.volume_found().await;
        let mut found = found
            .inspect_err(|err| {
                tracing::warn!(err = chain(err), "failed to read the stamps of volumes")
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
