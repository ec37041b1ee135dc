//! axum's `get`, `post` and so on, with handlers behind one type. axum's own compile its whole stack of services once
//! for each handler. Combine methods with `merge`.

use crate::state::Api;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use futures_util::future::BoxFuture;
use std::sync::Arc;

type Answer = BoxFuture<'static, Response>;

#[derive(Clone)]
struct Boxed(Arc<dyn Fn(Request, Api) -> Answer + Send + Sync>);

impl Handler<(), Api> for Boxed {
    type Future = Answer;

    fn call(self, request: Request, api: Api) -> Answer {
        self.0(request, api)
    }
}

fn boxed<T>(handler: impl Handler<T, Api>) -> Boxed {
    Boxed(Arc::new(move |request, api| Box::pin(handler.clone().call(request, api))))
}

/// Also answers `HEAD`, unless that has a handler of its own.
pub(crate) fn get<T>(handler: impl Handler<T, Api>) -> MethodRouter<Api> {
    on(MethodFilter::GET, boxed(handler))
}

pub(crate) fn head<T>(handler: impl Handler<T, Api>) -> MethodRouter<Api> {
    on(MethodFilter::HEAD, boxed(handler))
}

pub(crate) fn post<T>(handler: impl Handler<T, Api>) -> MethodRouter<Api> {
    on(MethodFilter::POST, boxed(handler))
}

pub(crate) fn put<T>(handler: impl Handler<T, Api>) -> MethodRouter<Api> {
    on(MethodFilter::PUT, boxed(handler))
}

pub(crate) fn delete<T>(handler: impl Handler<T, Api>) -> MethodRouter<Api> {
    on(MethodFilter::DELETE, boxed(handler))
}

pub(crate) fn any<T>(handler: impl Handler<T, Api>) -> MethodRouter<Api> {
    axum::routing::any(boxed(handler))
}
