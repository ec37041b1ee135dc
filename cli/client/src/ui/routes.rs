//! What the server answers. Only the page's own files and the login are open without the token.

use super::access::Access;
use super::answer::{self, Answer, Failure};
use super::files::{self, PageFiles};
use super::socket::{Sockets, Source};
use super::terminal;
use crate::client::{Call, Client};
use crate::commands::print;
use crate::commands::stack::deploy_edit;
use crate::connection::{SHOAL_SOCKET, context};
use crate::program::program_name;
use futures_util::FutureExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, UPGRADE};
use hyper::{Method, Request, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shoal_wire::v1::ERROR_CODE_HEADER;
use shoal_wire::v1::limit::Limit;
use std::io;
use std::time::Duration;

const LOGIN_BYTES_MAX: usize = 1 << 10;
/// Leaves room for the escapes of JSON.
const EDIT_BYTES_MAX: usize = 2 * shoal_compose::FILE_BYTES_MAX;
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

pub(super) struct Server {
    client: Client,
    limit: Limit,
    access: Access,
    files: PageFiles,
    sockets: Sockets,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Login {
    code: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LoggedIn<'a> {
    token: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Session<'a> {
    context: &'a str,
    host: &'a str,
    read_only: bool,
    /// How a command line for the same daemon begins.
    command: String,
}

impl Server {
    /// `limit` is that of `client`.
    pub(super) fn new(client: Client, limit: Limit, access: Access, files: PageFiles) -> Self {
        Self { client, limit, access, files, sockets: Sockets::new() }
    }

    pub(super) async fn answer(&self, request: Request<Incoming>) -> Answer {
        answer::secured(self.route(request).await.unwrap_or_else(Failure::into_answer))
    }

    async fn route(&self, request: Request<Incoming>) -> Result<Answer, Failure> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        self.access.check_origin(&method, request.headers())?;
        let only_reads = matches!(method, Method::GET | Method::HEAD);
        if let Some(file) = files::find(self.files, uri.path()).filter(|_| only_reads) {
            return Ok(file);
        }
        if (&method, uri.path()) == (&Method::POST, "/ui/login") {
            return self.log_in(request).await;
        }
        self.access.check_token(request.headers())?;
        let target = uri.path_and_query().and_then(|it| it.as_str().strip_prefix("/api/"));
        if let Some(target) = target {
            let client =
                if is_of_machine(target) { self.client.of_machine() } else { self.client.clone() };
            let call = client.call(method.clone(), format!("/{target}"));
            if method == Method::GET && request.headers().contains_key(UPGRADE) {
                return self.sockets.accept(request, stream(call).boxed());
            }
            let failure = if only_reads { Failure::from } else { Failure::of_write };
            return forward(call, request).await.map_err(failure);
        }
        match (method, &uri.path().split('/').collect::<Vec<_>>()[..]) {
            (Method::GET, ["", "ui", "session"]) => Ok(answer::json(&self.session())),
            (Method::GET, ["", "ui", "terminal"]) => {
                let query = uri.query().unwrap_or_default().to_owned();
                self.sockets.accept(request, terminal::open(self.client.clone(), query).boxed())
            }
            (Method::POST, ["", "ui", "stacks", name]) => {
                let edit = read_json(request, EDIT_BYTES_MAX).await?;
                let deployed = deploy_edit(&self.client, name, edit).await;
                Ok(answer::json(&deployed.map_err(Failure::of_write)?))
            }
            _ => Err(Failure::new(StatusCode::NOT_FOUND, "page not found")),
        }
    }

    async fn log_in(&self, request: Request<Incoming>) -> Result<Answer, Failure> {
        let Login { code } = read_json(request, LOGIN_BYTES_MAX).await?;
        let token = self.access.log_in(&code)?;
        // A script may have stopped reading after the first link.
        drop(print(&format!("{}\n", self.access.link())));
        Ok(answer::json(&LoggedIn { token }))
    }

    fn session(&self) -> Session<'_> {
        let context = self.client.context.as_str();
        let host = self.client.dialer.host.as_str();
        let flag: &[&str] = match context {
            context::DEFAULT if host.strip_prefix("unix://") == Some(SHOAL_SOCKET) => &[],
            context::DEFAULT => &["--host", host],
            _ => &["--context", context],
        };
        let program = program_name().to_string();
        let words = std::iter::once(program.as_str()).chain(flag.iter().copied());
        let command = shlex::try_join(words).unwrap_or_default();
        Session { context, host, read_only: self.limit == Limit::ReadOnly, command }
    }
}

/// Whether a path of Docker's API is about what one engine holds. That is always the engine of the context's machine.
fn is_of_machine(target: &str) -> bool {
    let mut segments = target.split(['/', '?']);
    let is_version = |segment: &&str| segment.starts_with("v1.");
    let first = segments.find(|segment| !is_version(segment));
    matches!(
        first,
        Some("containers" | "exec" | "images" | "volumes" | "build" | "system" | "events")
    )
}

/// Copies headers by name. So the page can't lift its limit, and a daemon can neither redirect it nor set a cookie.
async fn forward(mut call: Call, request: Request<Incoming>) -> crate::error::Result<Answer> {
    let (head, body) = request.into_parts();
    if let Some(kind) = head.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()) {
        call = call.with_header(CONTENT_TYPE.as_str(), kind);
    }
    let (head, body) = call.raw_body(boxed(body)).exchange().await?.into_parts();
    let mut answer = Answer::new(boxed(body));
    *answer.status_mut() = head.status;
    for name in ["content-type", ERROR_CODE_HEADER] {
        if let Some(value) = head.headers.get(name) {
            answer.headers_mut().insert(name, value.clone());
        }
    }
    Ok(answer)
}

fn boxed(body: Incoming) -> crate::connection::pool::Body {
    body.map_err(io::Error::other).boxed_unsync()
}

async fn stream(call: Call) -> Result<Source, Failure> {
    let exit_code = std::future::ready(Ok(None)).boxed();
    Ok(Source { output: call.followed().await?, input: None, exit_code })
}

async fn read_json<T: DeserializeOwned>(
    request: Request<Incoming>,
    bytes_max: usize,
) -> Result<T, Failure> {
    let body = Limited::new(request.into_body(), bytes_max).collect();
    let body =
        tokio::time::timeout(BODY_TIME_MAX, body).await.unwrap_or_else(|late| Err(late.into()));
    let body = body.map_err(|err| {
        Failure::invalid(format!("failed to read a body of at most {bytes_max} bytes: {err}"))
    })?;
    serde_json::from_slice(&body.to_bytes())
        .map_err(|err| Failure::invalid(format!("invalid body: {err}")))
}
