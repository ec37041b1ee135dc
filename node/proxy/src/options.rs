//! Combines the route options that modify requests or responses. Each option has its own module.
//!
//! A disabled option costs only one comparison per request.

use crate::compression::{Acceptance, Encoder};
use crate::cors::CorsRules;
use crate::error_page::{PageRequest, Pages};
use crate::headers::Client;
use crate::rate_limit::Buckets;
use crate::reply::Content;
use crate::request_headers::RequestHeaders;
use crate::service::Service;
use crate::task_tls::TaskTls;
use hyper::body::Body;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};
use shoal_model::route::RouteKey;
use shoal_model::route::options::{Compression, RateLimit, Stage};
use shoal_model::route::proxy::ProxyRoute;
use std::sync::Arc;

/// The options of one route that modify its requests or responses, compiled for use on the request
/// path.
#[derive(Default)]
pub(crate) struct Options {
    /// Whether one of the route's options can't be honoured. If so, all requests are denied.
    pub(crate) is_broken: bool,
    pub(crate) request_headers: RequestHeaders,
    pub(crate) task_tls: Option<TaskTls>,
    cors: Option<CorsRules>,
    rate_limits: Vec<RateLimit>,
    compression: Option<Compression>,
    pages: Option<Pages>,
}

/// The request's preferences that affect its response.
pub(crate) struct Wishes {
    granted_origin: Option<HeaderValue>,
    acceptance: Option<Acceptance>,
    page: Option<Box<PageRequest>>,
}

impl Options {
    /// `page_service` is the service that serves the route's error pages.
    pub(crate) fn new(
        key: &RouteKey,
        route: &ProxyRoute,
        page_service: Option<Arc<Service>>,
    ) -> Self {
        Self::compile(key, route, page_service)
            .unwrap_or_else(|| Self { is_broken: true, ..Self::default() })
    }

    fn compile(
        key: &RouteKey,
        route: &ProxyRoute,
        page_service: Option<Arc<Service>>,
    ) -> Option<Self> {
        let options = &route.options;
        let request_headers = RequestHeaders::compile(&options.request_headers)?;
        let host = request_headers.get(&header::HOST).and_then(|host| host.to_str().ok());
        let host = host.unwrap_or(key.host.as_str());
        let task_tls = if options.task_tls { Some(TaskTls::new(host)?) } else { None };
        let cors = match &options.cors {
            Some(cors) => Some(CorsRules::compile(cors)?),
            None => None,
        };
        Some(Self {
            is_broken: false,
            request_headers,
            task_tls,
            cors,
            rate_limits: options.rate_limits.clone(),
            compression: options.compression.clone(),
            pages: Pages::new(route, page_service),
        })
    }

    pub(crate) fn wishes<B>(&self, request: &Request<B>, client: Client) -> Wishes {
        Wishes {
            granted_origin: self.cors.as_ref().and_then(|cors| cors.grant(request.headers())),
            acceptance: self.compression.as_ref().map(|rules| Acceptance::of(rules, request)),
            page: self.pages.as_ref().and_then(|pages| pages.note(request, client)),
        }
    }

    /// Returns the proxy's own response at this stage, if any: the response to a CORS preflight, or
    /// a rate limit refusal.
    pub(crate) fn answer(
        &self,
        stage: Stage,
        key: &RouteKey,
        head: &Parts,
        client: Client,
        buckets: &Buckets,
    ) -> Option<Response<Content>> {
        // A preflight does not count against the rate limit, because a web page can't see why a
        // preflight failed.
        self.cors.as_ref().and_then(|cors| cors.preflight(stage, head)).or_else(|| {
            let mut due =
                self.rate_limits.iter().enumerate().filter(|(_, limit)| limit.stage == stage);
            due.find_map(|(place, limit)| {
                buckets.refusal((key, place), limit, client.address, &head.headers)
            })
        })
    }

    /// Returns the source of the route's error page for a response with this status, if there is
    /// one. `is_admitted` means that the request has passed authentication.
    pub(crate) fn page(
        &self,
        wishes: &mut Wishes,
        status: StatusCode,
        is_admitted: bool,
    ) -> Option<(&Pages, Box<PageRequest>)> {
        self.pages.as_ref().filter(|pages| pages.cover(status, is_admitted)).zip(wishes.page.take())
    }

    /// Makes the final changes to a response's head. Returns the encoder for its body.
    pub(crate) fn finish(
        &self,
        wishes: Wishes,
        response: &mut Response<Content>,
    ) -> Option<Box<Encoder>> {
        if let Some(cors) = &self.cors {
            cors.mark(wishes.granted_origin, response.headers_mut());
        }
        let (rules, acceptance) = self.compression.as_ref().zip(wishes.acceptance)?;
        let Content::Relayed(body, _) = response.body() else { return None };
        let length = body.size_hint().exact();
        acceptance.begin(rules, response, length)
    }
}
