//! Finds the routes that have no responding task, even while there is no traffic. The result does
//! not affect how requests are routed.
//!
//! A task that is serving clients is not checked at all. An idle task is checked by opening a
//! connection without sending a request, which leaves no line in its log: a live server closes that
//! connection, and a hung one does not. A [probe] is sent only if that check fails, or if client
//! requests get no response.

use crate::exchange::is_local;
use crate::probe::{self, Failure};
use crate::shared::Shared;
use crate::table::{Route, Table};
use crate::task::Task;
use crate::vitals::Fault;
use shoal_model::ServiceId;
use shoal_model::route::proxy::Outage;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The interval between two passes over all routes.
const PERIOD: Duration = Duration::from_secs(2);
/// After any task of a service has shown that it is alive, the service is not checked for this
/// long.
const TRUSTED_FOR: Duration = Duration::from_secs(10);
/// Timeout for connecting, and then for the task to close the connection.
const REACTION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long client requests may go unanswered before the proxy sends a probe.
const PATIENCE: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The next task is checked too if the one before has not answered within this time.
const STAGGER: Duration = Duration::from_millis(250);
const TARGETS_AT_ONCE_MAX: usize = 256;

/// Checks tasks until the proxy stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut running = BTreeMap::<_, shoal_spawn::JoinHandle<()>>::new();
    while !*shared.is_stopping.borrow() {
        running.retain(|_, check| !check.is_finished());
        for (target, route) in targets(&shared.table()) {
            if running.len() < TARGETS_AT_ONCE_MAX
                && !running.contains_key(&target)
                && is_due(route)
            {
                running.insert(target, shoal_spawn::spawn(check_service(Arc::clone(route))));
            }
        }
        sleep(PERIOD).await;
    }
}

/// Returns the services and ports for which every task failed its last check.
pub(crate) fn outages(table: &Table) -> Vec<Outage> {
    let outage = |((service_id, port), route): ((ServiceId, u16), &Arc<Route>)| {
        let all = Vec::from_iter(route.service.tasks().iter().map(|task| task.vitals.at(port)));
        let is_out = !all.is_empty() && all.iter().all(|vitals| vitals.fault.is_some());
        is_out.then(|| Outage {
            service_id,
            port,
            is_refused: all.iter().all(|vitals| vitals.fault == Some(Fault::Refused)),
            has_answered: all.iter().any(|vitals| vitals.alive_at.is_some()),
        })
    };
    targets(table).into_iter().filter_map(outage).collect()
}

/// Returns each service and port that some route targets. Of the routes with the same target, the
/// one with the shortest path is included.
fn targets(table: &Table) -> BTreeMap<(ServiceId, u16), &Arc<Route>> {
    let mut targets = BTreeMap::new();
    for route in table.routes() {
        let source = &route.source;
        if source.port != 0 && source.options.redirect.is_none() {
            let known = targets.entry((source.service_id, source.port)).or_insert(route);
            if route.key.path.as_str().len() < known.key.path.as_str().len() {
                *known = route;
            }
        }
    }
    targets
}

fn is_due(route: &Route) -> bool {
    let is_trusted = |task: &Arc<Task>| {
        let alive_at = task.vitals.at(route.source.port).alive_at;
        alive_at.is_some_and(|alive_at| alive_at.elapsed() < TRUSTED_FOR)
    };
    let tasks = route.service.tasks();
    !tasks.is_empty() && !tasks.iter().any(is_trusted)
}

/// Checks the route's tasks until one answers.
async fn check_service(route: Arc<Route>) {
    let mut tasks = route.service.tasks();
    tasks.sort_by_cached_key(|task| task.vitals.at(route.source.port).fault.is_some());
    let mut checks = JoinSet::new();
    for task in tasks {
        let check: Pin<Box<dyn Future<Output = bool> + Send>> =
            Box::pin(check_task(task, Arc::clone(&route)));
        checks.spawn(check);
        if matches!(timeout(STAGGER, checks.join_next()).await, Ok(Some(Ok(true)))) {
            return;
        }
    }
    while matches!(checks.join_next().await, Some(Ok(false) | Err(_))) {}
}

/// Checks a task, records the result in it, and returns whether the task is alive.
async fn check_task(task: Arc<Task>, route: Arc<Route>) -> bool {
    let began = Instant::now();
    let port = route.source.port;
    let fault = match is_alive(&task, &route).await {
        Ok(true) => return true,
        Ok(false) => Fault::Silent,
        Err(error) if is_local(&error) => return false,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Fault::Refused,
        Err(_) => Fault::Silent,
    };
    task.vitals.failed(port, fault, began);
    false
}

/// Whether the task reacts to a connection, or else answers a probe. An error means that connecting
/// failed.
async fn is_alive(task: &Task, route: &Route) -> io::Result<bool> {
    let port = route.source.port;
    let unanswered_since = task.vitals.at(port).unanswered_since;
    if unanswered_since.is_none_or(|since| since.elapsed() < PATIENCE) {
        let stream = timeout(REACTION_TIMEOUT, TcpStream::connect(task.socket(port))).await??;
        let has_reacted = match &route.options.task_tls {
            // The TLS handshake is completed, and must succeed. A server would log a connection
            // that closes before the handshake, and a server that fails the handshake can't serve
            // any client.
            Some(tls) => {
                matches!(reaction(tls.secure(stream, probe::is_http2(route))).await, Some(Ok(_)))
            }
            None => reaction(stream).await.is_some(),
        };
        if has_reacted {
            task.vitals.reacted(port);
            return Ok(true);
        }
    }
    let Some(request) = probe::request(route) else { return Ok(true) };
    match timeout(ANSWER_TIMEOUT, probe::send(route, task, request)).await {
        // An answer in another protocol counts as alive too, because a gRPC server answers only in
        // HTTP/2.
        Ok(Ok(_) | Err(Failure::NotHttp)) => {
            task.vitals.answered(port);
            Ok(true)
        }
        Ok(Err(Failure::Connect(error))) => Err(error),
        Ok(Err(Failure::Closed)) | Err(_) => Ok(false),
    }
}

/// Tests the task with a connection that carries no request. Returns `None` unless the task closes
/// the connection or sends something.
async fn reaction(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<io::Result<usize>> {
    let closing = async {
        stream.shutdown().await?;
        stream.read(&mut [0; 1_024]).await
    };
    timeout(REACTION_TIMEOUT, closing).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::TaskId;
    use shoal_model::route::proxy::{Backend, Backends, IngressState, ProxyRoute};
    use tokio::net::{TcpListener, TcpSocket};

    /// Returns a table with one route to one task, which listens on this loopback port.
    fn table(port: u16) -> Table {
        let service_id = ServiceId::from_bits(1);
        let route = ProxyRoute {
            service_id,
            service_name: "web".to_owned(),
            port,
            options: Default::default(),
            htpasswd: None,
            auth_service_id: None,
            stopped: None,
            error_page: None,
        };
        let task = Backend {
            task_id: TaskId::from_bits(1),
            addr: [127, 0, 0, 1].into(),
            is_canary: false,
            version: 1,
            moved_port: None,
            is_outdated: false,
            node_id: None,
            is_local: false,
        };
        let mut state = IngressState::default();
        state.routes.insert("shop.test".parse().unwrap(), route);
        state.services.insert(service_id, Backends { tasks: vec![task], ..Backends::default() });
        Table::default().next(&state, &mut Vec::new()).0
    }

    /// Runs a check. If it finds an outage, returns whether the connection was refused, and whether
    /// the task has ever responded.
    async fn checked(table: &Table) -> Option<(bool, bool)> {
        check_service(Arc::clone(table.routes().next().unwrap())).await;
        outages(table).first().map(|outage| (outage.is_refused, outage.has_answered))
    }

    /// Accepts one connection, waits for data or a half-close, sends `answer`, and closes the
    /// connection. Returns the received data.
    async fn serve_one(listener: &TcpListener, answer: &str) -> String {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut bytes = [0; 1_024];
        let count = stream.read(&mut bytes).await.unwrap();
        stream.write_all(answer.as_bytes()).await.unwrap();
        String::from_utf8_lossy(&bytes[..count]).into_owned()
    }

    #[tokio::test]
    async fn an_idle_task_gets_no_request_unless_those_of_clients_go_unanswered() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        let table = table(port);
        let route = table.routes().next().unwrap();
        assert!(is_due(route) && outages(&table).is_empty());
        assert_eq!(checked(&table).await, Some((true, false)));

        let listener = socket.listen(8).unwrap();
        assert_eq!(tokio::join!(checked(&table), serve_one(&listener, "")), (None, String::new()));
        assert!(!is_due(route));

        route.service.tasks()[0].vitals.asked(port);
        sleep(PATIENCE).await;
        let (outage, request) = tokio::join!(checked(&table), serve_one(&listener, ""));
        assert_eq!(outage, Some((false, true)));
        assert!(
            request.starts_with("GET / HTTP/1.1\r\n") && request.contains("shop.test"),
            "{request}"
        );
        let (outage, _) =
            tokio::join!(checked(&table), serve_one(&listener, "HTTP/1.1 500 No\r\n\r\n"));
        assert_eq!(outage, None);
    }
}
