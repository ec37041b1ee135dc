//! The encrypted mesh between nodes: one WireGuard device per node.
//!
//! [`Mesh`] generates the node's keys and creates its device, in the kernel if that supports
//! WireGuard, and otherwise in `shoal netd`. It receives the whole mesh for each version of the
//! network state, and applies the differences to the device. It does not manage the device's
//! addresses and routes, and adds only the peers that it is given.

mod backend;
mod choice;
mod error;
mod genetlink;
mod kernel;
mod keys;
mod paths;
mod types;
mod wireguard;
mod worker;

pub use choice::WireGuardChoice;
pub use error::MeshError;
pub use keys::{KeyError, forget_keys, last_port};
pub use types::{MESH_MTU, MeshOptions, MeshPeer, MeshPeerStatus, MeshPlan, OwnKeys, device_name};

use shoal_model::Version;
use shoal_model::network::WireGuardDescription;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};
use worker::{Message, Worker};

/// The maximum number of messages queued for the mesh's worker.
const MESSAGES_MAX: usize = 64;

/// The mesh of one node. Cheap to clone. The device remains after the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Mesh {
    messages: mpsc::Sender<Message>,
    description: watch::Receiver<WireGuardDescription>,
    made: watch::Receiver<u64>,
    device: Arc<str>,
}

impl Mesh {
    /// Generates or reads the key, and creates the device or adopts the existing one. Afterwards
    /// the device is up, with the peers that it had before.
    ///
    /// # Errors
    /// Fails if the keys or the device can't be set up.
    pub async fn start(options: MeshOptions) -> Result<Self, MeshError> {
        let device = device_name(&options.instance);
        let (worker, description, made) = Worker::start(options).await?;
        let (messages, queue) = mpsc::channel(MESSAGES_MAX);
        shoal_spawn::spawn(worker.run(queue));
        Ok(Self { messages, description, made, device: device.into() })
    }

    /// Name of the device.
    pub fn device(&self) -> &str {
        &self.device
    }

    /// Watches this node's WireGuard settings that its peers need to know.
    pub fn description(&self) -> watch::Receiver<WireGuardDescription> {
        self.description.clone()
    }

    /// Watches a counter that increases whenever the device may have been recreated. A recreated
    /// device has neither addresses nor routes.
    pub fn device_made(&self) -> watch::Receiver<u64> {
        self.made.clone()
    }

    /// Configures the device's peers from `plan`. They are in force when this returns.
    ///
    /// # Errors
    /// Fails if the device rejects the configuration. The configuration is then retried every
    /// second.
    pub async fn set_plan(&self, plan: MeshPlan) -> Result<(), MeshError> {
        self.ask(|answer| Message::Plan(plan, answer)).await?
    }

    /// Reports that every node with a live lease has applied `version`, so a key that was announced
    /// in that version may be used.
    pub async fn confirmed(&self, version: Version) {
        if self.messages.send(Message::Confirmed(version)).await.is_err() {
            tracing::debug!("the mesh was stopped");
        }
    }

    /// Generates a new key and announces it. The key is used once every node has received it.
    ///
    /// # Errors
    /// Fails if the new key can't be saved.
    pub async fn rotate(&self) -> Result<(), MeshError> {
        self.ask(Message::Rotate).await?
    }

    /// Reads the status of each peer.
    ///
    /// # Errors
    /// When the device can't be queried.
    pub async fn peers(&self) -> Result<Vec<MeshPeerStatus>, MeshError> {
        self.ask(Message::Peers).await?
    }

    /// Returns the number of packets that the device dropped, by reason. The kernel's device does
    /// not count all drops.
    ///
    /// # Errors
    /// When the device can't be queried.
    pub async fn drops(&self) -> Result<BTreeMap<String, u64>, MeshError> {
        self.ask(Message::Drops).await?
    }

    /// Removes the device, but keeps the key.
    ///
    /// # Errors
    /// When the device refuses.
    pub async fn leave(&self) -> Result<(), MeshError> {
        self.ask(Message::Leave).await?
    }

    async fn ask<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Result<T, MeshError> {
        let (answer, answered) = oneshot::channel();
        let sent = self.messages.send(message(answer)).await;
        sent.map_err(|_| MeshError::Stopped)?;
        answered.await.map_err(|_| MeshError::Stopped)
    }
}
