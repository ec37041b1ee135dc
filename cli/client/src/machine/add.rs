//! `shoal machine add`

use super::binary::Binaries;
use super::cluster::{Cluster, is_leader, is_reachable_manager, name};
use super::docker;
use super::health::absence;
use super::progress::{describe, failure, say, wait_for};
use super::remote::{INACTIVE, Machine, REMOVED_FILE};
use crate::args::GlobalFlags;
use crate::args::cluster::Role;
use crate::args::machine::{AddArgs, AddressFlags};
use crate::commands::departure::unless_too_old;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::volume_programs::Needs;
use crate::wait::{Changes, Look, wait_until, within};
use futures_util::{StreamExt as _, stream};
use shoal_model::cluster::node::FULL_MESH_LABEL;
use shoal_wire::docker::node::{Node, NodeRole};
use shoal_wire::docker::swarm::JoinRequest;
use shoal_wire::docker::value::Sensitive;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::cluster::{self as v1, CREATE_TOKEN, CreateTokenQuery};
use shoal_wire::v1::dns::RECORDS;
use shoal_wire::v1::mesh::{CHECK, MeshCheck, NodeCheck, PeerPath};
use std::time::Duration;
use tokio::time::Instant;

const MACHINES_AT_ONCE_MAX: usize = 4;
const JOIN_MAX: Duration = Duration::from_secs(120);
/// How long a failed join is retried, to outlast an election. A join through a blocked port takes
/// 20 s to fail, which is longer, so it is not retried.
const ELECTION_MAX: Duration = Duration::from_secs(15);
const JOIN_PAUSE: Duration = Duration::from_millis(500);
/// The longest wait for a new node to be ready. A new manager must copy the whole store in this
/// time.
const READY_MAX: Duration = Duration::from_secs(120);
/// The longest wait for the mesh to connect. WireGuard repeats a handshake every 5 s, and a node
/// turns to a relay after 12 s.
const MESH_MAX: Duration = Duration::from_secs(15);
/// The value that marks the temporary node labels which this command sets for its mesh check.
const LABEL_VALUE: &str = "machine-add";

pub(super) async fn add(flags: &GlobalFlags, args: &AddArgs) -> Result<()> {
    let binaries = Binaries::load(&args.binaries)?;
    let cluster = Cluster::open(flags).await?;
    let mut machines = Vec::<Machine>::new();
    let mut errors = Vec::new();
    // Log in to one machine at a time, because `ssh` may prompt the user.
    for destination in &args.destinations {
        match Machine::connect(destination, &destination.host).await {
            Ok(machine) if machines.iter().any(|machine| machine.destination() == destination) => {
                drop(machine)
            }
            Ok(machine) => machines.push(machine),
            Err(error) => errors.push(failure(&destination.host, &error)),
        }
    }
    let work = machines.iter().map(async |machine| {
        let added = add_one(&cluster, machine, args.role, &args.addresses, &binaries).await;
        added.map_err(|error| failure(&machine.name, &error))
    });
    let mut added = Vec::new();
    for outcome in stream::iter(work).buffered(MACHINES_AT_ONCE_MAX).collect::<Vec<_>>().await {
        match outcome {
            Ok(node) => added.push(node),
            Err(error) => errors.push(error),
        }
    }
    if !added.is_empty() {
        errors.extend(check_mesh(&cluster, &added).await.err().map(|it| failure("mesh", &it)));
    }
    for node in &added {
        let role = node.spec.role.unwrap_or_default();
        print(&format!("{} is a {role} of the cluster.\n", name(node)))?;
    }
    if !added.is_empty() {
        errors.extend(unless_too_old(advise_on_records(&cluster).await).err());
    }
    if !errors.is_empty() {
        let texts: Vec<_> = errors.iter().map(describe).collect();
        return Err(CliError::Several(texts.join("\nshoal: ")));
    }
    if cluster.nodes().await?.iter().filter(|node| node.manager_status.is_some()).count() == 2 {
        say("WARNING", "two managers stop working if either fails: add a third one");
    }
    Ok(())
}

/// Prints the DNS record changes that the leader recommends.
async fn advise_on_records(cluster: &Cluster) -> Result<()> {
    let records = cluster.retry(async || cluster.client.v1(&RECORDS, &[]).send().await).await?;
    records.warnings.iter().for_each(|text| say("WARNING", text));
    Ok(())
}

/// Installs Shoal and joins the machine, as far as that is needed, and returns its node once that
/// is ready.
pub(super) async fn add_one(
    cluster: &Cluster,
    machine: &Machine,
    role: Role,
    addresses: &AddressFlags,
    binaries: &Binaries,
) -> Result<Node> {
    let owes_leave = machine.owes_leave().await?;
    // A machine that is already a member keeps its binary. Replacing it is left to
    // `machine upgrade`, which has its own checks.
    if owes_leave || !(machine.facts.is_daemon_running && member(cluster, machine).await?.is_some())
    {
        machine.install(binaries).await?;
    }
    if owes_leave {
        machine.leave().await?;
        machine.run("end its removal", &format!("rm -f {REMOVED_FILE}")).await?;
    }
    // Install the programs that backups and standby copies need before the join, so that the node
    // reports them from the start.
    let needs = cluster.retry(async || Needs::of_cluster(&cluster.client).await).await?;
    for program in needs.programs(role == Role::Manager) {
        machine.provide(program).await;
    }
    if member(cluster, machine).await?.is_none() {
        machine.say("joining the cluster");
        join(cluster, machine, role, addresses).await?;
    }
    let left = || CliError::refused("it has left the cluster again");
    let node = member(cluster, machine).await?.ok_or_else(left)?;
    let is_manager = node.spec.role == Some(NodeRole::Manager);
    // Don't record the address of a machine that is added as a worker but claims a manager's id. It
    // would later be sent the unlock key, and could become the user's context.
    if role == Role::Manager || !is_manager {
        cluster.remember(&node.id, machine.destination()).await?;
    }
    if role == Role::Manager && !is_manager {
        let hint = format!("to make it a manager, run `shoal node promote {}`", node.id);
        return Err(CliError::Refused(format!("it is already a worker: {hint}")));
    }
    if role == Role::Manager {
        // The user's context may later be moved to this manager, so Docker's client must be able to
        // reach it too.
        docker::provide(machine).await;
    }
    wait_for("the node to be ready", READY_MAX, async || {
        let node = cluster.node(&node.id).await?;
        if is_manager && !is_reachable_manager(&node) {
            return Err(CliError::refused("the leader can't reach it: open its UDP port 2377"));
        }
        absence(&node).map_or(Ok(node), |problem| Err(CliError::Refused(problem)))
    })
    .await
}

/// Returns the machine's node in this cluster, or `None` if the machine is in no cluster. Fails if
/// it is in another cluster.
async fn member(cluster: &Cluster, machine: &Machine) -> Result<Option<Node>> {
    let info = machine.membership().await?;
    if info.local_node_state == INACTIVE {
        return Ok(None);
    }
    let node = cluster.nodes().await?.into_iter().find(|node| node.id == info.node_id);
    let role = if info.control_available { "manager" } else { "worker" };
    node.map(Some).ok_or_else(|| {
        CliError::Refused(format!(
            "it is already part of another cluster, as a {role}, or was removed from this one\nIf \
             you meant that cluster, choose its context: see `shoal context ls`.\nOnly if that \
             cluster no longer needs this machine, remove it with `shoal --host {} leave \
             --force`, which keeps its volumes.\n{}",
            machine.destination().url(),
            info.error
        ))
    })
}

/// Joins the machine to the cluster. A failed join is retried, because a manager that joins at the
/// same time can leave the cluster without a leader for a moment.
async fn join(
    cluster: &Cluster,
    machine: &Machine,
    role: Role,
    addresses: &AddressFlags,
) -> Result<()> {
    // All attempts share one join token. Otherwise a machine could collect tokens by pretending to
    // fail.
    let role = if role == Role::Manager { v1::Role::Manager } else { v1::Role::Worker };
    let query = CreateTokenQuery { role };
    let create = async || cluster.client.v1(&CREATE_TOKEN, &[]).query(&query).send().await;
    let token = cluster.retry(create).await?.token;
    let end = Instant::now() + ELECTION_MAX;
    wait_until(Changes::every(JOIN_PAUSE), async || {
        let leader = wait_for("a leader", ELECTION_MAX, async || {
            let leader = cluster.nodes().await?.into_iter().find(is_leader);
            leader
                .and_then(|leader| leader.manager_status)
                .ok_or_else(|| CliError::refused("there is none"))
        })
        .await?;
        match join_at(machine, &leader.addr, &token, addresses).await {
            Err(CliError::Daemon { code: ErrorCode::Unavailable, message, .. }) => {
                if Instant::now() >= end {
                    let (host, port) = leader.addr.rsplit_once(':').unwrap_or_default();
                    let hint =
                        format!("check that the machine can reach UDP port {port} of {host}");
                    return Err(CliError::Refused(format!("{message}\n{hint}")));
                }
                Ok(Look::Pending)
            }
            outcome => outcome.map(Look::Done),
        }
    })
    .await
}

async fn join_at(
    machine: &Machine,
    addr: &str,
    token: &str,
    addresses: &AddressFlags,
) -> Result<()> {
    let request = JoinRequest {
        remote_addrs: vec![addr.to_owned()],
        join_token: Sensitive(token.to_owned()),
        advertise_addr: addresses.advertise_addr.clone().unwrap_or_default(),
        data_path_addr: addresses.data_path_addr.clone().unwrap_or_default(),
        ..JoinRequest::default()
    };
    let joined = machine.client()?.post(&["swarm", "join"]).body(&request).send();
    within(JOIN_MAX, joined).await
}

/// Makes the new nodes do a WireGuard handshake with all other nodes. They would otherwise do that
/// only once they share a network.
pub(super) async fn check_mesh(cluster: &Cluster, added: &[Node]) -> Result<()> {
    say("mesh", "checking the paths between the nodes");
    for node in added {
        cluster.add_label(&node.id, FULL_MESH_LABEL, LABEL_VALUE).await?;
    }
    let checked = wait_for("all paths", MESH_MAX, async || {
        let check = cluster.client.v1(&CHECK, &[]).send().await?;
        match blocked_paths(&check, added).join("\n") {
            blocked if blocked.is_empty() => Ok(()),
            blocked => Err(CliError::Refused(format!(
                "some network paths are blocked. Open these ports, also in your provider's \
                 firewall, and run the same command again\n{blocked}"
            ))),
        }
    })
    .await;
    let removed = cluster.remove_label(FULL_MESH_LABEL, LABEL_VALUE).await;
    checked.and(removed)
}

fn blocked_paths(check: &MeshCheck, added: &[Node]) -> Vec<String> {
    let is_added = |node: &&NodeCheck| added.iter().any(|other| other.id == node.id);
    let mut blocked = Vec::new();
    for node in check.nodes.iter().filter(is_added) {
        if let Some(error) = &node.error {
            blocked.push(format!("UDP port 2378 of `{}` does not respond: {error}", node.name));
            continue;
        }
        for other in
            check.nodes.iter().filter(|other| other.id != node.id && other.state == "ready")
        {
            let peer = node.peers.iter().find(|peer| peer.id == other.id);
            if peer.is_none_or(|peer| peer.path == PeerPath::None || peer.suspect) {
                let port = other.wire_guard.as_ref().map_or(0, |device| device.port);
                let from = &node.name;
                let to = &other.name;
                blocked.push(format!("UDP port {port} is blocked between `{from}` and `{to}`"));
            }
        }
    }
    blocked
}
