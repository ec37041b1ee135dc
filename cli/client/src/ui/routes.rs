//! The endpoints for a browser that has logged in. `shoal ui` and the access port share them.

use super::answer::{self, Answer, Failure};
use super::socket::{SocketBackend, Sockets};
use super::{editor, terminal};
use crate::client::{Call, Client, protocol};
use crate::connection::pool::Body;
use futures_util::FutureExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, UPGRADE};
use hyper::{Method, Request, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_wire::v1::ERROR_CODE_HEADER;
use std::io;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// The size limit of a request with an edited Compose file. It is twice that of the file, to allow
/// for JSON's escapes.
const EDIT_BYTES_MAX: usize = 2 * shoal_compose::FILE_BYTES_MAX;
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Limits how many Compose files `shoal ui` processes concurrently. A large one takes seconds and a
/// lot of memory.
static EDITS: Semaphore = Semaphore::const_new(2);

/// Routes a browser's requests to the daemon.
pub(super) struct Routes {
    client: Client,
    session: Session,
    sockets: Sockets,
}

/// The information about the server that is sent to the dashboard page.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Session {
    pub(super) context: String,
    pub(super) host: String,
    pub(super) read_only: bool,
    /// The start of a command line that addresses the same daemon.
    pub(super) command: String,
}

impl Routes {
    pub(super) fn new(client: Client, session: Session) -> Self {
        Self { client, session, sockets: Sockets::new() }
    }

    /// Handles one request. The caller must have checked the browser's login.
    pub(super) async fn answer(&self, request: Request<Body>) -> Result<Answer, Failure> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let target = uri.path_and_query().and_then(|whole| whole.as_str().strip_prefix("/api/"));
        if let Some(target) = target {
            let client =
                if is_of_machine(target) { self.client.of_machine() } else { self.client.clone() };
            let call = client.call(method.clone(), format!("/{target}"));
            if method == Method::GET && request.headers().contains_key(UPGRADE) {
                return self.sockets.accept(request, stream(call).boxed());
            }
            let only_reads = matches!(method, Method::GET | Method::HEAD);
            let failure = if only_reads { Failure::from } else { Failure::of_write };
            return forward(call, request).await.map_err(failure);
        }
        let segments: Vec<_> = uri.path().split('/').collect();
        match (method, segments.as_slice()) {
            (Method::GET, ["", "ui", "session"]) => Ok(answer::json(&self.session)),
            (Method::GET, ["", "ui", "terminal"]) => {
                let query = uri.query().unwrap_or_default().to_owned();
                self.sockets.accept(request, terminal::open(self.client.clone(), query).boxed())
            }
            (Method::POST, ["", "ui", "stacks", name]) => {
                self.edit((*name).to_owned(), request).await
            }
            _ => Err(Failure::new(StatusCode::NOT_FOUND, "page not found")),
        }
    }

    /// Handles an edit in a separate process or thread, because the calling thread also serves
    /// streams.
    async fn edit(&self, name: String, request: Request<Body>) -> Result<Answer, Failure> {
        let body = read_body(request, EDIT_BYTES_MAX).boxed();
        if self.client.dialer.is_in_daemon() {
            return editor::deploy(&self.client, &name, body).await;
        }
        // Acquiring fails only if the semaphore is closed, and nothing closes it.
        let turn = EDITS.acquire().await;
        let body = body.await?;
        let (client, runtime) = (self.client.clone(), Handle::current());
        let deploying = shoal_spawn::spawn_blocking(move || {
            let _turn = turn;
            runtime.block_on(editor::deploy_here(&client, &name, &body))
        });
        let deployed = deploying.await.map_err(protocol)?;
        Ok(answer::whole("application/json", deployed?))
    }
}

/// Whether a Docker API path is about the objects of a single engine. Such requests always go to
/// the context's machine.
fn is_of_machine(target: &str) -> bool {
    let mut segments = target.split(['/', '?']);
    let is_version = |segment: &&str| segment.starts_with("v1.");
    let first = segments.find(|segment| !is_version(segment));
    matches!(
        first,
        Some("containers" | "exec" | "images" | "volumes" | "build" | "system" | "events")
    )
}

/// Forwards a request to the daemon, copying only allowlisted headers in each direction. So the
/// page can't override the client's access limit, and a daemon can neither redirect the page nor
/// set a cookie.
async fn forward(mut call: Call, request: Request<Body>) -> crate::error::Result<Answer> {
    let (head, body) = request.into_parts();
    if let Some(kind) = head.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()) {
        call = call.with_header(CONTENT_TYPE.as_str(), kind);
    }
    let (head, body) = call.raw_body(body).exchange().await?.into_parts();
    let mut answer = Answer::new(boxed(body));
    *answer.status_mut() = head.status;
    for name in ["content-type", ERROR_CODE_HEADER] {
        if let Some(value) = head.headers.get(name) {
            answer.headers_mut().insert(name, value.clone());
        }
    }
    Ok(answer)
}

pub(super) fn boxed(body: Incoming) -> Body {
    body.map_err(io::Error::other).boxed_unsync()
}

async fn stream(call: Call) -> Result<SocketBackend, Failure> {
    let exit_code = std::future::ready(Ok(None)).boxed();
    Ok(SocketBackend { output: call.followed().await?, input: None, exit_code })
}

pub(super) async fn read_json<T: DeserializeOwned>(
    request: Request<Body>,
    bytes_max: usize,
) -> Result<T, Failure> {
    serde_json::from_slice(&read_body(request, bytes_max).await?).map_err(Failure::of_body)
}

async fn read_body(request: Request<Body>, bytes_max: usize) -> Result<Bytes, Failure> {
    let body = Limited::new(request.into_body(), bytes_max).collect();
    let body =
        tokio::time::timeout(BODY_TIME_MAX, body).await.unwrap_or_else(|late| Err(late.into()));
    let body = body.map_err(|err| {
        Failure::invalid(format!("failed to read a body of at most {bytes_max} bytes: {err}"))
    })?;
    Ok(body.to_bytes())
}
