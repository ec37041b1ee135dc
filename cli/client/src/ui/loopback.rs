//! The request handling of `shoal ui`. Only the page's own files and the login are accessible
//! without the token.

use super::access::Access;
use super::answer::{self, Answer, Failure};
use super::files::{self, PageFiles};
use super::routes::{Routes, Session, boxed, read_json};
use crate::client::Client;
use crate::commands::print;
use crate::connection::pool::Body;
use crate::connection::{SHOAL_SOCKET, context};
use crate::program::program_name;
use hyper::body::Incoming;
use hyper::{Method, Request};
use serde::{Deserialize, Serialize};
use shoal_wire::v1::limit::Limit;

const LOGIN_BYTES_MAX: usize = 1 << 10;

pub(super) struct Server {
    access: Access,
    files: PageFiles,
    routes: Routes,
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

impl Server {
    /// Creates the server. `limit` must be the limit that was applied to `client`.
    pub(super) fn new(client: Client, limit: Limit, access: Access, files: PageFiles) -> Self {
        let session = session(&client, limit);
        Self { access, files, routes: Routes::new(client, session) }
    }

    pub(super) async fn answer(&self, request: Request<Incoming>) -> Answer {
        answer::secured(self.route(request.map(boxed)).await.unwrap_or_else(Failure::into_answer))
    }

    async fn route(&self, request: Request<Body>) -> Result<Answer, Failure> {
        self.access.check_origin(request.method(), request.headers())?;
        if let Some(file) = files::find(self.files, &request) {
            return Ok(file);
        }
        if (request.method(), request.uri().path()) == (&Method::POST, "/ui/login") {
            return self.log_in(request).await;
        }
        self.access.check_token(request.headers())?;
        self.routes.answer(request).await
    }

    async fn log_in(&self, request: Request<Body>) -> Result<Answer, Failure> {
        let Login { code } = read_json(request, LOGIN_BYTES_MAX).await?;
        let token = self.access.log_in(&code)?;
        // Print the next login link. An error is ignored, because a script may have stopped reading
        // after the first link.
        drop(print(&format!("{}\n", self.access.link())));
        Ok(answer::json(&LoggedIn { token }))
    }
}

fn session(client: &Client, limit: Limit) -> Session {
    let context = client.context.as_str();
    let host = client.dialer.host.as_str();
    let flag: &[&str] = match context {
        context::DEFAULT if host.strip_prefix("unix://") == Some(SHOAL_SOCKET) => &[],
        context::DEFAULT => &["--host", host],
        _ => &["--context", context],
    };
    let program = program_name().to_string();
    let words = std::iter::once(program.as_str()).chain(flag.iter().copied());
    let command = shlex::try_join(words).unwrap_or_default();
    let read_only = limit == Limit::ReadOnly;
    Session { context: context.to_owned(), host: host.to_owned(), read_only, command }
}
