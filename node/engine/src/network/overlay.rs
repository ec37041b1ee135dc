//! Attaches containers to the cluster's networks, and detaches them again.
//!
//! The engine is unaware of the cluster. Addresses are either supplied with a task or requested
//! through an [`Attacher`]. Interfaces and rules are created by the node's overlay. The attacher
//! and the overlay become available once the node is part of a cluster.

use super::attacher::Attacher;
use super::give_back::Returns;
use crate::config::network_request::Mac;
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::info::Endpoint as ShownEndpoint;
use crate::options::EngineOptions;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::ContainerId;
use shoal_model::network::{AttachmentRequest, Endpoint};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_overlay_net::{OverlayAttach, OverlayError, OverlayHandle, OverlayInterface};
use shoal_spawn::JoinHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// How long a start waits for the overlay of a node that is part of a cluster.
const OVERLAY_WAIT: Duration = Duration::from_secs(15);

/// The state of a node that has joined a cluster.
#[derive(Clone)]
pub(crate) struct Joined {
    pub(crate) handle: OverlayHandle,
    pub(crate) attacher: Arc<dyn Attacher>,
}

#[derive(Clone)]
enum Slot {
    /// The node is in no cluster.
    Absent,
    /// The node is in a cluster, but the cluster's networks are not available yet.
    Expected,
    /// The node is in a cluster, but can't use the cluster's networks.
    Refused(String),
    Ready(Joined),
}

/// The engine's view of the cluster's networks.
pub(crate) struct Overlay {
    slot: watch::Sender<Slot>,
    pub(crate) returns: Arc<Returns>,
    giving_back: Mutex<Option<AbortHandle>>,
    /// Containers that exited while there was no overlay to detach them from. The lock is held
    /// while the overlay is being installed.
    missed: tokio::sync::Mutex<Vec<ContainerId>>,
}

impl Overlay {
    /// Creates the overlay state, and loads the addresses that still have to be returned to the
    /// managers.
    pub(crate) fn open(options: &EngineOptions) -> Result<Self> {
        let slot = if options.overlay_expected { Slot::Expected } else { Slot::Absent };
        Ok(Self {
            slot: watch::Sender::new(slot),
            returns: Arc::new(Returns::open(&options.data_root.join("networks"))?),
            giving_back: Mutex::new(None),
            missed: Default::default(),
        })
    }

    /// Registers the task that gives addresses back to the managers, and aborts the previous one.
    pub(crate) fn give_back_in(&self, task: JoinHandle<()>) {
        let abort = Some(task.abort_handle());
        let old = std::mem::replace(&mut *self.lock_giving_back(), abort);
        old.inspect(AbortHandle::abort);
    }

    /// Aborts the task that gives addresses back to the managers.
    pub(crate) fn stop_giving_back(&self) {
        self.lock_giving_back().take().inspect(AbortHandle::abort);
    }

    fn lock_giving_back(&self) -> MutexGuard<'_, Option<AbortHandle>> {
        self.giving_back.lock()
    }

    /// Makes the overlay available. The overlay may have adopted containers that have exited since
    /// then, so those are detached first.
    pub(crate) async fn install(&self, joined: Joined) {
        let mut missed = self.missed.lock().await;
        for container in std::mem::take(&mut *missed) {
            detach(&joined, container).await;
        }
        self.slot.send_replace(Slot::Ready(joined));
    }

    /// Removes the overlay after the node has left its cluster.
    pub(crate) fn remove(&self) {
        self.slot.send_replace(Slot::Absent);
    }

    /// Records that this node will have no overlay, and why.
    pub(crate) fn refuse(&self, reason: String) {
        self.slot.send_replace(Slot::Refused(reason));
    }

    /// Returns the overlay if it is currently available, without waiting.
    pub(crate) fn now(&self) -> Option<Joined> {
        match &*self.slot.borrow() {
            Slot::Ready(joined) => Some(joined.clone()),
            Slot::Absent | Slot::Expected | Slot::Refused(_) => None,
        }
    }

    /// Returns whether the node is in no cluster, and is not about to join or rejoin one.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(&*self.slot.borrow(), Slot::Absent)
    }

    /// Returns whether the node is in a cluster whose networks are not available yet.
    pub(crate) fn is_expected(&self) -> bool {
        matches!(&*self.slot.borrow(), Slot::Expected)
    }

    /// Waits, without a timeout, until it is known whether cluster networks are available on this
    /// node.
    pub(crate) async fn settled(&self) {
        let mut slots = self.slot.subscribe();
        // The wait can't fail, because the sender lives as long as `self`.
        drop(slots.wait_for(|slot| !matches!(slot, Slot::Expected)).await);
    }

    /// Returns the overlay. If the node is still rejoining its cluster, this waits for the overlay.
    pub(crate) async fn ready(&self) -> Result<Joined> {
        let mut slots = self.slot.subscribe();
        let settled = slots.wait_for(|slot| !matches!(slot, Slot::Expected));
        match tokio::time::timeout(OVERLAY_WAIT, settled).await {
            Ok(Ok(slot)) => match &*slot {
                Slot::Ready(joined) => Ok(joined.clone()),
                Slot::Refused(reason) => {
                    Err(EngineError::OverlayRefused { reason: reason.clone() })
                }
                Slot::Absent | Slot::Expected => {
                    Err(EngineError::NoOverlay { reason: "it is not part of a cluster" })
                }
            },
            Ok(Err(_)) => Err(EngineError::ShuttingDown),
            Err(_) => Err(EngineError::NoOverlay {
                reason: "it has not reconnected to its cluster yet; try again",
            }),
        }
    }

    /// Requests the container's addresses from the managers.
    pub(crate) async fn ask(
        &self,
        joined: &Joined,
        container: ContainerId,
        name: &str,
        requests: &[AttachmentRequest],
    ) -> Result<Vec<Endpoint>> {
        self.returns.cancel(container).await?;
        match joined.attacher.attach(container, name, requests).await {
            Ok(attachment) => Ok(attachment.endpoints),
            Err(err) => Err(attach_error(requests, err)),
        }
    }

    /// Takes the container out of its networks, and ensures that requested addresses are released.
    pub(crate) async fn detach(&self, container: ContainerId, asked: bool) {
        let joined = {
            let mut missed = self.missed.lock().await;
            let joined = self.now();
            missed.extend(joined.is_none().then_some(container));
            joined
        };
        if let Some(joined) = joined {
            detach(&joined, container).await;
        }
        if asked && let Err(err) = self.returns.add(container).await {
            tracing::error!(container_id = %container, err = chain(&err), "failed to record the addresses to release");
        }
    }
}

async fn detach(joined: &Joined, container: ContainerId) {
    if let Err(err) = joined.handle.detach(container).await {
        // A failure is only logged, because the interfaces are removed together with the namespace,
        // and the daemon cleans up the rest at its next start.
        tracing::warn!(container_id = %container, err = chain(&err), "a container did not leave its networks cleanly");
    }
}

/// Connects a container's namespace to its networks.
pub(crate) async fn attach(joined: &Joined, spec: &OverlayAttach) -> Result<Vec<OverlayInterface>> {
    match joined.handle.attach(spec).await {
        Ok(attached) => Ok(attached.interfaces),
        Err(err) => Err(overlay_error(&err)),
    }
}

/// Changes the set of overlay networks that a running container is attached to.
pub(crate) async fn change(joined: &Joined, spec: &OverlayAttach) -> Result<Vec<OverlayInterface>> {
    match joined.handle.change(spec).await {
        Ok(attached) => Ok(attached.interfaces),
        Err(err) => Err(overlay_error(&err)),
    }
}

fn overlay_error(err: &OverlayError) -> EngineError {
    if let OverlayError::NoNetwork { network_id, .. } | OverlayError::NoLease { network_id, .. } =
        err
    {
        // This error is temporary: the managers already have the network and the lease, and this
        // node has not received that state yet.
        return EngineError::Attach {
            name: network_id.to_string(),
            kind: ErrorKind::Unavailable,
            reason: chain(err),
        };
    }
    EngineError::Network { action: "attach the container to its networks", reason: chain(err) }
}

fn attach_error(requests: &[AttachmentRequest], err: RpcError) -> EngineError {
    let names: Vec<&str> = requests.iter().map(|request| request.network.as_str()).collect();
    let kind = match err.code {
        ErrorCode::NotFound => ErrorKind::NotFound,
        ErrorCode::InvalidArgument => ErrorKind::InvalidArgument,
        ErrorCode::PermissionDenied | ErrorCode::FailedPrecondition => ErrorKind::Forbidden,
        ErrorCode::AlreadyExists | ErrorCode::Conflict | ErrorCode::ResourceExhausted => {
            ErrorKind::Conflict
        }
        ErrorCode::Unavailable | ErrorCode::NotLeader | ErrorCode::OutcomeUnknown => {
            ErrorKind::Unavailable
        }
        ErrorCode::Internal => ErrorKind::Internal,
    };
    EngineError::Attach { name: names.join(", "), kind, reason: err.message }
}

/// Fills in the endpoint details that only the overlay knows.
pub(super) fn describe(endpoints: &mut [ShownEndpoint], interfaces: &[OverlayInterface]) {
    for end in endpoints {
        let Some(interface) = interfaces.iter().find(|interface| interface.name == end.interface)
        else {
            continue;
        };
        end.network.clone_from(&interface.network);
        (end.prefix_len, end.gateway) = (interface.prefix_len, Some(interface.gateway));
        (end.ipv6_prefix_len, end.ipv6_gateway) =
            (interface.ipv6_prefix_len, interface.gateway_ipv6);
        end.mac = Mac(interface.mac).to_string();
    }
}
