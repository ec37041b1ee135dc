//! Makes a member the only manager of its cluster, using either its own Raft log or a backup. Its
//! agent and its tasks keep running.

use super::address;
use super::context::Context;
use super::error::LifecycleError;
use super::record::NodeRecord;
use super::role;
use super::state::{Member, Role, State};
use shoal_api::InitOptions;
use shoal_manager::manager::{ManagerError, Recovery};
use shoal_manager::{ManagerHandle, Start};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{Availability, ClusterSpec, NodeId, NodeRole};
use shoal_store::consensus::Leadership;
use shoal_transport::{Identity, NodeKey};
use shoal_wire::v1::cluster::StateSummary;
use std::net::SocketAddr;
use tokio::sync::MutexGuard;

pub(super) async fn force_new_cluster(
    node: &Context,
    options: &InitOptions,
) -> Result<NodeId, RpcError> {
    let member = node.state.get().require_member()?;
    check_options(node, &member, options)?;
    let _turn = role_turn(node).await;
    let manager = survivor(node).await?;
    // If anything fails, the role loop starts the manager again.
    role::stop_manager(node, Role::FailedManager("it is becoming the only manager".to_owned()))
        .await;
    let state = manager.newest_state().map_err(LifecycleError::Recovery)?;
    Ok(take_over(node, &member, state).await?)
}

/// Summarizes the state that [`force_new_cluster`] would keep.
pub(super) async fn preview(node: &Context) -> Result<StateSummary, RpcError> {
    let state = survivor(node).await?.newest_state().map_err(LifecycleError::Recovery)?;
    Ok(summary(node, &state))
}

/// Restores a backup on a manager whose log is lost. It remains the same node, so it keeps its
/// volumes.
pub(super) async fn restore_in_place(
    node: &Context,
    state: shoal_store::State,
    options: &InitOptions,
) -> Result<NodeId, RpcError> {
    let member = node.state.get().require_member()?;
    check_options(node, &member, options)?;
    let _turn = role_turn(node).await;
    if !matches!(*node.state.get(), State::Active(_, Role::FailedManager(_))) {
        return Err(refused(
            "a backup can only be restored on a node outside a cluster, or on a manager that can't \
             start: leave the cluster first with `shoal leave --force`",
        ));
    }
    if state.node(member.node_id).is_none() {
        return Err(refused(
            "this node is not in the backup: leave its cluster first with `shoal leave --force`",
        ));
    }
    let root = state.cluster().map(|cluster| &cluster.root_ca.certificate_der);
    let trusts = |own: Identity| {
        root == Some(&own.trust().root_der) || root == own.trust().other_root_der.as_ref()
    };
    if !member.ports.identity().current().is_none_or(trusts) {
        return Err(refused(
            "the root certificate was rotated after this backup, so no node would accept this \
             manager: use a newer backup, or leave with `shoal leave --force` and rejoin all nodes",
        ));
    }
    if has_session(&member) {
        return Err(refused(
            "other managers of this cluster still have a leader: run `shoal node demote` and \
             `shoal node promote` for this node on one of them",
        ));
    }
    Ok(take_over(node, &member, state).await?)
}

/// Returns this node's manager. Fails if the other managers could continue without it, because
/// recovery would then cause a split brain.
async fn survivor(node: &Context) -> Result<ManagerHandle, RpcError> {
    let (manager, node_id) = node.state.get().require_manager()?;
    // A stopped manager can't query the other managers, but its node may still have a session with
    // their leader.
    let has_stopped =
        matches!(*manager.consensus().leadership().borrow(), Leadership::Stopped { .. });
    let is_led = has_session(&*node.state.get().require_member()?);
    let has_quorum = (has_stopped && is_led) || manager.confirmed_cluster().await.is_ok();
    let members = manager.consensus().members();
    let alone = matches!(members.as_slice(), [only] if only.node_id == node_id);
    if has_quorum && !alone {
        return Err(refused(
            "the managers have a quorum, so forcing a new cluster would result in two clusters: \
             use `shoal node demote` to reduce the number of managers",
        ));
    }
    Ok(manager)
}

fn has_session(member: &Member) -> bool {
    *member.agent.session_state().borrow() != shoal_agent::agent::SessionState::Searching
}

async fn role_turn(node: &Context) -> MutexGuard<'_, ()> {
    // The lock is fair, so queue for it first, and only then ask the role loop to release it. This
    // caller then acquires it before the role loop can take it again.
    let ask = async { node.role_turn_wanted.notify_one() };
    futures_util::future::join(node.role_turn.lock(), ask).await.0
}

fn check_options(node: &Context, member: &Member, options: &InitOptions) -> Result<(), RpcError> {
    let invalid = |text: String| Err(RpcError::new(ErrorCode::InvalidArgument, text));
    if options.spec != ClusterSpec::default() || options.signing_ca.is_some() {
        let text = "`Spec`: settings can't be changed while recovering a cluster; change them \
             afterwards with \"docker swarm update\"";
        return invalid(text.to_owned());
    }
    if let Some(wanted) =
        address::data_path(&options.data_path_addr).map_err(LifecycleError::Address)?
    {
        let record = NodeRecord::load(&node.options.data_root).map_err(LifecycleError::Record)?;
        if wanted
            != record.and_then(|record| record.data_path_addr).unwrap_or(member.advertise.ip())
        {
            return invalid(format!(
                "`DataPathAddr`: the address can't be changed to {wanted} while recovering a \
                 cluster; omit it"
            ));
        }
    }
    if options.advertise_addr.is_empty() {
        return Ok(());
    }
    let (_, wanted) =
        address::choose(&node.options, &options.listen_addr, &options.advertise_addr, &[])
            .map_err(LifecycleError::Address)?;
    if wanted != member.advertise {
        return invalid(format!(
            "`AdvertiseAddr`: {wanted}: this manager advertises {}; omit the address, or change \
             it first with `shoal join --token none {wanted}`",
            member.advertise
        ));
    }
    Ok(())
}

async fn take_over(
    node: &Context,
    member: &Member,
    state: shoal_store::State,
) -> Result<NodeId, LifecycleError> {
    let key = node.files.identity.load_or_make_key()?;
    let (plan, identity) = plan(node, state, &key, member.advertise, Availability::Active).await?;
    write(node, &plan)?;
    node.files.identity.store(&identity)?;
    member.ports.identity().swap(Some(identity));
    member.agent.trust_managers(plan.certificate.managers);
    let start = Start::Join(Vec::new());
    role::start_manager(node, &*member.ports, member.node_id, member.advertise, start).await?;
    tracing::warn!("this node is the only manager of its cluster now");
    Ok(member.node_id)
}

pub(super) async fn plan(
    node: &Context,
    state: shoal_store::State,
    key: &NodeKey,
    advertise: SocketAddr,
    availability: Availability,
) -> Result<(Recovery, Identity), LifecycleError> {
    let (clock, ids) = (node.machine.wall_clock(), node.machine.ids());
    let present = node.state.get().member().and_then(|member| member.ports.identity().current());
    let plan = Recovery::plan(
        state,
        (&key.signing_request()?, advertise),
        availability,
        node.files.keys.unlock_key(),
        present.as_ref(),
        &*clock,
        &*ids,
    )
    .await?;
    let identity = Identity::from_response(key.clone(), &plan.certificate)?;
    Ok((plan, identity))
}

pub(super) fn write(node: &Context, plan: &Recovery) -> Result<(), LifecycleError> {
    let key = node.files.keys.raft_for_new_log().map_err(ManagerError::Key)?;
    Ok(plan.write(&node.machine.raft_disk(), &node.files.raft_directory(), &key)?)
}

pub(super) fn summary(node: &Context, state: &shoal_store::State) -> StateSummary {
    let own = node.state.get().member().map(|member| member.node_id);
    let managers =
        state.nodes().filter(|it| it.manager.is_some() || it.spec.role == NodeRole::Manager);
    let metas = state.services().map(|it| it.meta).chain(state.nodes().map(|it| it.meta));
    let metas =
        metas.chain(state.tasks().map(|it| it.meta)).chain(state.secrets().map(|it| it.meta));
    let metas = metas
        .chain(state.networks().map(|it| it.meta))
        .chain(state.cluster().map(|cluster| cluster.meta));
    let mut services: Vec<_> =
        state.services().filter(|it| !it.pending_delete).map(|it| it.spec.name.clone()).collect();
    services.sort();
    let previews = state.stacks().filter(|stack| stack.expiry.is_some());
    let mut previews: Vec<_> = previews.map(|stack| stack.name.clone()).collect();
    previews.sort();
    StateSummary {
        cluster_id: state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(),
        changed_at: metas.map(|meta| meta.updated_at).max().unwrap_or_default().rfc3339(),
        services,
        previews,
        nodes: state.nodes().count(),
        networks: state.networks().count(),
        secrets: state.secrets().count(),
        demoted: managers.filter(|it| Some(it.id) != own).map(|it| it.display_name()).collect(),
    }
}

fn refused(text: &str) -> RpcError {
    RpcError::new(ErrorCode::FailedPrecondition, text)
}
