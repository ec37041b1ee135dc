//! Finds an object by what a user has typed. As in Docker, a full id takes precedence, then a name,
//! then an id prefix. Only objects that the user can see are matched, so that hidden objects never
//! make a prefix ambiguous.

use super::handler::{Call, Handler};
use super::{network, node, service};
use shoal_model::cluster::audit::{Named, Noun};
use shoal_model::control::request::{
    FindNetwork, FindNode, FindSecret, FindService, FindTask, FindVolume,
};
use shoal_model::control::{NetworkView, NodeView, ServiceView, only_match};
use shoal_model::primitives::id::bits_with_prefix;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::SecretKind;
use shoal_model::{
    Network, NetworkId, Node, NodeId, Secret, SecretId, Service, ServiceId, Task, TaskId, Volume,
    VolumeId,
};
use shoal_rules::Failure;
use shoal_rules::data::volumes::failover::with_outcome;
use shoal_store::State;
use std::ops::RangeInclusive;
use std::sync::Arc;

const SUGGESTIONS_MAX: usize = 3;

impl Handler for FindService {
    async fn handle(self, call: Call<'_>) -> Result<ServiceView, Failure> {
        let state = call.state;
        let found = find_service(state, &self.0, |service| call.access.sees(service.stack()));
        let found = found.map_err(|failure| with_full_names(call, &self.0, failure))?;
        Ok(service::view(state, found, call.context.clock.now()))
    }
}

/// Adds to the error the visible services that are called `short` in their stack's file.
fn with_full_names(call: Call<'_>, short: &str, mut failure: Failure) -> Failure {
    if failure.error.code != ErrorCode::NotFound {
        return failure;
    }
    let is_meant = |service: &Service| {
        let rest = service.stack().and_then(|stack| service.spec.name.strip_prefix(stack));
        rest.and_then(|rest| rest.strip_prefix('_')) == Some(short)
            && !service.pending_delete
            && call.access.sees(service.stack())
    };
    let meant = call.state.services().filter(|service| is_meant(service));
    let mut names: Vec<_> = meant.map(|service| format!("`{}`", service.spec.name)).collect();
    // Short names go first, so that a stack's service comes before those of the stack's previews,
    // whose names are longer.
    names.sort_by(|one, other| (one.len(), one).cmp(&(other.len(), other)));
    names.truncate(SUGGESTIONS_MAX);
    if !names.is_empty() {
        failure.error.message += &format!("; did you mean {}?", names.join(" or "));
    }
    failure
}

impl Handler for FindNode {
    async fn handle(self, call: Call<'_>) -> Result<NodeView, Failure> {
        let found = find_node(call.state, &self.0)?;
        Ok(node::view(call.state, found, &call.context.consensus.members()))
    }
}

impl Handler for FindNetwork {
    async fn handle(self, call: Call<'_>) -> Result<NetworkView, Failure> {
        let found =
            find_network(call.state, &self.0, |network| call.sight().sees_network(network))?;
        Ok(network::view(call.state, found))
    }
}

impl Handler for FindTask {
    async fn handle(self, call: Call<'_>) -> Result<Task, Failure> {
        let found = find_task(call.state, &self.0, |task| call.access.sees(task.stack()));
        // For the error's suggestions, take the service name from the start of the task name.
        let service = self.0.rsplit_once('.').map_or(self.0.as_str(), |(service, _)| service);
        Ok(Task::clone(found.map_err(|failure| with_full_names(call, service, failure))?))
    }
}

impl Handler for FindVolume {
    async fn handle(self, call: Call<'_>) -> Result<Volume, Failure> {
        let found = find_volume(call.state, &self.0, |volume| call.access.sees(volume.stack()))?;
        Ok(with_outcome(call.state, found, call.context.clock.now()))
    }
}

impl Handler for FindSecret {
    async fn handle(self, call: Call<'_>) -> Result<SecretId, Failure> {
        let Self { kind, text } = self;
        Ok(find_secret(call.state, kind, &text, |secret| call.sight().sees_secret(secret))?.id)
    }
}

/// Returns the object that `text` refers to among all objects of its kind, including hidden ones.
/// The result is for the audit log, and must not reach the caller.
pub fn identify(state: &State, noun: Noun, text: &str) -> Option<Named> {
    let named = |name: &str, stack: Option<&str>| Named {
        name: name.to_owned(),
        stack: stack.map(str::to_owned),
    };
    let service =
        || find_service(state, text, |_| true).map(|found| named(&found.spec.name, found.stack()));
    let secret = |kind| {
        find_secret(state, kind, text, |_| true).map(|found| named(&found.spec.name, found.stack()))
    };
    let found = match noun {
        Noun::Service => service(),
        // A service name is also accepted in place of one of its tasks.
        Noun::Task => find_task(state, text, |_| true)
            .map(|found| named(&found.name(), found.stack()))
            .or_else(|_| service()),
        Noun::Node => find_node(state, text).map(|found| named(&found.display_name(), None)),
        Noun::Network => {
            find_network(state, text, |_| true).map(|found| named(&found.spec.name, found.stack()))
        }
        Noun::Volume => {
            // Match by name alone: a volume may be given as `NAME@NODE`, and several nodes may have
            // a volume with that name.
            let name = text.split('@').next()?;
            let first = state.volumes().find(|volume| volume.name == name);
            let found = first.map_or_else(|| find_volume(state, text, |_| true), Ok);
            found.map(|found| named(&found.name, found.stack()))
        }
        Noun::Secret => secret(SecretKind::Secret),
        Noun::Config => secret(SecretKind::Config),
        Noun::Stack | Noun::Container | Noun::Exec | Noun::Other => return None,
    };
    found.ok()
}

fn find_service<'a>(
    state: &'a State,
    text: &str,
    sees: impl Fn(&&Arc<Service>) -> bool,
) -> Result<&'a Arc<Service>, Failure> {
    find("service", text, state.service_by_name(text), sees, |bits| {
        let within = state.services_within(ids(bits, ServiceId::from_bits));
        within.filter(|service| !service.pending_delete)
    })
}

fn find_node<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Node>, Failure> {
    // Host names are not unique, so they have no index.
    let named = shoal_model::cluster::node::named(state.nodes().map(|node| &**node), text);
    let named = named.into_iter().filter_map(|node| state.node(node.id));
    find("node", text, named, |_| true, |bits| state.nodes_within(ids(bits, NodeId::from_bits)))
}

fn find_network<'a>(
    state: &'a State,
    text: &str,
    sees: impl Fn(&&Arc<Network>) -> bool,
) -> Result<&'a Arc<Network>, Failure> {
    find("network", text, state.network_by_name(text), sees, |bits| {
        state.networks_within(ids(bits, NetworkId::from_bits))
    })
}

fn find_task<'a>(
    state: &'a State,
    text: &str,
    sees: impl Fn(&&Arc<Task>) -> bool,
) -> Result<&'a Arc<Task>, Failure> {
    let service = text.rsplit_once('.').and_then(|(name, _)| state.service_by_name(name));
    let tasks = service.into_iter().flat_map(|service| state.tasks_by_service(service.id));
    let named = tasks.filter(|task| task.name() == text);
    find("task", text, named, sees, |bits| state.tasks_within(ids(bits, TaskId::from_bits)))
}

fn find_volume<'a>(
    state: &'a State,
    text: &str,
    sees: impl Fn(&&Arc<Volume>) -> bool,
) -> Result<&'a Arc<Volume>, Failure> {
    // Search all volumes, because a name is unique only on its node, and a volume outlives its
    // node's removal.
    let named = state.volumes().filter(|volume| volume.name == text);
    find("volume", text, named, sees, |bits| state.volumes_within(ids(bits, VolumeId::from_bits)))
}

fn find_secret<'a>(
    state: &'a State,
    kind: SecretKind,
    text: &str,
    sees: impl Fn(&&Secret) -> bool,
) -> Result<&'a Secret, Failure> {
    find(kind.as_str(), text, state.secret_by_name(kind, text), sees, |bits| {
        let within = state.secrets_within(ids(bits, SecretId::from_bits));
        within.map(|secret| &**secret).filter(|secret| secret.spec.kind == kind)
    })
}

/// Finds the object that `text` refers to. `named` are the objects whose name is `text`, and
/// `within` returns the objects whose ids are in a range.
fn find<I: Iterator>(
    kind: &str,
    text: &str,
    named: impl IntoIterator<Item = I::Item>,
    sees: impl Fn(&I::Item) -> bool,
    within: impl FnOnce(RangeInclusive<u128>) -> I,
) -> Result<I::Item, Failure> {
    let bits = bits_with_prefix(text);
    let is_whole_id = bits.as_ref().is_some_and(|bits| bits.start() == bits.end());
    let mut by_id = bits.map(within).into_iter().flatten().filter(&sees).peekable();
    let mut named = named.into_iter().filter(&sees).peekable();
    let found = if (is_whole_id && by_id.peek().is_some()) || named.peek().is_none() {
        only_match(kind, text, by_id)
    } else {
        only_match(kind, text, named)
    };
    found.map_err(|err| Failure::new(err.code, err.message))
}

fn ids<Id>(bits: RangeInclusive<u128>, id: fn(u128) -> Id) -> RangeInclusive<Id> {
    id(*bits.start())..=id(*bits.end())
}
