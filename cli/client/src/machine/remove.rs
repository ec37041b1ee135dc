//! `shoal machine rm`
//!
//! The node's record is removed last, because a rerun needs that record to find the machine.

use super::cluster::{Cluster, Found, is_reachable_manager, name};
use super::health::Baseline;
use super::progress::{describe, failure, say, wait_for};
use super::remote::{LEAVING_FILE, Machine, REMOVED_FILE, SHOAL};
use crate::args::GlobalFlags;
use crate::args::machine::RemoveArgs;
use crate::client::protocol;
use crate::commands::{context as contexts, filtered, print};
use crate::connection::context::{self, Context};
use crate::connection::roster::Roster;
use crate::error::{CliError, Result};
use shoal_model::NodeId;
use shoal_wire::docker::node::{Availability, Node, NodeRole, NodeState};
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::review::{CHECK_REMOVAL, MachineRemoval};
use std::time::Duration;

const DEMOTION_MAX: Duration = Duration::from_secs(60);
/// Maximum time for the leader to notice that a node has left without notifying it.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The default timeout of a drain, plus time to stop the tasks that remain after that timeout.
const DRAIN_MAX: Duration = Duration::from_secs(720);
const RECOVERY_MAX: Duration = Duration::from_secs(120);

pub(super) async fn remove(flags: &GlobalFlags, args: &RemoveArgs) -> Result<()> {
    let mut cluster = Cluster::open(flags).await?;
    let mut nodes = Vec::<Node>::new();
    for given in &args.nodes {
        let node = cluster.node(given).await?;
        if nodes.iter().all(|other| other.id != node.id) {
            nodes.push(node);
        }
    }
    let ends_cluster = nodes.len() > 1 && nodes.len() == cluster.nodes().await?.len();
    if ends_cluster && !args.force {
        return Err(CliError::refused(
            "these are all of the cluster's nodes: removing them deletes the cluster's services \
             and secrets. Use --force to remove them anyway",
        ));
    }
    if ends_cluster {
        // Sort so that the cluster stays reachable until its last machine is removed.
        nodes.sort_by_key(|node| (node.id == cluster.node_id, is_reachable_manager(node)));
    }
    for (done, node) in nodes.iter().enumerate() {
        if let Err(error) = remove_machine(&mut cluster, &node.id, args, ends_cluster).await {
            let rest: Vec<_> = nodes.iter().skip(done).map(name).collect();
            let error = failure(&name(node), &error);
            return Err(CliError::Refused(format!("{error}\nNot removed: {}", rest.join(" "))));
        }
        print(&format!("{} is removed.\n", name(node)))?;
    }
    Ok(())
}

pub(super) async fn remove_one(cluster: &mut Cluster, id: &str, args: &RemoveArgs) -> Result<()> {
    remove_machine(cluster, id, args, false).await
}

/// Removes the node `id` and uninstalls its machine. If `ends_cluster` is set, the other nodes are
/// removed next, so nothing is moved to them.
async fn remove_machine(
    cluster: &mut Cluster,
    id: &str,
    args: &RemoveArgs,
    ends_cluster: bool,
) -> Result<()> {
    let node = cluster.node(id).await?;
    let mut others = cluster.nodes().await?;
    others.retain(|other| other.id != id);
    if !args.force {
        check_removal(cluster, id, args.purge).await?;
    }
    let machine = machine_of(cluster, &node).await.map_err(|error| {
        CliError::Refused(format!(
            "{}\nif the machine is permanently lost or has left the cluster, use `shoal machine \
             replace`, or `shoal node demote` and `shoal node rm`",
            describe(&error)
        ))
    })?;
    let Some(machine) = machine else {
        say(&name(&node), "the machine is no longer a node, so only the node's record is removed");
        return remove_record(cluster, id).await;
    };
    // Record the ssh destination in the node's label. Once the node has left, a rerun can find its
    // machine only by that label.
    cluster.remember(id, machine.destination()).await?;
    let purge = if args.purge { " --purge --force" } else { "" };
    let uninstall = format!("if [ -e $shoal ]; then $shoal uninstall{purge}; fi");
    if others.is_empty() {
        // Leave and uninstall in a single command, which the machine finishes even if the
        // connection breaks. A rerun could not finish the job, because no cluster would be left to
        // query.
        machine.say("deleting the cluster, and uninstalling");
        machine
            .run("uninstall", &format!("{SHOAL} leave --force >/dev/null && {uninstall}"))
            .await?;
        return forget_context(cluster);
    }
    if cluster.node_id == id {
        move_context(cluster, &others).await?;
    }
    demote(cluster, &node).await?;
    if ends_cluster {
        // The `drain` availability lets a rerun recognise that this machine has left.
        cluster.change(id, |spec| spec.availability = Some(Availability::Drain)).await?;
    } else {
        if !machine.facts.is_daemon_running && node.status.state != NodeState::Down {
            machine.say("its daemon is not running; waiting until the node is marked as down");
        }
        drain(cluster, id).await?;
        cluster.leave_ingress(&node).await?;
    }
    // Validate the id, because it is inserted into a shell command.
    let node_id: NodeId = id.parse().map_err(protocol)?;
    let note = format!("echo {node_id} >{LEAVING_FILE} && sync {LEAVING_FILE}");
    machine.run("note the removal", &note).await?;
    if machine.facts.is_daemon_running {
        machine.leave().await?;
    } else {
        // Only a running daemon can leave the cluster, so a later `machine add` does that.
        let note = format!("mkdir -p /etc/shoal && echo {node_id} >{REMOVED_FILE}");
        machine.run("note the removal", &note).await?;
    }
    machine.say("uninstalling Shoal");
    machine.run("uninstall", &format!("{uninstall} && rm -f {LEAVING_FILE}")).await?;
    remove_record(cluster, id).await
}

/// Returns the node's machine. `None` if an earlier run has done everything except remove the
/// node's record.
async fn machine_of(cluster: &Cluster, node: &Node) -> Result<Option<Machine>> {
    let (refusal, is_daemon_running) = match cluster.look_for(node).await? {
        Found::Node(machine) => return Ok(Some(*machine)),
        Found::NoNode { refusal, is_daemon_running } => (refusal, is_daemon_running),
    };
    let is_drained = node.spec.availability == Some(Availability::Drain);
    if is_daemon_running || !is_drained || node.manager_status.is_some() {
        return Err(refusal);
    }
    let silent = wait_for("the node to be down", SILENCE_MAX, async || {
        match cluster.node(&node.id).await?.status.state {
            NodeState::Ready => Err(CliError::refused("it is ready")),
            _ => Ok(None),
        }
    });
    silent.await.map_err(|_| refusal)
}

pub(super) async fn remove_record(cluster: &Cluster, id: &str) -> Result<()> {
    let delete =
        async || cluster.client.delete(&["nodes", id]).query(&[("force", true)]).warnings().await;
    cluster.retry(delete).await?.iter().for_each(|text| say("WARNING", text));
    // The context may still point to the dead machine, even though this command connected through
    // another manager.
    lead_context_here(cluster, id).await
}

/// Asks the leader whether the machine can be removed. The leader refuses if that would lose data
/// or interrupt traffic.
async fn check_removal(cluster: &Cluster, id: &str, purge: bool) -> Result<()> {
    let removal = MachineRemoval { purge };
    let check = async || cluster.client.v1(&CHECK_REMOVAL, &[id]).body(&removal).send().await;
    let other_way = "look at `shoal volume ls --cluster`, and add --force";
    cluster.retry(check).await.map_err(|error| error.or_old_daemon(other_way))
}

/// Switches to another manager, both for this command and in the user's context.
async fn move_context(cluster: &mut Cluster, others: &[Node]) -> Result<()> {
    let manager = others.iter().find(|node| is_reachable_manager(node)).ok_or_else(|| {
        CliError::refused(
            "it is the only manager: first promote another node with `shoal node promote`",
        )
    })?;
    let destination = cluster.destination(manager)?;
    say(&name(manager), &format!("logging in at {destination}"));
    let next = Cluster::through(&cluster.client, &destination).await?;
    if next.node_id != manager.id {
        let text = format!("the machine at {destination} is not the node `{}`", name(manager));
        return Err(CliError::Refused(text));
    }
    if cluster.ssh.is_some() {
        lead_context_here(&next, &cluster.node_id).await?;
    }
    *cluster = next;
    Ok(())
}

/// If the context points to the node `leaving`, points it to the manager that `cluster` is
/// connected to. The context is left unchanged if another node has taken over its address.
pub(super) async fn lead_context_here(cluster: &Cluster, leaving: &str) -> Result<()> {
    let context = &cluster.client.context;
    let (Some(ssh), Ok(stored)) = (&cluster.ssh, Context::load(context)) else { return Ok(()) };
    let roster = Roster::load(context, &stored.endpoint().host);
    if roster.node_id != leaving || cluster.node_id == leaving {
        return Ok(());
    }
    let is_successor = |node: &Node| {
        node.id != leaving
            && cluster.destination(node).is_ok_and(|found| found.url() == roster.host)
    };
    if cluster.nodes().await?.iter().any(is_successor) {
        return Ok(());
    }
    let url = ssh.url();
    stored.with_host(&url).save_as(context)?;
    Roster::load(context, &roster.host).moved(&url, &cluster.node_id).save(context);
    say(&format!("context {context}"), &format!("now leads to {ssh}"));
    Ok(())
}

fn forget_context(cluster: &Cluster) -> Result<()> {
    let context = &cluster.client.context;
    if cluster.ssh.is_some() && context::exists(context) {
        contexts::forget(context)?;
        say(&format!("context {context}"), "removed");
    }
    Ok(())
}

/// Demotes the node if it is a manager. Call this before any other change, because the leader
/// refuses a demotion that would lose the quorum.
pub(super) async fn demote(cluster: &Cluster, node: &Node) -> Result<()> {
    if node.spec.role == Some(NodeRole::Manager) {
        say(&name(node), "demoting it from manager to worker");
        cluster.change(&node.id, |spec| spec.role = Some(NodeRole::Worker)).await?;
    }
    wait_for("the demotion", DEMOTION_MAX, async || {
        match cluster.node(&node.id).await?.manager_status {
            Some(_) => Err(CliError::refused("it is still a manager")),
            None => Ok(()),
        }
    })
    .await
}

async fn drain(cluster: &Cluster, id: &str) -> Result<()> {
    let node = cluster.node(id).await?;
    let set = || cluster.change(id, |spec| spec.availability = Some(Availability::Drain));
    if node.status.state == NodeState::Down {
        return set().await;
    }
    let baseline = Baseline::of(cluster).await?;
    say(&name(&node), "moving its tasks to other nodes");
    set().await?;
    let is_down = wait_for("its tasks to stop", DRAIN_MAX, async || {
        // Stop waiting if the node is down, because it will never report that its tasks have ended.
        if cluster.node(id).await?.status.state == NodeState::Down {
            return Ok(true);
        }
        let call = filtered(cluster.client.get(&["tasks"]), &[format!("node={id}")])?;
        let tasks: Vec<Task> = call.json().await?;
        let runs =
            |task: &&Task| matches!(task.status.state, TaskState::Starting | TaskState::Running);
        match tasks.iter().filter(runs).count() {
            0 => Ok(false),
            count => Err(CliError::Refused(format!("{count} are still running"))),
        }
    })
    .await?;
    if is_down {
        return Ok(());
    }
    baseline.wait(cluster, id, RECOVERY_MAX).await.map_err(|error| {
        let ways =
            "run `shoal node activate` to undo the drain, or repeat this command to remove the \
             node anyway";
        CliError::Refused(format!("{}\n{ways}", describe(&error)))
    })
}
