//! The cluster that the user's context names, and how to reach the machine of each node.

use super::progress::{LOOK_MAX, failure, say};
use super::remote::{LOCKED, Machine};
use crate::args::GlobalFlags;
use crate::client::Client;
use crate::commands::departure::{self, unless_too_old};
use crate::commands::node::change;
use crate::connection::dial::{Dialer, Endpoint};
use crate::destination::{Destination, SSH_LABEL};
use crate::error::{CliError, Result};
use crate::membership::membership;
use crate::wait::{self, within};
use shoal_model::NodeId;
use shoal_model::primitives::error::printable;
use shoal_wire::docker::node::{Node, NodeSpec, Reachability};
use shoal_wire::docker::swarm::UnlockKey;
use shoal_wire::v1::ingress::{INGRESS, IngressStanding};
use std::sync::Arc;

const NAME_CHARS_MAX: usize = 64;

pub(super) struct Cluster {
    pub(super) client: Client,
    /// The id of the node that `client` is connected to.
    pub(super) node_id: String,
    /// The machine of that node, if the context goes through ssh.
    pub(super) ssh: Option<Destination>,
}

/// The result of logging in to the machine at a node's address.
pub(super) enum Found {
    Node(Box<Machine>),
    /// A machine that has no node identity. Commands must not change anything on it.
    NoNode {
        refusal: CliError,
        is_daemon_running: bool,
    },
}

impl Cluster {
    /// Connects to the first manager that responds. The command never fails over to another,
    /// because it must know when it is restarting the manager that it is connected to.
    pub(super) async fn open(flags: &GlobalFlags) -> Result<Self> {
        let client = Client::new(flags)?.of_cluster().of_one_manager().await?;
        let destination =
            client.dialer.host.strip_prefix("ssh://").and_then(|rest| rest.parse().ok());
        match destination {
            Some(destination) => Self::over_ssh(client, &destination).await,
            None => Self::at(client, None).await,
        }
    }

    /// Talks to the manager at `destination`, with the other settings of `client`.
    pub(super) async fn through(client: &Client, destination: &Destination) -> Result<Self> {
        let mut client = client.clone();
        client.dialer = Arc::new(Dialer::new(&Endpoint::plain(destination.url()))?);
        Self::over_ssh(client, destination).await
    }

    async fn over_ssh(client: Client, destination: &Destination) -> Result<Self> {
        let opened = Self::at(client, Some(destination.clone())).await;
        opened.map_err(|error| failure(&destination.host, &error))
    }

    pub(super) async fn at(client: Client, ssh: Option<Destination>) -> Result<Self> {
        let info = membership(&client).await?;
        if info.local_node_state == LOCKED {
            let text =
                "the manager is locked: run `shoal swarm unlock`, and then run this command again";
            return Err(CliError::refused(text));
        }
        if !info.control_available {
            return Err(CliError::Refused(format!(
                "the daemon at {} is not a manager: choose one with `shoal context use`, or create a \
                 cluster with `shoal machine init`",
                client.dialer.host
            )));
        }
        Ok(Self { client, node_id: info.node_id, ssh })
    }

    /// [Retries](wait::retry) a request. Each attempt has a deadline, because an ssh connection may
    /// hang for ever.
    pub(super) async fn retry<T>(&self, mut request: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        wait::retry(&self.client, async || within(LOOK_MAX, request()).await).await
    }

    /// Lists the nodes. Each call also updates the context's list of managers.
    pub(super) async fn nodes(&self) -> Result<Vec<Node>> {
        let nodes: Vec<Node> =
            self.retry(async || self.client.get(&["nodes"]).json().await).await?;
        if let Some(managers) = &self.client.managers {
            managers.note_nodes(&nodes);
        }
        Ok(nodes)
    }

    /// Looks up a node by name or id.
    pub(super) async fn node(&self, name: &str) -> Result<Node> {
        self.retry(async || self.client.get(&["nodes", name]).json().await).await
    }

    pub(super) async fn change(&self, id: &str, edit: impl Fn(&mut NodeSpec)) -> Result<()> {
        let differs = |spec: &mut NodeSpec| {
            let before = spec.clone();
            edit(spec);
            Ok(*spec != before)
        };
        self.retry(async || change(&self.client, id, &differs).await).await.map(drop)
    }

    /// Takes the node out of service, and waits until its proxy may stop. The node returns to
    /// service automatically when its daemon has restarted, and also if nothing happens for some
    /// minutes.
    pub(super) async fn leave_ingress(&self, node: &Node) -> Result<()> {
        let tell = |text: &str| say(&name(node), text);
        unless_too_old(departure::leave(&self.client, &node.id, None, tell).await.map(drop))
    }

    /// Waits until the node is in service again, so that the next one can leave.
    pub(super) async fn await_return(&self, node: &Node) -> Result<()> {
        let tell = |text: &str| say(&name(node), text);
        unless_too_old(departure::follow_return(&self.client, &node.id, tell).await)
    }

    /// Whether the node's proxy is known not to serve. Nobody waits for such a node to return.
    pub(super) async fn has_failed_proxy(&self, node: &Node) -> bool {
        let ingress = within(LOOK_MAX, self.client.v1(&INGRESS, &[]).send()).await;
        let nodes = ingress.map(|ingress| ingress.nodes).unwrap_or_default();
        nodes.iter().any(|found| found.id == node.id && found.standing == IngressStanding::Failed)
    }

    /// Sets a label, unless the node has it already.
    pub(super) async fn add_label(&self, id: &str, key: &str, value: &str) -> Result<()> {
        let add = |spec: &mut NodeSpec| {
            spec.labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        };
        self.change(id, add).await
    }

    /// Removes a label from every node where it has this value. A label with another value was set
    /// by the user, and is kept.
    pub(super) async fn remove_label(&self, key: &str, value: &str) -> Result<()> {
        for node in self.nodes().await? {
            if node.spec.labels.get(key).is_some_and(|found| found == value) {
                self.change(&node.id, |spec| drop(spec.labels.remove(key))).await?;
            }
        }
        Ok(())
    }

    /// Records a node's ssh destination in its label. The machine reports the id itself and could
    /// lie, so an existing label is never replaced.
    pub(super) async fn remember(&self, id: &str, destination: &Destination) -> Result<()> {
        self.add_label(id, SSH_LABEL, &destination.to_string()).await
    }

    /// Returns a node's ssh destination. For a node that was joined manually, this is the node's
    /// address with the context's ssh user.
    pub(super) fn destination(&self, node: &Node) -> Result<Destination> {
        let user = self.ssh.as_ref().and_then(|ssh| ssh.user.as_deref());
        Destination::of_node(node, user).map_err(|err| {
            CliError::Refused(format!("its ssh address is invalid: {err}\n{}", how_to_label(node)))
        })
    }

    /// Logs in to a node's machine, and verifies that it really is that node. The check is needed
    /// because anyone who can change the node's label controls the address, and the user's key may
    /// also work on machines outside this cluster.
    pub(super) async fn machine(&self, node: &Node) -> Result<Machine> {
        match self.look_for(node).await? {
            Found::Node(machine) => Ok(*machine),
            Found::NoNode { refusal, .. } => Err(refusal),
        }
    }

    /// Like [`Self::machine`], but a machine that is no node at all is not an error.
    pub(super) async fn look_for(&self, node: &Node) -> Result<Found> {
        let destination = self.destination(node)?;
        say(&name(node), &format!("logging in at {destination}"));
        let machine = Machine::connect(&destination, &name(node)).await?;
        let refusal = |what: &str| {
            let hint = how_to_label(node);
            CliError::Refused(format!(
                "the machine at {destination} is not this node: it is {what}; nothing was changed \
                 on that machine\n{hint}"
            ))
        };
        match machine.node_id().await? {
            Some(id) if node.id.parse::<NodeId>().is_ok_and(|wanted| wanted == id) => {
                Ok(Found::Node(Box::new(machine)))
            }
            Some(other) => Err(refusal(&format!("node `{other}`"))),
            None => Ok(Found::NoNode {
                refusal: refusal("in no cluster"),
                is_daemon_running: machine.facts.is_daemon_running,
            }),
        }
    }

    /// Returns the unlock key, which a manager needs after a restart if the cluster has autolock.
    /// It is never sent to workers.
    pub(super) async fn unlock_key(&self, node: &Node) -> Result<Option<UnlockKey>> {
        if node.manager_status.is_none() {
            return Ok(None);
        }
        let ask = async || self.client.get(&["swarm", "unlockkey"]).json::<UnlockKey>().await;
        Ok(Some(self.retry(ask).await?).filter(|key| !key.unlock_key.0.is_empty()))
    }
}

/// Returns a node's name for use in messages. The name is untrusted, because the node chooses it.
pub(super) fn name(node: &Node) -> String {
    let hostname = &node.description.hostname;
    printable(if hostname.is_empty() { &node.id } else { hostname }, NAME_CHARS_MAX)
}

pub(super) fn is_reachable_manager(node: &Node) -> bool {
    node.manager_status
        .as_ref()
        .is_some_and(|status| status.reachability == Reachability::Reachable)
}

pub(super) fn is_leader(node: &Node) -> bool {
    node.manager_status.as_ref().is_some_and(|status| status.leader)
}

fn how_to_label(node: &Node) -> String {
    format!(
        "set the address with `shoal node update --label-add {SSH_LABEL}=USER@HOST {}`",
        node.id
    )
}
