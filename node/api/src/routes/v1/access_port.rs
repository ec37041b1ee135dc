//! Opens, closes and shows the access port.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use futures_util::future::join_all;
use shoal_model::Timestamp;
use shoal_model::access::port::{CheckAccessPort, PortCheck, PortManager, PortView, origin_of};
use shoal_model::control::request::{
    CloseAccessPort, GetAccessPort, ListCertificates, OpenAccessPort,
};
use shoal_model::image::digest::Digest;
use shoal_model::ingress::certificate::is_private;
use shoal_model::route::Host;
use shoal_model::rpc::RpcError;
use shoal_transport::files::pem;
use shoal_wire::v1::port::{self as wire, ListenerState};
use std::net::SocketAddr;
use std::time::SystemTime;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::SHOW, ReadSensitive.logged_in(), show),
        v1(&wire::CHECK, ReadSensitive.admin(), check),
        v1(&wire::OPEN, Write.admin(), open),
        v1(&wire::CLOSE, Write.admin(), close),
    ]
}

async fn show(api: Api, _: V1) -> ApiResult<wire::AccessPort> {
    Ok(settings_out(&api, &ask(&api, GetAccessPort).await?))
}

async fn check(api: Api, _: V1) -> ApiResult<wire::PortReport> {
    report(&api).await
}

async fn open(api: Api, call: V1<(), wire::OpenPort>) -> ApiResult<wire::PortReport> {
    let wire::OpenPort { port, name, new_root } = call.body;
    let removes_name = name.as_deref() == Some("");
    let name = name.filter(|_| !removes_name).map(|name| name.parse::<Host>()).transpose();
    let name = name.map_err(|err| ApiError::field("Name", err))?;
    let retired_root = match new_root {
        Some(true) => Some(ask(&api, GetAccessPort).await?.root_der),
        Some(false) | None => None,
    };
    ask(&api, OpenAccessPort { number: port, name, removes_name, retired_root }).await?;
    report(&api).await
}

async fn close(api: Api, _: V1) -> ApiResult<wire::PortReport> {
    ask(&api, CloseAccessPort).await?;
    report(&api).await
}

/// Asks each manager for the state of its listener under the stored settings.
async fn report(api: &Api) -> ApiResult<wire::PortReport> {
    let view = ask(api, GetAccessPort).await?;
    let question = CheckAccessPort { expected: view.is_open.then(|| (view.number, view.pin())) };
    let nodes = api.nodes();
    let mut asked = Vec::new();
    // Skip this for a port that was never opened: it has no listener, and the managers may be too
    // old to support the query.
    for manager in view.managers.iter().filter(|_| !view.root_der.is_empty()) {
        asked.push(nodes.ask(Some(manager.node_id), &question));
    }
    let answers = join_all(asked).await;
    let listeners = view.managers.iter().zip(answers);
    let listeners =
        listeners.map(|(manager, answer)| listener_out(manager, view.number, question, answer));
    let listeners = listeners.collect();
    let warnings = Vec::from_iter(browser_warning(api, &view).await?);
    Ok(wire::PortReport { settings: settings_out(api, &view), listeners, warnings })
}

/// Returns a warning if browsers will not trust the port's certificate.
async fn browser_warning(api: &Api, view: &PortView) -> ApiResult<Option<String>> {
    let name = match &view.name {
        _ if !view.is_open => return Ok(None),
        Some(name) => name.as_str(),
        None => {
            let warning = "the access port has no host name, so browsers don't trust its \
                 certificate: set one with `shoal access open --name NAME`";
            return Ok(Some(warning.to_owned()));
        }
    };
    let certificates = ask(api, ListCertificates).await?;
    let problem = match certificates.iter().find(|certificate| certificate.name == name) {
        Some(certificate) => certificate.problem(Timestamp::from(SystemTime::now())),
        // The local certificate authority issues a private name's certificate within a moment, so
        // no warning is needed.
        None if is_private(name) => None,
        None => Some(format!("`{name}` has no certificate yet: it is being ordered")),
    };
    Ok(problem.map(|problem| format!("{problem}; see `shoal cert ls`")))
}

fn settings_out(api: &Api, view: &PortView) -> wire::AccessPort {
    let has_root = !view.root_der.is_empty();
    let fingerprint = has_root.then(|| Digest::from_sha256(view.pin()).hex().to_owned());
    let root = has_root.then(|| pem("CERTIFICATE", &view.root_der));
    wire::AccessPort {
        open: view.is_open,
        port: view.number,
        name: view.name.as_ref().map(Host::to_string),
        url: view.way_in(api.lifecycle.local().node_id).as_deref().map(origin_of),
        addresses: view.authorities(),
        root: root.unwrap_or_default(),
        fingerprint: fingerprint.unwrap_or_default(),
    }
}

fn listener_out(
    manager: &PortManager,
    number: u16,
    question: CheckAccessPort,
    answer: Result<PortCheck, RpcError>,
) -> wire::PortListener {
    let (state, error, firewall) = match answer {
        Err(err) => (ListenerState::Unknown, Some(err.message), Vec::new()),
        Ok(PortCheck { listening, problem, firewall }) => {
            let is_behind = listening != question.expected;
            let lag = is_behind.then(|| "the manager has not received the settings yet".to_owned());
            let error = problem.or(lag);
            let state = match (&error, listening) {
                (Some(_), _) => ListenerState::Failing,
                (None, Some(_)) => ListenerState::Listening,
                (None, None) => ListenerState::Closed,
            };
            (state, error, firewall)
        }
    };
    let addresses = manager.addresses.iter().map(|ip| SocketAddr::new(*ip, number).to_string());
    wire::PortListener {
        node: manager.name.clone(),
        addresses: addresses.collect(),
        state,
        error,
        firewall,
    }
}
