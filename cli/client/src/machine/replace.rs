//! `shoal machine replace`
//!
//! The old node's record is removed last, because a rerun needs that record to find the node's
//! labels and volumes.

use super::add::{add_one, check_mesh};
use super::binary::Binaries;
use super::cluster::{Cluster, name};
use super::health::await_services;
use super::progress::{describe, failure, say, wait_for};
use super::remote::Machine;
use super::remove::{demote, lead_context_here, remove_one, remove_record};
use crate::args::GlobalFlags;
use crate::args::cluster::Role;
use crate::args::machine::{RemoveArgs, ReplaceArgs};
use crate::commands::departure::is_too_old;
use crate::commands::print;
use crate::commands::volume::rescue;
use crate::destination::{Destination, SSH_LABEL};
use crate::error::{CliError, Result};
use crate::render;
use shoal_model::NodeStatus;
use shoal_wire::docker::node::{Node, NodeRole, NodeSpec, NodeState};
use shoal_wire::v1::ingress::{INGRESS, IngressNode, PublicAddresses, SET_ADDRESSES};
use shoal_wire::v1::replacement::{HeldVolume, REPLACEMENT, Replacement, Rescue};
use shoal_wire::v1::volume::LIST;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

/// The label that marks the old node. Its value is the new node's role, which a rerun could not
/// otherwise determine once the old node is demoted.
const REPLACING_LABEL: &str = "shoal.being-replaced";
/// Maximum time for the leader to determine whether a node is reachable.
const OUTCOME_MAX: Duration = Duration::from_secs(30);
/// The longest wait for the services to start again. A database may replay its log for minutes.
const START_MAX: Duration = Duration::from_secs(600);

pub(super) async fn replace(flags: &GlobalFlags, args: &ReplaceArgs) -> Result<()> {
    let mut cluster = Cluster::open(flags).await?;
    let old = find(&cluster, &args.node).await?;
    let destination = args.destination.as_ref().filter(|_| !args.plan);
    if let Some(destination) = destination
        && is_ready_at(&cluster, &old, destination).await
    {
        return print(&format!(
            "{} is ready at {destination}: nothing is left to do.\n",
            name(&old)
        ));
    }
    let old = await_outcome(&cluster, &old, args.node_is_off).await?;
    let plan = ask_plan(&cluster, &old).await?;
    print(&render::replacement::text(&plan, SystemTime::now().into()))?;
    let Some(destination) = destination else {
        plan.refusal.iter().for_each(|refusal| say("WARNING", refusal));
        return Ok(());
    };
    check_consent(&plan, args).map_err(|error| failure(&name(&old), &error))?;
    let binaries = Binaries::load(&args.binaries)?;
    let machine = log_in(&cluster, &old, destination).await;
    let machine = machine.map_err(|error| failure(&destination.host, &error))?;

    let is_elsewhere = !cluster.destination(&old).is_ok_and(|known| known.host == destination.host);
    let job = Job { args, old: &old, plan: &plan, machine: &machine };
    let (new, left) = job.run(&mut cluster, &binaries).await.map_err(|error| {
        if matches!(error, CliError::Exit(_)) {
            return error;
        }
        let error = failure(&name(&old), &error);
        CliError::Refused(format!("{error}\nRun the same command again to finish the replacement."))
    })?;
    let role = new.spec.role.unwrap_or_default();
    print(&format!("{} is replaced by {} at {destination}, a {role}.\n", name(&old), name(&new)))?;
    if plan.lost && is_elsewhere {
        say("WARNING", &if_it_returns(&name(&old)));
    }
    // Warn about the remaining pins, which are those that the new node does not satisfy.
    left.pins.iter().for_each(|pin| say("WARNING", &render::replacement::pin(pin)));
    await_services(&cluster, &returning(&plan, &left), START_MAX).await
}

/// Returns advice in case the dead machine comes back, since it was never told of its removal.
fn if_it_returns(name: &str) -> String {
    format!(
        "erase the old machine of `{name}`, or keep it off: if it starts, it may run its old tasks on their old data\n\
         If it does start, run `shoal leave --force` and `shoal uninstall` on it. That keeps its volumes."
    )
}

/// Finds the node to replace. If the new machine has already joined under the same host name,
/// prefers the node that is marked as being replaced, or else the one that is not ready.
async fn find(cluster: &Cluster, given: &str) -> Result<Node> {
    let mut named = cluster.nodes().await?;
    named.retain(|node| node.description.hostname == given);
    if named.iter().any(is_marked) {
        named.retain(is_marked);
    } else if named.len() > 1 {
        named.retain(|node| node.status.state != NodeState::Ready);
    }
    match named.pop() {
        Some(node) if named.is_empty() => Ok(node),
        _ => cluster.node(given).await,
    }
}

fn is_marked(node: &Node) -> bool {
    node.spec.labels.contains_key(REPLACING_LABEL)
}

/// Whether `node` is ready and runs on the machine at `destination`. That is the case after a
/// finished replacement that kept the node's name.
async fn is_ready_at(cluster: &Cluster, node: &Node, destination: &Destination) -> bool {
    node.status.state == NodeState::Ready
        && cluster.destination(node).is_ok_and(|known| known == *destination)
        && cluster.machine(node).await.is_ok()
}

/// Waits until the leader knows whether the node is reachable. That takes a moment after the node
/// has died, and after an election.
async fn await_outcome(cluster: &Cluster, node: &Node, is_off: bool) -> Result<Node> {
    wait_for(
        &format!("the leader to determine the state of `{}`", name(node)),
        OUTCOME_MAX,
        async || {
            let node = cluster.node(&node.id).await?;
            match node.status.state {
                NodeState::Unknown => Err(CliError::refused("it is neither ready nor down")),
                NodeState::Ready if is_off => Err(CliError::refused(
                    "the node responds, so it is not off: omit `--node-is-off`",
                )),
                _ => Ok(node),
            }
        },
    )
    .await
}

async fn ask_plan(cluster: &Cluster, node: &Node) -> Result<Replacement> {
    let ask = async || cluster.client.v1(&REPLACEMENT, &[&node.id]).send().await;
    let other_way = "use `shoal machine add`, the commands of `shoal volume`, and `shoal node rm`";
    cluster.retry(ask).await.map_err(|error| error.or_old_daemon(other_way))
}

/// Checks that the user has given the required flags. The error lists all missing flags at once.
fn check_consent(plan: &Replacement, args: &ReplaceArgs) -> Result<()> {
    let mut reasons = Vec::from_iter(plan.refusal.as_deref().filter(|_| !args.force));
    let is_taken_over =
        |held: &HeldVolume| matches!(held.rescue, Rescue::Failover | Rescue::Restore);
    if !args.node_is_off && plan.volumes.iter().any(is_taken_over) {
        reasons.push(
            "a machine that has only lost its network keeps writing to its volumes: make sure \
             that it is switched off or reinstalled, and add --node-is-off",
        );
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(CliError::Refused(format!("nothing was changed\n{}", reasons.join("\n"))))
}

async fn log_in(cluster: &Cluster, old: &Node, destination: &Destination) -> Result<Machine> {
    let machine = Machine::connect(destination, &destination.host).await.map_err(|error| {
        if !cluster.destination(old).is_ok_and(|known| known.host == destination.host) {
            return error;
        }
        CliError::Refused(format!(
            "{}\nA reinstalled machine has a new host key. If ssh reports a changed key, remove \
             the old key with `ssh-keygen -R HOST` (use the host that ssh names), and run this \
             command again",
            describe(&error)
        ))
    })?;
    if machine.node_id().await?.is_some_and(|id| id.to_string() == old.id) {
        return Err(CliError::Refused(format!(
            "this machine is still the node `{}`, with all its data: start its daemon, specify \
             another machine, or reinstall this machine",
            name(old)
        )));
    }
    Ok(machine)
}

/// A node replacement that the user has confirmed.
struct Job<'a> {
    args: &'a ReplaceArgs,
    /// The old node, as it was before this run.
    old: &'a Node,
    plan: &'a Replacement,
    machine: &'a Machine,
}

impl Job<'_> {
    /// Replaces the node. Returns the new node, and what remained on the old node at its removal.
    async fn run(&self, cluster: &mut Cluster, binaries: &Binaries) -> Result<(Node, Replacement)> {
        let Self { args, old, plan, machine } = *self;
        let role = self.role();
        let word = if role == Role::Manager { NodeRole::Manager } else { NodeRole::Worker };
        cluster.add_label(&old.id, REPLACING_LABEL, word.as_str()).await?;
        if plan.lost {
            // Volumes that fail over are rescued first, because they need no new machine, and their
            // services are waiting.
            self.rescue_volumes(cluster, None).await?;
            // Demote the dead node first. As a manager, it would make the quorum larger while the
            // new node joins.
            demote(cluster, old).await?;
        }
        let added = add_one(cluster, machine, role, &args.addresses, binaries).await;
        let new = added.map_err(|error| failure(&machine.name, &error))?;
        if new.id == old.id {
            return Err(CliError::refused("the new machine is the node that is being replaced"));
        }
        cluster.change(&new.id, |spec| inherit_labels(spec, &old.spec)).await?;
        check_mesh(cluster, std::slice::from_ref(&new)).await?;
        self.hand_over_clients(cluster, &new).await?;
        self.rescue_volumes(cluster, Some(&new)).await?;
        let left = ask_plan(cluster, old).await?;
        self.hand_over_context(cluster, &new).await?;
        self.remove_old(cluster, &left).await?;
        Ok((new, left))
    }

    fn role(&self) -> Role {
        let noted = self.old.spec.labels.get(REPLACING_LABEL).and_then(|word| word.parse().ok());
        let is_manager = noted.or(self.old.spec.role) == Some(NodeRole::Manager);
        self.args.role.unwrap_or(if is_manager { Role::Manager } else { Role::Worker })
    }

    /// Moves the volumes off the old node. Without a `new` node, handles only the volumes that can
    /// fail over.
    async fn rescue_volumes(&self, cluster: &Cluster, new: Option<&Node>) -> Result<()> {
        let is_due = |held: &HeldVolume| new.is_some() || held.rescue == Rescue::Failover;
        let mut errors = Vec::new();
        for planned in ask_plan(cluster, self.old).await?.volumes.into_iter().filter(is_due) {
            rescue::await_operation(&cluster.client, &planned.id).await?;
            // Request the plan again: an operation also moves a task's other volumes, so this
            // volume may have been moved already.
            let volumes = ask_plan(cluster, self.old).await?.volumes;
            let Some(held) = volumes.into_iter().filter(is_due).find(|held| held.id == planned.id)
            else {
                continue;
            };
            let target = match new {
                Some(new) => target(cluster, &held, new).await?,
                None => None,
            };
            let done =
                rescue::carry_out(&cluster.client, &held, target, self.args.node_is_off).await;
            match done {
                Err(error @ CliError::Exit(_)) => return Err(error),
                Err(error) => errors.push(describe(&error)),
                Ok(()) => {}
            }
        }
        // A failed failover is retried once the new node has joined.
        if errors.is_empty() || new.is_none() || (self.args.force && self.plan.lost) {
            errors.iter().for_each(|error| say("WARNING", error));
            return Ok(());
        }
        if self.plan.lost {
            errors.push(
                "use --force to continue without that data; the tasks that need it will wait"
                    .to_owned(),
            );
        }
        Err(CliError::Refused(errors.join("\n")))
    }

    /// Confirms each of the old node's public addresses for the new node, if the new machine has
    /// that address.
    async fn hand_over_clients(&self, cluster: &Cluster, new: &Node) -> Result<()> {
        let ask = async || cluster.client.v1(&INGRESS, &[]).send().await;
        let nodes = match cluster.retry(ask).await {
            // A cluster that still has a node of 0.1.0 has no confirmed addresses.
            Err(error) if is_too_old(&error) => return Ok(()),
            answer => answer?.nodes,
        };
        let listed = |id: &str| nodes.iter().find(|node| node.id == id);
        let Some(IngressNode { addresses, .. }) = listed(&self.old.id) else { return Ok(()) };
        if listed(&new.id).is_some_and(|node| !node.addresses.is_empty()) {
            return Ok(());
        }
        let script = "ip -oneline address show 2>/dev/null; true";
        let own = self.machine.run("list its addresses", script).await?;
        let is_kept = |address: &&String| {
            **address == self.machine.destination().host || own.contains(&format!(" {address}/"))
        };
        let kept = Vec::from_iter(addresses.iter().filter(is_kept).cloned());
        if self.plan.lost && !kept.is_empty() {
            say(&name(new), &format!("clients reach it at {}", kept.join(" and ")));
            set_addresses(cluster, &self.old.id, Vec::new()).await?;
            return set_addresses(cluster, &new.id, kept).await;
        }
        if !addresses.is_empty() {
            let hint = format!("run `shoal ingress address {} ADDRESS`", name(new));
            say(
                "WARNING",
                &format!("the new node is not added to any DNS record until you {hint}"),
            );
        } else if new.status.addr != self.old.status.addr {
            let text = "if a CDN, a NAT or a load balancer points to the old machine, point it to \
                 the new machine";
            say(&name(new), text);
        }
        Ok(())
    }

    /// Points a context from the old machine to the new one, because machine-scoped commands go to
    /// the context's machine. If the new machine is not a reachable manager, the removal step
    /// chooses another manager.
    async fn hand_over_context(&self, cluster: &Cluster, new: &Node) -> Result<()> {
        if cluster.ssh.is_none() || new.spec.role != Some(NodeRole::Manager) {
            return Ok(());
        }
        match Cluster::through(&cluster.client, self.machine.destination()).await {
            Ok(next) if next.node_id == new.id => lead_context_here(&next, &self.old.id).await,
            _ => Ok(()),
        }
    }

    /// Removes the old node. A reachable machine is emptied and uninstalled. For a dead machine,
    /// only the node's record is removed.
    async fn remove_old(&self, cluster: &mut Cluster, left: &Replacement) -> Result<()> {
        let id = &self.old.id;
        let removal = RemoveArgs { purge: false, force: self.args.force, nodes: vec![id.clone()] };
        if !(left.lost && self.plan.lost) {
            return remove_one(cluster, id, &removal).await;
        }
        // An earlier run may have ended between the node's leaving and the removal of Shoal from
        // its machine.
        let has_left = is_marked(self.old) && self.old.status.message == NodeStatus::LEFT;
        if has_left && remove_one(cluster, id, &removal).await.is_ok() {
            return Ok(());
        }
        remove_record(cluster, id).await
    }
}

/// Copies the old node's labels. The new node's existing labels take precedence, so it keeps its
/// own ssh address.
fn inherit_labels(new: &mut NodeSpec, old: &NodeSpec) {
    for (key, value) in &old.labels {
        if key != SSH_LABEL && key != REPLACING_LABEL {
            new.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Returns the new node as the volume's destination, unless it can't host the volume. In that case
/// the leader chooses another node.
async fn target(cluster: &Cluster, volume: &HeldVolume, new: &Node) -> Result<Option<String>> {
    let all = cluster.retry(async || cluster.client.v1(&LIST, &[]).send().await).await?;
    let has_namesake = all.iter().any(|other| other.node_id == new.id && other.name == volume.name);
    let lacks_restic = new.missing_programs.iter().any(|program| program == "restic");
    let is_unfit = has_namesake || (volume.rescue == Rescue::Restore && lacks_restic);
    Ok((!is_unfit).then(|| new.id.clone()))
}

async fn set_addresses(cluster: &Cluster, id: &str, addresses: Vec<String>) -> Result<()> {
    let body = PublicAddresses { addresses };
    cluster.retry(async || cluster.client.v1(&SET_ADDRESSES, &[id]).body(&body).send().await).await
}

/// Returns the services that are expected to start again: their data was moved, and nothing else is
/// known to block them.
fn returning<'a>(plan: &'a Replacement, left: &'a Replacement) -> BTreeSet<&'a str> {
    let mut held_up = services(&left.volumes);
    held_up.extend(left.pins.iter().map(|pin| pin.service.as_str()));
    &services(&plan.volumes) - &held_up
}

fn services(volumes: &[HeldVolume]) -> BTreeSet<&str> {
    let slots =
        volumes.iter().filter(|held| held.rescue != Rescue::PerNode).flat_map(|held| &held.used_by);
    slots.filter_map(|slot| slot.rsplit_once('.')).map(|(service, _)| service).collect()
}
