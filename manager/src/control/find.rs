//! Finds an object by what a user has typed. As in Docker, a whole id counts first, then a name, then the beginning of
//! an id. Only the objects that the user sees can match, so that the others make no prefix ambiguous.

use super::handler::{Call, Handler};
use super::{network, node, service};
use crate::rules::Failure;
use crate::rules::volumes::failover::with_verdict;
use shoal_model::control::request::{
    FindNetwork, FindNode, FindSecret, FindService, FindTask, FindVolume,
};
use shoal_model::control::{NetworkView, NodeView, ServiceView, only_match};
use shoal_model::id::bits_with_prefix;
use shoal_model::rpc::ErrorCode;
use shoal_model::{
    Network, NetworkId, NodeId, Secret, SecretId, Service, ServiceId, Task, TaskId, Volume,
    VolumeId,
};
use std::ops::RangeInclusive;
use std::sync::Arc;

const SUGGESTIONS_MAX: usize = 3;

impl Handler for FindService {
    async fn handle(self, call: Call<'_>) -> Result<ServiceView, Failure> {
        let state = call.state;
        let sees = |service: &&Arc<Service>| call.access.sees(service.stack());
        let found = find("service", &self.0, state.service_by_name(&self.0), sees, |bits| {
            state
                .services_within(ids(bits, ServiceId::from_bits))
                .filter(|service| !service.pending_delete)
        });
        let found = found.map_err(|failure| with_full_names(call, &self.0, failure))?;
        Ok(service::view(state, found, call.context.clock.now()))
    }
}

/// Adds the services that the caller sees and that have the name `short` in the files of their stacks.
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
    // A stack's name is shorter than those of its previews.
    names.sort_by(|one, other| (one.len(), one).cmp(&(other.len(), other)));
    names.truncate(SUGGESTIONS_MAX);
    if !names.is_empty() {
        failure.error.message += &format!("; did you mean {}?", names.join(" or "));
    }
    failure
}

impl Handler for FindNode {
    async fn handle(self, call: Call<'_>) -> Result<NodeView, Failure> {
        let state = call.state;
        // Host names are not unique, so they have no index.
        let named = state.nodes().filter(|node| node.display_name() == self.0);
        let found = find(
            "node",
            &self.0,
            named,
            |_| true,
            |bits| state.nodes_within(ids(bits, NodeId::from_bits)),
        )?;
        Ok(node::view(state, found, &call.context.consensus.members()))
    }
}

impl Handler for FindNetwork {
    async fn handle(self, call: Call<'_>) -> Result<NetworkView, Failure> {
        let state = call.state;
        let sees = |network: &&Arc<Network>| call.sight().sees_network(network);
        let found = find("network", &self.0, state.network_by_name(&self.0), sees, |bits| {
            state.networks_within(ids(bits, NetworkId::from_bits))
        })?;
        Ok(network::view(state, found))
    }
}

impl Handler for FindTask {
    async fn handle(self, call: Call<'_>) -> Result<Task, Failure> {
        let state = call.state;
        let service = self.0.rsplit_once('.').and_then(|(name, _)| state.service_by_name(name));
        let tasks = service.into_iter().flat_map(|service| state.tasks_by_service(service.id));
        let named = tasks.filter(|task| task.name() == self.0);
        let sees = |task: &&Arc<Task>| call.access.sees(task.stack());
        let found = find("task", &self.0, named, sees, |bits| {
            state.tasks_within(ids(bits, TaskId::from_bits))
        })?;
        Ok(Task::clone(found))
    }
}

impl Handler for FindVolume {
    async fn handle(self, call: Call<'_>) -> Result<Volume, Failure> {
        let state = call.state;
        // A name is unique only on its node, and a volume outlives its node's removal.
        let named = state.volumes().filter(|volume| volume.name == self.0);
        let sees = |volume: &&Arc<Volume>| call.access.sees(volume.stack());
        let found = find("volume", &self.0, named, sees, |bits| {
            state.volumes_within(ids(bits, VolumeId::from_bits))
        })?;
        Ok(with_verdict(state, found, call.context.clock.now()))
    }
}

impl Handler for FindSecret {
    async fn handle(self, call: Call<'_>) -> Result<SecretId, Failure> {
        let Self { kind, text } = self;
        let state = call.state;
        let sees = |secret: &&Secret| call.sight().sees_secret(secret);
        let found = find(kind.as_str(), &text, state.secret_by_name(kind, &text), sees, |bits| {
            let within = state.secrets_within(ids(bits, SecretId::from_bits));
            within.map(|secret| &**secret).filter(|it| it.spec.kind == kind)
        })?;
        Ok(found.id)
    }
}

/// `named` are the objects whose name is `text`, and `within` gives those whose ids are in a range.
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
