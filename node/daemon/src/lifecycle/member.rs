//! Starts and stops the parts that every member runs: ports, overlay, agent and loops.

use super::context::Context;
use super::control_port::ControlHandler;
use super::error::LifecycleError;
use super::record::NodeRecord;
use super::state::{Member, Role, State};
use super::{address, certificate, role};
use crate::machine::{MeshPlace, PortError, PortOptions, Ports};
use crate::options::pairs;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_agent::{Agent, AgentNetwork, AgentOptions, SavedNetwork};
use shoal_model::NodeDescription;
use shoal_model::cluster::DEFAULT_DATA_PATH_PORT;
use shoal_model::volume::{BtrfsSupport, VolumeSupport};
use shoal_transport::renewal::RenewalHandle;
use shoal_transport::{Identity, IdentityHandle, NodeKey};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a planned restart of the daemon may take before its tasks are replaced.
const PLANNED_RESTART_HOLD: Duration = Duration::from_secs(60);

/// How long a machine shutdown waits for another manager to take over leadership.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

/// How often a node without btrfs support checks for it again.
const BTRFS_PROBE_PERIOD: Duration = Duration::from_secs(30);

/// How often a node looks for the programs that backups need.
const PROGRAMS_PROBE_PERIOD: Duration = Duration::from_secs(5);

/// Opens the node's ports, and changes its state to [`State::Starting`].
pub(super) fn open_ports(
    node: &Context,
    listen: SocketAddr,
    key: &NodeKey,
    identity: Option<Identity>,
) -> Result<Arc<dyn Ports>, PortError> {
    let ports = node.machine.open_ports(PortOptions {
        listen,
        bulk_port: node.options.bulk_port,
        key: key.clone(),
        identity: IdentityHandle::new(identity),
        control: Arc::new(ControlHandler {
            state: node.state.clone(),
            directions: node.directions.clone(),
            boot: node.options.boot,
            ordinary: Handle::current(),
        }),
        managers: node.state.known_managers(),
        trusted_managers: node.state.trusted_managers(),
    })?;
    node.state.set(State::Starting(ports.clone(), Role::Worker));
    Ok(ports)
}

/// Like [`open_ports`], for a node that is resuming its membership. If the node listened on one
/// specific address that the machine has since lost, it listens on the new address.
pub(super) fn reopen_ports(
    node: &Context,
    listen: SocketAddr,
    identity: &Identity,
) -> Result<Arc<dyn Ports>, PortError> {
    let open = |listen| open_ports(node, listen, identity.key(), Some(identity.clone()));
    let old = listen.ip();
    open(listen).or_else(|err| match address::local_address(listen) {
        Some(new) if !old.is_unspecified() && new != old && address::may_replace(old, new) => {
            open(SocketAddr::new(new, listen.port()))
        }
        _ => Err(err),
    })
}

/// Starts the parts that every member runs, and changes the state from [`State::Starting`] to
/// [`State::Active`].
pub(super) async fn start(
    node: &Arc<Context>,
    ports: Arc<dyn Ports>,
    identity: &Identity,
    record: NodeRecord,
) -> Result<(), LifecycleError> {
    let machine = &node.machine;
    let node_id = identity.node_id();
    let advertise = record.advertise;
    let bulk_port = ports.bulk_port().map(|port| *port.borrow());
    let mut description = describe(node, &record, identity).await;
    description.bulk_addr = Some(record.bulk_addr(bulk_port));
    let managers = node.state.known_managers();
    let mesh_port = record.data_path_port.unwrap_or(DEFAULT_DATA_PATH_PORT);
    // Containers are blocked from reaching the daemon ports on all nodes. This node may have bound
    // other ports because the usual ones were in use. The list therefore also includes the
    // configured ports, which the other nodes probably use.
    let usual = node.options.listen.port();
    let guarded = [record.listen.port(), usual, usual.saturating_add(1)];
    let place = MeshPlace {
        node_id,
        cluster_id: identity.cluster_id(),
        addr: SocketAddr::new(record.data_path_addr.unwrap_or(advertise.ip()), mesh_port),
        daemon_ports: bulk_port.into_iter().chain(guarded).collect(),
    };
    let overlay = machine.start_overlay(place, ports.calls(), managers).await;
    overlay.describe(&mut description).await;
    let directory = node.files.agent_directory();
    let saved = SavedNetwork::new(|name| machine.network_disk(&directory, name))
        .withheld(node.has_moved(&record));
    let agent = Agent::start(AgentOptions {
        connector: ports.calls(),
        seeds: record.managers.clone(),
        disk: machine.agent_disk(&directory),
        runtime: machine.runtime(),
        network: overlay.sink().map(|sink| AgentNetwork { sink, saved }),
        clock: machine.agent_clock(),
        seed: machine.seed(),
        description: description.clone(),
    });
    let member = Arc::new(Member {
        node_id,
        cluster_id: identity.cluster_id(),
        advertise,
        seeds: record.managers,
        ports,
        agent: agent.await.map_err(LifecycleError::Agent)?,
        overlay,
        cancel: CancellationToken::new(),
        loops: TaskTracker::new(),
    });
    node.state.set(State::Active(member.clone(), node.state.get().role().clone()));
    spawn_loops(node, &member, description);
    Ok(())
}

fn spawn_loops(node: &Arc<Context>, member: &Arc<Member>, description: NodeDescription) {
    let renewal = RenewalHandle::new();
    let overlay = member.overlay.clone();
    let agent = member.agent.clone();
    let loops: [BoxFuture<'static, ()>; 10] = [
        node.machine.keep_volumes(member.node_id, &*member.ports, &member.agent),
        Box::pin(follow_btrfs(node.clone(), member.clone())),
        Box::pin(follow_programs(node.clone(), member.clone())),
        Box::pin(follow_disk(node.clone(), member.clone())),
        Box::pin(follow_bulk_port(member.clone())),
        Box::pin(certificate::keep_renewed(node.clone(), member.clone(), renewal.clone())),
        Box::pin(certificate::follow_roots(member.clone(), renewal.clone())),
        Box::pin(certificate::follow_wanted_role(member.clone(), renewal)),
        Box::pin(role::follow_certificate(node.clone(), member.clone())),
        Box::pin(async move { overlay.follow(agent, description).await }),
    ];
    for work in loops {
        member.loops.spawn(member.cancel.clone().run_until_cancelled_owned(work).boxed());
    }
}

async fn follow_disk(node: Arc<Context>, member: Arc<Member>) {
    let mut shortage = node.machine.disk_shortage();
    shortage.mark_changed();
    while shortage.changed().await.is_ok() {
        member.agent.describe_disk(*shortage.borrow());
    }
}

/// Detects when the user has installed the btrfs support that standby copies need.
async fn follow_btrfs(node: Arc<Context>, member: Arc<Member>) {
    loop {
        let support = node.machine.btrfs_support();
        member.agent.describe_btrfs(support);
        if matches!(support, BtrfsSupport::Image | BtrfsSupport::Native) {
            return;
        }
        shoal_spawn::beat::pause(BTRFS_PROBE_PERIOD).await;
    }
}

/// Notices when the user has installed or removed a program for backups.
async fn follow_programs(node: Arc<Context>, member: Arc<Member>) {
    while let Some(programs) = node.machine.programs() {
        member.agent.describe_programs(Some(programs));
        shoal_spawn::beat::pause(PROGRAMS_PROBE_PERIOD).await;
    }
}

async fn follow_bulk_port(member: Arc<Member>) {
    let Some(mut port) = member.ports.bulk_port() else { return };
    while port.changed().await.is_ok() {
        member.agent.describe_bulk_port(*port.borrow());
    }
}

/// Returns the node's description, without the network fields.
async fn describe(node: &Context, record: &NodeRecord, identity: &Identity) -> NodeDescription {
    let platform = shoal_image::machine_platform();
    NodeDescription {
        hostname: node.options.hostname.clone(),
        os: platform.os,
        architecture: platform.architecture,
        resources: node.machine.resources().await,
        engine_version: env!("CARGO_PKG_VERSION").to_owned(),
        engine_labels: pairs(&node.options.engine_labels).collect(),
        feature_level_max: shoal_model::cluster::level::FEATURE_LEVEL,
        control_addr: Some(record.advertise),
        bulk_addr: None,
        data_path_addr: record.data_path_addr,
        wireguard: None,
        local_networks: Vec::new(),
        local_addresses: Vec::new(),
        is_ipv6_only: false,
        generic_resources: node.options.generic_resources.clone(),
        disk_shortage: *node.machine.disk_shortage().borrow(),
        disk_fillers: Vec::new(),
        taken_ports: Vec::new(),
        is_short_of_memory: false,
        is_shutting_down: false,
        trust: Some(identity.trust().clone()),
        corrections: Vec::new(),
        unfinished_moves: Vec::new(),
        boot: Some(node.options.boot),
        moved_at: record.moved_at,
        volumes: VolumeSupport {
            btrfs: node.machine.btrfs_support(),
            plugins: Vec::new(),
            programs: node.machine.programs(),
        },
    }
}

/// Asks the managers to keep this node's tasks while its daemon restarts.
pub(super) async fn announce_restart(node: &Context) {
    if let Some(member) = node.state.get().member()
        && !member.agent.announce_hold(PLANNED_RESTART_HOLD).await
    {
        tracing::info!(
            "the lease was not extended: tasks with `--on-partition stop` will stop when it \
             expires"
        );
    }
}

/// Transfers leadership to another manager if this manager is the leader. This manager remains a
/// voter until it stops.
pub(super) async fn hand_over_leadership(node: &Context) {
    let Some(manager) = node.state.manager() else { return };
    let handed = manager.consensus().transfer_leadership(None);
    // An error means that this manager does not lead, or has no successor.
    if let Ok(Ok(())) = tokio::time::timeout(HAND_OVER_MAX, handed).await {
        tracing::info!("transferred leadership to another manager");
    }
}

/// Stops a starting or active node, which is then [`State::Pending`]. Containers keep running.
pub(super) async fn stop(node: &Context) {
    let ports = match &*node.state.get() {
        State::Alone | State::Pending | State::Stranded(_) | State::Locked => return,
        State::Starting(ports, _) | State::KeptOut(ports, _) => ports.clone(),
        State::Active(member, _) => {
            member.cancel.cancel();
            member.loops.close();
            member.loops.wait().await;
            member.agent.shutdown().await;
            member.ports.clone()
        }
    };
    // The role loop has ended, so it can't start or stop the manager concurrently with this code.
    if let Some(manager) = node.state.manager() {
        // `State::Starting` keeps serving Raft, because a stopping leader must still receive
        // messages from its successor. Otherwise it would wait for a timeout while the lease of its
        // tasks expires.
        node.state.set(State::Starting(ports.clone(), Role::Manager(manager.clone())));
        manager.shutdown().await;
    }
    node.state.set(State::Pending);
    ports.close().await;
}
