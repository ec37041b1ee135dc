//! The loop that keeps the device in line with the plan.

use super::backend::Backend;
use super::error::MeshError;
use super::keys::Keys;
use super::paths::{Paths, difference};
use super::types::{MeshOptions, MeshPeerStatus, MeshPlan, device_name};
use crate::netd::{DevicePeer, DeviceSpec, DeviceStatus, PeerUpdate};
use shoal_model::network::WireGuardDescription;
use shoal_model::primitives::time::{ClockWatch, Jump};
use shoal_model::{NodeId, Version};
use shoal_spawn::{beat, blocking};
use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, oneshot, watch};

/// How often the peers are checked.
const TICK: Duration = Duration::from_secs(1);
/// How often peers are checked while one of them rotates its key, if the device can't detect the
/// switch automatically.
const TICK_DURING_CHANGE: Duration = Duration::from_millis(100);
/// Time between the key changes of two nodes with kernel devices; longer than a handshake.
const SWITCH_TURN: Duration = Duration::from_millis(100);
/// The number of time slots in which nodes take turns to change their keys. Further nodes share
/// slots, so that the last one stays well within its lease.
const SWITCH_TURNS_MAX: usize = 8;
/// The largest backward jump of the wall clock that does not require a new key. Such a jump delays
/// a handshake by at most one retry.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(5);

type Answer<T> = oneshot::Sender<Result<T, MeshError>>;

/// A request to the worker.
pub(super) enum Message {
    Plan(MeshPlan, Answer<()>),
    Confirmed(Version),
    Rotate(Answer<()>),
    Peers(Answer<Vec<MeshPeerStatus>>),
    Drops(Answer<BTreeMap<String, u64>>),
    Leave(Answer<()>),
}

pub(super) struct Worker {
    options: MeshOptions,
    keys: Keys,
    backend: Backend,
    port: u16,
    plan: Option<MeshPlan>,
    paths: Paths,
    /// The peers configured on the device; `None` if it is unconfigured or its state is unknown.
    configured: Option<BTreeMap<NodeId, DevicePeer>>,
    /// The first version of the network state that announces this node's next key to the peers.
    announced_in: Option<Version>,
    confirmed: Version,
    description: watch::Sender<WireGuardDescription>,
    made: watch::Sender<u64>,
    netd: watch::Receiver<u64>,
    left: bool,
    clock: ClockWatch,
    started: Instant,
    /// Whether the clock was set back, and the new key that this requires has not been generated
    /// yet.
    needs_key: bool,
}

type Started = (Worker, watch::Receiver<WireGuardDescription>, watch::Receiver<u64>);

impl Worker {
    pub(super) async fn start(options: MeshOptions) -> Result<Started, MeshError> {
        let dir = options.certs_dir.clone();
        let netd = options.netd.generation();
        let keys = blocking(move || Keys::load(&dir).map_err(MeshError::from)).await?;
        let mut backend = Backend::choose(&options, &device_name(&options.instance)).await?;
        let port = make_device(&mut backend, &options, &keys, options.forget_spare_port).await?;
        let (description, described) = watch::channel(WireGuardDescription {
            public_key: keys.public_key(),
            next_key: keys.next_public_key(),
            port,
            backend: backend.kind(),
        });
        let (made, made_anew) = watch::channel(1);
        let paths = Paths::resume(options.memory.recall().await.detours);
        let mut worker = Self {
            options,
            keys,
            backend,
            port,
            plan: None,
            paths,
            configured: None,
            announced_in: None,
            confirmed: Version::default(),
            description,
            made,
            netd,
            left: false,
            clock: ClockWatch::new(CLOCK_STEP_MAX),
            started: Instant::now(),
            needs_key: false,
        };
        worker.netd.mark_unchanged();
        worker.remember_port(port).await?;
        Ok((worker, described, made_anew))
    }

    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Message>) {
        loop {
            let tick = if self.awaits_change() { TICK_DURING_CHANGE } else { TICK };
            tokio::select! {
                message = queue.recv() => match message {
                    Some(message) => self.take(message).await,
                    None => return,
                },
                Ok(()) = self.netd.changed(), if self.backend.is_userspace() => self.remake().await,
                () = beat::pause(tick) => self.look_after().await,
            }
        }
    }

    async fn take(&mut self, message: Message) {
        // An answer is dropped if its caller has stopped waiting.
        match message {
            Message::Plan(plan, answer) => drop(answer.send(self.follow(plan).await)),
            Message::Confirmed(version) => self.confirm(version).await,
            Message::Rotate(answer) => drop(answer.send(self.prepare_key().await)),
            Message::Peers(answer) => drop(answer.send(self.peers().await)),
            Message::Drops(answer) => {
                let status = self.backend.status().await;
                drop(answer.send(status.map(|status| status.drops)));
            }
            Message::Leave(answer) => {
                self.left = true;
                self.configured = None;
                drop(answer.send(self.backend.remove().await));
            }
        }
    }

    async fn follow(&mut self, plan: MeshPlan) -> Result<(), MeshError> {
        if self.left {
            self.left = false;
            self.restore().await?;
        }
        self.paths.follow(&plan, Instant::now());
        let announced = plan.own.and_then(|own| own.next_key);
        let next = self.keys.next_public_key();
        if next.is_none() || announced != next {
            self.announced_in = None;
        } else if self.announced_in.is_none() {
            self.announced_in = Some(plan.version);
        }
        self.plan = Some(plan);
        self.sync_device().await?;
        self.switch_if_known().await
    }

    /// Sends the device the changes since its last configuration.
    async fn sync_device(&mut self) -> Result<(), MeshError> {
        let Some(plan) = &self.plan else {
            return Ok(());
        };
        let wanted = self.paths.device_peers(plan);
        let update = match &self.configured {
            Some(configured) => difference(configured, &wanted),
            None => PeerUpdate { complete: true, set: wanted.clone(), ..PeerUpdate::default() },
        };
        if !update.is_empty() {
            // The device's state is unknown until this succeeds.
            self.configured = None;
            self.backend.set_peers(update).await?;
        }
        self.configured = Some(wanted);
        let detours = self.paths.detours();
        self.options.memory.keep(|learnt| learnt.detours = detours).await;
        Ok(())
    }

    async fn confirm(&mut self, version: Version) {
        self.confirmed = self.confirmed.max(version);
        if let Err(err) = self.switch_if_known().await {
            let err = shoal_model::primitives::error::chain(&err);
            tracing::error!(err, "the node's WireGuard key could not be changed");
        }
    }

    /// Switches to the next key once every node has received it.
    async fn switch_if_known(&mut self) -> Result<(), MeshError> {
        if self.announced_in.is_none_or(|version| self.confirmed < version) {
            return Ok(());
        }
        self.announced_in = None;
        if matches!(self.backend, Backend::Kernel(_)) {
            tokio::time::sleep(SWITCH_TURN * self.switch_turn()).await;
        }
        // Write the key file first, so that a key that has been used is never lost.
        self.keep_keys(Keys::switch).await?;
        let used = make_device(&mut self.backend, &self.options, &self.keys, false).await;
        // The new key is announced only at this point. Peers that learn of it discard the old key,
        // so they must first have received a packet that uses the new key.
        self.describe();
        used?;
        tracing::info!("the node switched to its new WireGuard key");
        Ok(())
    }

    /// Returns this node's time slot for changing its key, so that nodes that rotate together take
    /// turns. In the kernel, two handshakes that cross each other both fail, and the next attempt
    /// comes only after 5 s.
    fn switch_turn(&self) -> u32 {
        let own = self.keys.next_public_key();
        let peers = self.configured.iter().flatten();
        let earlier = peers.filter(|(_, peer)| peer.next_key.is_some() && peer.next_key < own);
        (earlier.count() % SWITCH_TURNS_MAX) as u32
    }

    async fn prepare_key(&mut self) -> Result<(), MeshError> {
        self.keep_keys(Keys::prepare).await?;
        self.describe();
        Ok(())
    }

    /// Applies a change to the keys, and syncs the key file to disk.
    async fn keep_keys(
        &mut self,
        change: impl FnOnce(&mut Keys) -> Result<(), super::KeyError> + Send + 'static,
    ) -> Result<(), MeshError> {
        let mut keys = self.keys.clone();
        self.keys = blocking(move || -> Result<_, MeshError> {
            change(&mut keys)?;
            Ok(keys)
        })
        .await?;
        Ok(())
    }

    async fn remember_port(&mut self, port: u16) -> Result<(), MeshError> {
        self.port = port;
        if self.keys.record().port != port {
            self.keep_keys(move |keys| keys.set_port(port)).await?;
        }
        Ok(())
    }

    fn describe(&self) {
        let public_key = self.keys.public_key();
        let next_key = self.keys.next_public_key();
        let port = self.port;
        self.description.send_if_modified(|description| {
            let new = WireGuardDescription { public_key, next_key, port, ..description.clone() };
            let changed = *description != new;
            *description = new;
            changed
        });
    }

    /// Restores the WireGuard device after netd was replaced, because the new netd has no state.
    async fn remake(&mut self) {
        if self.left {
            return;
        }
        if let Err(err) = self.restore().await {
            let err = shoal_model::primitives::error::chain(&err);
            tracing::error!(err, "the WireGuard device could not be restored");
        }
    }

    async fn restore(&mut self) -> Result<(), MeshError> {
        self.configured = None;
        let port = make_device(&mut self.backend, &self.options, &self.keys, false).await?;
        self.remember_port(port).await?;
        self.describe();
        self.made.send_modify(|made| *made += 1);
        self.sync_device().await
    }

    async fn look_after(&mut self) {
        if self.left || self.plan.is_none() {
            return;
        }
        if let Err(err) = self.follow_clock().await {
            let err = shoal_model::primitives::error::chain(&err);
            tracing::error!(err, "the node's WireGuard key could not be changed");
        }
        if self.configured.as_ref().is_some_and(BTreeMap::is_empty) {
            return;
        }
        let looked = match self.backend.status().await {
            Ok(status) => {
                self.observe(&status);
                self.sync_device().await
            }
            Err(err) => Err(err),
        };
        if let Err(err) = looked {
            let err = shoal_model::primitives::error::chain(&err);
            tracing::warn!(err, "WireGuard device maintenance failed");
        }
    }

    /// Rotates the key after the wall clock was set back. The kernel timestamps each handshake with
    /// that clock, and a peer ignores a handshake that is older than the last one from the same
    /// key. Two such nodes would lose their connection within three minutes. The userspace device's
    /// timestamps count up from its start, so it needs no new key.
    async fn follow_clock(&mut self) -> Result<(), MeshError> {
        let jump = self.clock.look(SystemTime::now().into(), self.started.elapsed());
        if let Some(Jump::Back(step)) = jump.filter(|_| !self.backend.is_userspace()) {
            tracing::warn!(?step, "the clock was set back; rotating the node's WireGuard key");
            self.needs_key = true;
        }
        if self.needs_key {
            self.prepare_key().await?;
            self.needs_key = false;
        }
        Ok(())
    }

    fn observe(&mut self, status: &DeviceStatus) {
        if let Some(plan) = &self.plan {
            self.paths.observe(plan, status, Instant::now());
        }
    }

    fn awaits_change(&self) -> bool {
        let configured = self.configured.iter().flat_map(|configured| configured.values());
        !self.backend.is_userspace() && configured.into_iter().any(|peer| peer.next_key.is_some())
    }

    async fn peers(&mut self) -> Result<Vec<MeshPeerStatus>, MeshError> {
        let status = self.backend.status().await?;
        self.observe(&status);
        let peers = status.peers.into_iter();
        Ok(peers
            .map(|(node_id, peer)| MeshPeerStatus {
                node_id,
                path: self.paths.path(node_id),
                endpoint: peer.endpoint,
                handshake_age: peer.handshake_age_ms.map(Duration::from_millis),
                rx_bytes: peer.rx_bytes,
                tx_bytes: peer.tx_bytes,
            })
            .collect())
    }
}

/// Creates the device with the current key, or sets that key on the existing device. Returns the
/// device's port.
async fn make_device(
    backend: &mut Backend,
    options: &MeshOptions,
    keys: &Keys,
    afresh: bool,
) -> Result<u16, MeshError> {
    let spec = |port| DeviceSpec {
        name: device_name(&options.instance),
        private_key: keys.record().current.clone(),
        port,
        mtu: options.mtu,
    };
    let wanted = options.port..=options.port.saturating_add(options.spare_ports);
    // The last port is preferred, because peers already know it.
    let last = keys.record().port;
    let keeps_last = options.port == 0 || (!afresh && wanted.contains(&last));
    let mut port = if keeps_last { last } else { options.port };
    let first = port;
    let mut others = wanted.filter(|other| *other != first);
    loop {
        match (backend.make(spec(port)).await, others.next()) {
            (Err(err), Some(next)) if err.is_address_in_use() => {
                tracing::warn!(port, next, "the WireGuard port is in use; trying another");
                port = next;
            }
            (made, _) => return made,
        }
    }
}
