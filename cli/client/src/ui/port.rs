//! The dashboard's server inside of a manager's daemon, for the access port.
//!
//! The access port has already checked the origin and the login. This module must not read the
//! machine's files or environment variables, or print anything.

use super::answer::{self, Answer, Failure};
use super::files::{self, PageFiles};
use super::routes::{Routes, Session};
use crate::client::Client;
use crate::connection::dial::{Connect, Dialer};
use crate::connection::pool::Body;
use futures_util::future::BoxFuture;
use hyper::{Method, Request, StatusCode};
use shoal_wire::v1::limit::Limit;

/// Handles one request from a browser. `connect` opens an API connection with that browser's login,
/// if it has one.
pub fn serve_page(
    files: PageFiles,
    request: Request<Body>,
    connect: Option<Connect>,
) -> BoxFuture<'static, Answer> {
    Box::pin(async move {
        answer::secured(route(files, request, connect).await.unwrap_or_else(Failure::into_answer))
    })
}

async fn route(
    files: PageFiles,
    request: Request<Body>,
    connect: Option<Connect>,
) -> Result<Answer, Failure> {
    if let Some(file) = files::find(files, &request) {
        return Ok(file);
    }
    if files.is_empty() && request.method() == Method::GET {
        let message = "this manager was built without the dashboard";
        return Err(Failure::new(StatusCode::NOT_FOUND, message));
    }
    let connect = connect.ok_or_else(|| Failure::needs_login("you are not logged in"))?;
    let client = Client::in_daemon(Dialer::in_daemon(connect)).limited(Limit::NoSecrets);
    // Leave the context and host empty, because the page already knows the address that it was
    // loaded from.
    let (context, host) = (String::new(), String::new());
    let session = Session { context, host, read_only: false, command: "shoal".to_owned() };
    Routes::new(client, session).answer(request).await
}
