//! The daemon on a simulated machine, and the administrator who runs `init`, `join`, `unlock` and
//! `leave` there.

use crate::damage;
use crate::disk::INJECTED;
use crate::machine::SimulatedMachine;
use crate::network::addr;
use crate::world::{CERTIFICATE_LIFE, LEAVER, World, host};
use shoal_api::{InitOptions, JoinOptions, LocalState};
use shoal_daemon::{Lifecycle, NodeOptions, join_token};
use shoal_model::cluster::Redacted;
use shoal_model::primitives::id::BootId;
use shoal_model::rpc::RpcError;
use shoal_model::{Availability, ClusterSpec};
use shoal_store::consensus::{Leadership, WallClock as _};
use shoal_transport::renewal;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the administrator checks the node.
const PERIOD: Duration = Duration::from_millis(500);

/// The number of log entries between two Raft snapshots. It is small, so that members that were
/// offline need a snapshot to catch up.
const SNAPSHOT_INTERVAL_ENTRIES: u64 = 100;

/// Runs the daemon of a node until its host crashes.
///
/// # Errors
/// Nothing ends it.
pub(crate) async fn run(world: World, number: u64) -> Result<(), Box<dyn Error>> {
    while !run_daemon(&world, number, founding).await {}
    std::future::pending().await
}

/// Runs one daemon from its start to its shutdown. Returns whether it was told to restart.
/// `founding` has the settings with which the first node makes the cluster.
pub(crate) async fn run_daemon(
    world: &World,
    number: u64,
    founding: impl Fn() -> InitOptions,
) -> bool {
    let machine = world.machine(number);
    world.trace().note(format_args!("node{number} starts"));
    let options = NodeOptions {
        boot: BootId::from_bits(u128::from(number) << 64 | u128::from(machine.engine.reboots())),
        data_root: machine.data_root.clone(),
        listen: addr(number),
        advertise: None,
        hostname: host(number),
        engine_labels: Vec::new(),
        bulk_port: None,
        generic_resources: Default::default(),
    };
    let daemon = Lifecycle::open(options, Arc::new(SimulatedMachine::new(world.clone(), number)));
    world.set_daemon(number, daemon.clone());
    let planned = tokio::select! {
        () = machine.restart.notified() => true,
        () = administer(world, number, &daemon, founding) => false,
    };
    world.forget_daemon(number);
    daemon.shutdown().await;
    machine.overlay.daemon_gone();
    world.trace().note(format_args!("node{number} is about to restart"));
    planned
}

/// Acts as the node's administrator. Returns when the daemon needs a restart, because a manager
/// stays stopped after a failed sync.
async fn administer(
    world: &World,
    number: u64,
    daemon: &Lifecycle,
    founding: impl Fn() -> InitOptions,
) {
    let now = world.machine(number).clock.now();
    if let Some(old) = world.identity(number).filter(|old| renewal::due(old, 1.0) < now) {
        world.with_plan(|plan| plan.overdue.insert(old.certificate_der().to_vec()));
    }
    daemon.resume().await;
    let note = |command: &str, outcome: Result<(), RpcError>| {
        // Keep only the error code, because the message may contain the data root, which differs
        // from run to run.
        let outcome = outcome.map_err(|err| err.code);
        world.trace().note(format_args!("node{number} ran `{command}`: {outcome:?}"));
    };
    loop {
        let local = daemon.local();
        if local.state == LocalState::Locked {
            if let Some(key) = world.with_plan(|plan| plan.unlock_key.clone()) {
                note("unlock", daemon.unlock(key).await);
            }
        } else if local.state != LocalState::Inactive {
            if world.must_leave(number) {
                note("leave", daemon.leave(false).await);
            }
        } else if world.identity(number).is_some() && number != LEAVER {
            if !world.with_plan(|plan| plan.removed.contains(&number)) {
                world.trace().violation(format!("node{number} has lost its membership"));
            }
        } else if number == 1 {
            note("init", daemon.init(founding()).await.map(drop));
        } else if let Some(options) = invitation(world, number) {
            note("join", daemon.join(options).await);
        }
        // With an intact disk, the only acceptable reason for a manager not to start is a failed
        // request to join Raft.
        if let Some(why) = local.manager_fault
            && !damage::is_victim(world, number)
            && !why.contains(INJECTED)
            && !why.contains("failed to join the managers' Raft group")
        {
            world.trace().violation(format!("the manager of node{number} did not start: {why}"));
        }
        tokio::time::sleep(PERIOD).await;
        if let Some(Leadership::Stopped { reason }) = world.leadership(number)
            && reason.contains(INJECTED)
        {
            return;
        }
    }
}

/// Returns the cluster settings for runs with fault injection.
pub(crate) fn founding() -> InitOptions {
    let spec = ClusterSpec {
        snapshot_interval_entries: SNAPSHOT_INTERVAL_ENTRIES,
        node_cert_expiry_s: CERTIFICATE_LIFE.as_secs(),
        // Shorten the fence timeout. Few faults last as long as the default, so fencing would
        // hardly be tested.
        fence_timeout_ms: Some(5_000),
        ..ClusterSpec::default()
    };
    InitOptions { spec, ..InitOptions::default() }
}

fn invitation(world: &World, number: u64) -> Option<JoinOptions> {
    let token = join_token(world.newest()?.cluster()?, world.wanted_role(number));
    let managers = world.wanted_managers().into_iter();
    Some(JoinOptions {
        listen_addr: String::new(),
        advertise_addr: String::new(),
        data_path_addr: String::new(),
        remote_addrs: managers.map(|manager| addr(manager).to_string()).collect(),
        token: Redacted(token),
        availability: Availability::Active,
    })
}
