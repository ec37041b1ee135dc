//! The ingress nodes that are in service, their public addresses, and their departures.

use crate::caller::Permission::{Read, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::control::request::{ChangeEntrance, FindNode, GetEntrance, LeaveEntrance};
use shoal_model::ingress::certificate::ApiAccess;
use shoal_model::ingress::floating_ip::{FloatingView, Mover, MoverKind};
use shoal_model::ingress::{
    Fault, HOLD_DEFAULT, IngressNodeState, IngressNodeView, IngressNodesChange, LeaveProgress,
};
use shoal_model::primitives::quote::with_quote;
use shoal_model::{NodeId, Timestamp};
use shoal_wire::v1::ingress as wire;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::INGRESS, Read.admin(), show),
        v1(&wire::UPDATE, Write.admin(), update),
        v1(&wire::SET_ADDRESSES, Write.admin(), set_addresses),
        v1(&wire::LEAVE, Write.admin(), leave),
        v1(&wire::RETURN, Write.admin(), come_back),
        v1(&wire::PUT_FLOATING, Write.admin(), put_floating),
        v1(&wire::REMOVE_FLOATING, Write.admin(), remove_floating),
    ]
}

async fn show(api: Api, _: V1) -> ApiResult<wire::Ingress> {
    let view = ask(&api, GetEntrance).await?;
    let now = SystemTime::now().into();
    Ok(wire::Ingress {
        nodes: view.nodes.iter().map(|node| node_out(node, now)).collect(),
        floating: view.floating.iter().map(floating_out).collect(),
        leave_timeout_seconds: view.settings.leave_timeout.as_secs(),
        balancer_delay_seconds: view.settings.balancer_delay.as_secs(),
    })
}

async fn update(api: Api, call: V1<(), wire::IngressUpdate>) -> ApiResult<()> {
    let leave_timeout = call.body.leave_timeout_seconds.map(Duration::from_secs);
    let balancer_delay = call.body.balancer_delay_seconds.map(Duration::from_secs);
    change(&api, IngressNodesChange::Times { leave_timeout, balancer_delay }).await
}

async fn set_addresses(api: Api, call: V1<(), wire::PublicAddresses>) -> ApiResult<()> {
    let addresses = call.body.addresses.iter().map(|text| address_in(text));
    let addresses = addresses.collect::<ApiResult<_>>()?;
    let node_id = node_id(&api, call.name).await?;
    change(&api, IngressNodesChange::Addresses { node_id, addresses }).await
}

async fn leave(api: Api, call: V1<(), wire::LeaveRequest>) -> ApiResult<wire::Leaving> {
    let hold = call.body.hold_seconds.map_or(HOLD_DEFAULT, Duration::from_secs);
    let node_id = node_id(&api, call.name).await?;
    Ok(leaving_out(ask(&api, LeaveEntrance { node_id, hold }).await?))
}

async fn come_back(api: Api, call: V1) -> ApiResult<()> {
    let node_id = node_id(&api, call.name).await?;
    change(&api, IngressNodesChange::Return(node_id)).await
}

async fn put_floating(api: Api, call: V1<(), wire::FloatingSpec>) -> ApiResult<()> {
    let address = address_in(&call.name)?;
    let wire::FloatingSpec { mover, interface, url, secret } = call.body;
    let mover = match (mover, interface, url, secret) {
        (wire::FloatingMover::Link, interface, None, None) => Mover::Link { interface },
        (wire::FloatingMover::Hetzner, None, url, Some(secret)) => {
            Mover::Hetzner(ApiAccess { secret, url })
        }
        (wire::FloatingMover::Hook, None, Some(url), secret) => Mover::Hook { url, secret },
        _ => {
            return Err(ApiError::bad_request(
                "the mover `link` accepts only `Interface`; `hetzner` requires `Secret`, `hook` \
                 requires `URL`, and neither accepts `Interface`",
            ));
        }
    };
    change(&api, IngressNodesChange::PutFloating { address, mover }).await
}

async fn remove_floating(api: Api, call: V1) -> ApiResult<()> {
    change(&api, IngressNodesChange::RemoveFloating(address_in(&call.name)?)).await
}

fn address_in(text: &str) -> ApiResult<IpAddr> {
    text.parse().map_err(|_| {
        ApiError::bad_request(format!(
            "`{text}` is not an IP address: write one such as 203.0.113.7 or 2001:db8::7"
        ))
    })
}

async fn change(api: &Api, change: IngressNodesChange) -> ApiResult<()> {
    ask(api, ChangeEntrance(Box::new(change))).await
}

async fn node_id(api: &Api, name: String) -> ApiResult<NodeId> {
    Ok(ask(api, FindNode(name)).await?.node.id)
}

fn node_out(node: &IngressNodeView, now: Timestamp) -> wire::IngressNode {
    let member = node.member.as_ref();
    let since = member.map(|member| member.since).filter(|since| *since != Timestamp::default());
    wire::IngressNode {
        id: node.id.to_string(),
        name: node.name.clone(),
        addresses: node.addresses.iter().map(IpAddr::to_string).collect(),
        in_service: node.is_in_service,
        standing: match member.map(|member| member.standing) {
            None => wire::IngressStanding::Idle,
            Some(IngressNodeState::Serving) => wire::IngressStanding::Serving,
            Some(IngressNodeState::Drained) => wire::IngressStanding::Drained,
            Some(IngressNodeState::Recovering) => wire::IngressStanding::Recovering,
            Some(IngressNodeState::Blocked) => wire::IngressStanding::Blocked,
            Some(IngressNodeState::Leaving) => wire::IngressStanding::Leaving,
            Some(IngressNodeState::Failed) => wire::IngressStanding::Failed,
        },
        reason: reason(node, now),
        since: since.map(Timestamp::rfc3339),
        balanced: member.is_some_and(|member| member.is_balanced),
        leaving: node.progress.map(leaving_out),
        settled: node.is_settled,
    }
}

fn reason(node: &IngressNodeView, now: Timestamp) -> String {
    let Some(member) = &node.member else {
        return "it is not an ingress node, or there is no route".to_owned();
    };
    match (member.fault, node.progress, node.departure) {
        (Some(Fault::NodeDown), ..) => "the node is down".to_owned(),
        (Some(Fault::Unreachable), ..) => "the leader can't reach it".to_owned(),
        (Some(Fault::ProxyDown), ..) => {
            "its proxy hangs or can't start; if this persists, see `shoal status` for the cause"
                .to_owned()
        }
        (_, Some(LeaveProgress::Waiting { awaited, .. }), _) => format!("waiting for {awaited}"),
        (_, Some(LeaveProgress::TimedOut(awaited)), _) => format!("gave up waiting for {awaited}"),
        (_, Some(LeaveProgress::Last), _) => {
            "no healthier node can take over its traffic".to_owned()
        }
        (_, _, Some(departure)) => {
            format!(
                "it returns to service when its daemon restarts, or in {} s",
                departure.until.since(now).as_secs()
            )
        }
        _ if member.standing == IngressNodeState::Blocked => {
            "a firewall blocks clients, or it can't reach the tasks: see `shoal status`".to_owned()
        }
        _ if member.standing == IngressNodeState::Recovering => {
            format!(
                "it is recovering, and must keep serving for another {} s",
                member.steady_at.since(now).as_secs() + 1
            )
        }
        _ if member.is_balanced => "a load balancer checks its health".to_owned(),
        _ => String::new(),
    }
}

fn leaving_out(progress: LeaveProgress) -> wire::Leaving {
    let (state, awaited, time_left) = match progress {
        LeaveProgress::Left => (wire::LeaveState::Left, None, Duration::ZERO),
        LeaveProgress::Last => (wire::LeaveState::Last, None, Duration::ZERO),
        LeaveProgress::TimedOut(awaited) => {
            (wire::LeaveState::TimedOut, Some(awaited), Duration::ZERO)
        }
        LeaveProgress::Waiting { awaited, time_left } => {
            (wire::LeaveState::Waiting, Some(awaited), time_left)
        }
    };
    let awaited = awaited.map(|awaited| awaited.to_string());
    wire::Leaving { state, awaited, seconds_left: time_left.as_secs() }
}

fn floating_out(view: &FloatingView) -> wire::FloatingAddress {
    wire::FloatingAddress {
        address: view.address.to_string(),
        mover: match view.mover {
            MoverKind::Link => wire::FloatingMover::Link,
            MoverKind::Hetzner => wire::FloatingMover::Hetzner,
            MoverKind::Hook => wire::FloatingMover::Hook,
        },
        interface: view.interface.clone(),
        state: match view.holder {
            _ if view.is_removed => wire::FloatingState::Removing,
            None => wire::FloatingState::Pending,
            Some(_) if view.is_settled => wire::FloatingState::Held,
            Some(_) => wire::FloatingState::Moving,
        },
        node: view.holder.clone(),
        since: view.holder.as_ref().map(|_| view.since.rfc3339()),
        standby: view.standby.clone(),
        former: view.former.clone(),
        problem: view.problem.as_ref().map(|words| with_quote(words, view.quote.reveal())),
    }
}
