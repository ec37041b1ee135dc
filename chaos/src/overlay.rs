//! A fake overlay network for one machine. It only records the state that it receives. Applying a
//! state takes time, and occasionally fails.
//!
//! The applied state outlives the daemon, as rules in a kernel do. It does not outlive the machine.

use crate::clock::elapsed;
use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_agent::{NetworkSink, SinkError};
use shoal_model::messages::netstate::{EndpointId, NetState};
use shoal_model::{NodeId, TaskId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The milliseconds that it takes to apply a state.
const APPLY_MS: Range<u64> = 1..120;
/// One attempt in this many fails.
const APPLY_FAILS_ONE_IN: u64 = 20;

#[derive(Debug)]
struct Kernel {
    state: Arc<NetState>,
    /// Whether the daemon is running and has a lease.
    live: bool,
    key_rotations: u64,
    /// Whether no peer answers the node's probes.
    is_broken: watch::Sender<bool>,
    /// For each task, the end time of the last request that the node's proxy sent to it.
    requests: BTreeMap<TaskId, Duration>,
    random: StdRng,
}

impl Kernel {
    fn is_in_rotation(&self, task: TaskId) -> bool {
        let endpoint = self.state.endpoints.get(&EndpointId::Task(task));
        endpoint.is_some_and(|endpoint| endpoint.in_rotation)
    }
}

/// The fake overlay network of one machine. Clones share the same state.
#[derive(Debug, Clone)]
pub struct FakeOverlay(Arc<Mutex<Kernel>>);

impl FakeOverlay {
    /// An overlay without a state.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Kernel {
            state: Arc::default(),
            live: false,
            key_rotations: 0,
            is_broken: watch::Sender::new(false),
            requests: BTreeMap::new(),
            random: StdRng::seed_from_u64(seed),
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Kernel> {
        self.0.lock()
    }

    /// The applied state.
    pub fn state(&self) -> Arc<NetState> {
        Arc::clone(&self.lock().state)
    }

    /// How often the node has been told to make a new key.
    pub(crate) fn key_rotations(&self) -> u64 {
        self.lock().key_rotations
    }

    /// Whether this node sends new connections to `task`: the task is in rotation, and the daemon
    /// is alive and has a lease.
    pub fn sends_to(&self, task: TaskId) -> bool {
        let kernel = self.lock();
        kernel.live && kernel.is_in_rotation(task)
    }

    /// Gives access to the requests of the node's proxy: when the last one to each task ends.
    pub(crate) fn with_requests<T>(
        &self,
        act: impl FnOnce(&mut BTreeMap<TaskId, Duration>) -> T,
    ) -> T {
        act(&mut self.lock().requests)
    }

    /// Sets whether the mesh is broken, so that no peer answers the node's probes.
    pub(crate) fn set_broken(&self, is_broken: bool) {
        self.lock().is_broken.send_replace(is_broken);
    }

    /// Records that the daemon has exited.
    pub fn daemon_gone(&self) {
        self.lock().live = false;
    }

    /// The machine lost its power.
    pub fn crash(&self) {
        let mut kernel = self.lock();
        kernel.live = false;
        kernel.state = Arc::default();
    }
}

#[async_trait]
impl NetworkSink for FakeOverlay {
    async fn apply(&self, state: Arc<NetState>) -> Result<Version, SinkError> {
        let (takes, fails) = {
            let random = &mut self.lock().random;
            let fails = random.random_range(0..APPLY_FAILS_ONE_IN) == 0;
            (random.random_range(APPLY_MS), fails)
        };
        tokio::time::sleep(Duration::from_millis(takes)).await;
        if fails {
            let reason = "the kernel is busy".to_owned();
            return Err(SinkError { reason });
        }
        let version = state.version;
        self.lock().state = state;
        Ok(version)
    }

    async fn draining(&self) -> Option<BTreeSet<TaskId>> {
        let (kernel, now) = (self.lock(), elapsed());
        let open = kernel.requests.iter().filter(|(_, end)| now < **end).map(|(task, _)| *task);
        Some(open.filter(|task| !kernel.is_in_rotation(*task)).collect())
    }

    async fn suspects(&self, known: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut is_broken = self.lock().is_broken.subscribe();
        loop {
            let peers = is_broken.borrow_and_update().then(|| self.state());
            // No need to filter out this node, because the leader omits it from the list.
            let peers = peers.iter().flat_map(|state| state.nodes.keys().copied()).collect();
            if peers != known {
                return peers;
            }
            // The sender lives as long as `self`.
            let _changed = is_broken.changed().await;
        }
    }

    async fn confirmed(&self, _: Version) {}

    async fn lease(&self, live: bool) {
        self.lock().live = live;
    }

    async fn rotate_key(&self) -> Result<(), SinkError> {
        self.lock().key_rotations += 1;
        Ok(())
    }
}
