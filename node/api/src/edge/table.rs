//! The rows of the route table, and the router that enforces their permissions.
//!
//! A handler can be reached only through a [`Route`]. Every `Route` constructor requires the
//! route's [`Needs`]: a permission, and who may use the route.

use super::way_out;
use crate::asked::Asked;
use crate::audit::{self, Action};
use crate::caller::{Needs, Permission};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use axum::routing::{self, MethodFilter};
use futures_util::future::BoxFuture;
use http::Method;
use schemars::{Schema, SchemaGenerator};
use shoal_buildkit::grpc::Connection;
use shoal_wire::v1::limit::LIMIT_HEADER;
use shoal_wire::v1::{NO_SUCH_ROUTE, Operation};
use std::sync::Arc;

type Answer = dyn Fn(Request, Api) -> BoxFuture<'static, Response> + Send + Sync;
type ServeGrpc = fn(Api, Box<dyn Connection>) -> BoxFuture<'static, ()>;

/// One row of the table.
#[derive(Clone)]
pub(crate) struct Route {
    /// The HTTP method. `None` matches every method that has no row of its own.
    pub(super) method: Option<Method>,
    /// The path in axum's syntax, without the version prefix.
    pub(super) path: String,
    pub(super) needs: Needs,
    pub(super) is_secret: bool,
    /// The OpenAPI description. Set only for routes under `/shoal/v1`.
    pub(super) description: Option<Description>,
    target: Target,
}

impl Route {
    /// Marks a route whose response can contain a token, a key, or any information about a mounted
    /// secret. The route is refused to a caller that has limited its own rights.
    ///
    /// The routes with which an admin creates an invitation, an access token or an alert receiver
    /// are not marked. The dashboard needs them, and each returns only what that same request has
    /// created.
    pub(crate) fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    /// Returns the audit log's description of the route.
    pub(crate) fn action(&self) -> Action {
        let may_write = self.needs.permission == Permission::Write;
        Action::of(self.method.as_ref(), &self.path, may_write, self.is_secret)
    }
}

#[derive(Clone)]
enum Target {
    Http(Arc<Answer>),
    Grpc(ServeGrpc),
}

/// What the OpenAPI document says about a route. A schema is `None` where the route has no such
/// part.
#[derive(Clone, Copy)]
pub(super) struct Description {
    pub(super) operation: Operation,
    pub(super) query: fn(&mut SchemaGenerator) -> Option<Schema>,
    pub(super) body: fn(&mut SchemaGenerator) -> Option<Schema>,
    pub(super) answer: fn(&mut SchemaGenerator) -> Option<Schema>,
}

/// Creates a route for one method, or for all methods that have no other route at this path.
pub(crate) fn on<T>(
    method: Option<Method>,
    path: &str,
    needs: Needs,
    handler: impl Handler<T, Api>,
) -> Route {
    let answer: Arc<Answer> =
        Arc::new(move |request, api| Box::pin(handler.clone().call(request, api)));
    let target = Target::Http(answer);
    Route { method, path: path.to_owned(), needs, is_secret: false, description: None, target }
}

/// Creates a `GET` route. It also handles `HEAD`, unless the path has a separate route for `HEAD`.
pub(crate) fn get<T>(path: &str, needs: Needs, handler: impl Handler<T, Api>) -> Route {
    on(Some(Method::GET), path, needs, handler)
}

pub(crate) fn post<T>(path: &str, needs: Needs, handler: impl Handler<T, Api>) -> Route {
    on(Some(Method::POST), path, needs, handler)
}

pub(crate) fn delete<T>(path: &str, needs: Needs, handler: impl Handler<T, Api>) -> Route {
    on(Some(Method::DELETE), path, needs, handler)
}

/// The row for all gRPC calls on a connection that speaks HTTP/2 from its first byte.
pub(crate) fn grpc(needs: Needs, serve: ServeGrpc) -> Route {
    let path = "gRPC".to_owned();
    let target = Target::Grpc(serve);
    Route { method: None, path, needs, is_secret: false, description: None, target }
}

/// All routes, ready to serve.
#[derive(Clone)]
pub(crate) struct Table {
    router: Router,
    grpc: Option<(Needs, ServeGrpc)>,
}

impl Table {
    pub(crate) fn new(routes: Vec<Route>) -> Self {
        let mut router = Router::new();
        let mut grpc = None;
        for route in routes {
            let action = Arc::new(route.action());
            let Route { method, path, needs, is_secret, target, .. } = route;
            let answer = match target {
                Target::Http(answer) => answer,
                Target::Grpc(serve) => {
                    grpc = Some((needs, serve));
                    continue;
                }
            };
            let checked = move |request: Request| {
                check((needs, is_secret), Arc::clone(&action), Arc::clone(&answer), request)
            };
            let methods = match method.and_then(|method| MethodFilter::try_from(method).ok()) {
                Some(filter) => routing::on(filter, checked),
                None => routing::any(checked),
            };
            router = router.route(&path, methods);
        }
        Self { router: router.fallback(unknown).method_not_allowed_fallback(unknown), grpc }
    }

    /// Answers a request of the caller in `api`.
    pub(crate) fn answer(
        &self,
        mut api: Api,
        mut request: Request,
    ) -> BoxFuture<'static, Response> {
        let limit = request.headers().get(LIMIT_HEADER).cloned();
        if let Some(Err(err)) = limit.as_ref().map(|word| api.caller.give_up(word)) {
            return Box::pin(std::future::ready(err.into_response()));
        }
        request.extensions_mut().insert(api);
        let answering = tower_service::Service::call(&mut self.router.clone(), request);
        Box::pin(async move {
            let Ok(mut response) = answering.await;
            if let Some(word) = limit {
                response.headers_mut().insert(LIMIT_HEADER, word);
            }
            response
        })
    }

    /// Serves gRPC on a connection. `None` if the caller may not use it, and the connection is then
    /// closed.
    pub(crate) fn serve_grpc(
        &self,
        api: Api,
        connection: Box<dyn Connection>,
    ) -> Option<BoxFuture<'static, ()>> {
        let (needs, serve) = self.grpc?;
        let is_allowed = api.caller.permission >= needs.permission
            && api.caller.require_audience(needs.audience).is_ok()
            && api.caller.confinement.is_none();
        if !is_allowed {
            audit::refused(&api, "connect to builder");
        }
        is_allowed.then(|| serve(api, connection))
    }
}

async fn check(
    (needs, is_secret): (Needs, bool),
    action: Arc<Action>,
    answer: Arc<Answer>,
    mut request: Request,
) -> ApiResult {
    let api = request.extensions_mut().remove::<Api>();
    let api = api.ok_or_else(|| ApiError::internal("the request has no caller"))?;
    let mut refusal = admit(&api, needs, is_secret, &request).err();
    if refusal.is_some() {
        let (mut head, body) = request.into_parts();
        let is_logged_in = api.caller.credential.is_some();
        let asked = if is_logged_in { Asked::read(&head, body).await } else { Asked::default() };
        head.extensions.insert(asked.clone());
        refusal = way_out::refusal(&api, needs.audience, &mut head, asked).await.or(refusal);
        request = Request::from_parts(head, Body::empty());
    }
    audit::recorded(api, (&action, refusal), request, &*answer).await
}

fn admit(api: &Api, needs: Needs, is_secret: bool, request: &Request) -> ApiResult<()> {
    let what = format!("{} {}", request.method(), request.uri().path());
    api.caller.require_audience(needs.audience)?;
    api.caller.require(needs.permission, &what)?;
    if is_secret {
        api.caller.require_secrets(&what)?;
    }
    Ok(())
}

async fn unknown(method: Method) -> Response {
    if method == Method::OPTIONS {
        return ().into_response();
    }
    ApiError::not_found(NO_SUCH_ROUTE).into_response()
}
