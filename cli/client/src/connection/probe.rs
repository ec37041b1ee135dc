//! Asks a daemon, in one round trip, whether it is a manager of the context's cluster, and who the
//! others are.
//!
//! The probe uses Docker's API, so that every version of Shoal supports it. An access port has its
//! own probe request.

use super::dial::Dialer;
use super::pool::Body;
use super::race::AttemptOutcome;
use super::roster::{ManagerFitness, Roster};
use crate::error::{CliError, Result};
use futures_util::future::{Either, select};
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Uri};
use serde::de::DeserializeOwned;
use shoal_model::primitives::error::chain;
use shoal_wire::docker::node::Node;
use shoal_wire::docker::system::SwarmInfo;
use shoal_wire::v1::port::AccessPort;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// `GET /nodes` with the filter `{"role":["manager"]}`.
const MANAGERS: &str = "/nodes?filters=%7B%22role%22%3A%5B%22manager%22%5D%7D";
/// The size limit of an answer to a probe, because the machine is not yet known to be a manager of
/// the cluster.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// How long to wait for the list of managers after `/info` has answered. If it does not come, the
/// old list stays.
const LIST_WAIT_MAX: Duration = Duration::from_secs(1);

/// What a [fit](ManagerFitness::Fit) manager reported about the cluster's managers.
pub(super) enum News {
    Daemon {
        info: Box<SwarmInfo>,
        managers: Option<Vec<Node>>,
    },
    /// The addresses of the access port, as `HOST:PORT`.
    Port(Vec<String>),
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Info {
    #[serde(default)]
    swarm: SwarmInfo,
}

/// Checks whether the daemon is a usable manager of the context's cluster. A `Fallback` outcome
/// contains no `News`. A daemon that is not a manager is a fallback only if the context knows no
/// other manager. Its own responses then tell the user that it is not a manager.
pub(super) async fn probe(
    dialer: Arc<Dialer>,
    roster: Roster,
    context: String,
) -> AttemptOutcome<Option<News>> {
    if dialer.is_access_port() {
        return probe_port(&dialer).await;
    }
    let info = pin!(get::<Info>(&dialer, "/info"));
    let list = pin!(get::<Vec<Node>>(&dialer, MANAGERS));
    let (info, list) = match select(info, list).await {
        Either::Left((info, list)) => (info, Either::Left(list)),
        Either::Right((list, info)) => (info.await, Either::Right(std::future::ready(list))),
    };
    let is_alone = roster.others().next().is_none();
    let info = match info {
        Ok(Some(info)) => info.swarm,
        Ok(None) if is_alone => return AttemptOutcome::Fallback(None),
        Ok(None) => {
            return AttemptOutcome::Failed(CliError::refused("it does not identify itself"));
        }
        Err(error) => return AttemptOutcome::Failed(error),
    };
    match roster.evaluate(&info) {
        ManagerFitness::Fit => {
            let listed = tokio::time::timeout(LIST_WAIT_MAX, list).await;
            let managers = listed.ok().and_then(Result::ok).flatten();
            AttemptOutcome::Good(Some(News::Daemon { info: Box::new(info), managers }))
        }
        ManagerFitness::Leaderless => AttemptOutcome::Fallback(None),
        ManagerFitness::NoManager(_) if is_alone => AttemptOutcome::Fallback(None),
        ManagerFitness::NoManager(reason) => AttemptOutcome::Failed(CliError::Refused(reason)),
        ManagerFitness::Stranger => {
            AttemptOutcome::Failed(CliError::Refused(stranger(&dialer.host, &context)))
        }
    }
}

/// Probes an access port, where the pin has already verified the cluster. A manager that rejects
/// the login or has no leader is a fallback, whose own responses then explain the problem to the
/// user.
async fn probe_port(dialer: &Dialer) -> AttemptOutcome<Option<News>> {
    match get::<AccessPort>(dialer, "/shoal/v1/access").await {
        Ok(Some(port)) => AttemptOutcome::Good(Some(News::Port(port.addresses))),
        Ok(None) => AttemptOutcome::Fallback(None),
        Err(error) => AttemptOutcome::Failed(error),
    }
}

/// Returns the id of the cluster that the daemon is a manager of, or `None` if the daemon does not
/// report one.
pub(super) async fn cluster_id(dialer: &Dialer) -> Option<String> {
    let info = get::<Info>(dialer, "/info").await.ok()??;
    info.swarm.cluster.map(|cluster| cluster.id).filter(|id| !id.is_empty())
}

/// Returns the error message for a daemon at `host` that manages a different cluster than the
/// context's, with a suggested fix.
pub(super) fn stranger(host: &str, context: &str) -> String {
    format!(
        "the daemon at {host} is a manager of a different cluster than the one this context is \
         for. To use that cluster, run `shoal context update {context} --docker host={host}`"
    )
}

/// Returns once the daemon has responded, or is known to be unreachable.
pub(super) async fn ping(dialer: &Dialer) {
    drop(get::<()>(dialer, "/_ping").await);
}

/// Sends a `GET` request and decodes the response. Returns `None` for an error response or an
/// unexpected body.
async fn get<T: DeserializeOwned>(dialer: &Dialer, path: &'static str) -> Result<Option<T>> {
    let mut request = Request::new(Body::default());
    *request.uri_mut() = Uri::from_static(path);
    request.headers_mut().insert(HOST, HeaderValue::from_static("shoal"));
    let (head, body) = dialer.send(request, None).await?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|err| CliError::Protocol(chain(&*err)))?.to_bytes();
    let document = serde_json::from_slice(&body).ok().filter(|_| head.status.is_success());
    Ok(document
        .and_then(|document| shoal_wire::go::decode::<T>(document).ok())
        .map(|decoded| decoded.value))
}
