//! The readiness endpoint, at which a load balancer checks whether this node is in service.
//!
//! The endpoint is served only where no route matches, so it never shadows a path of a site.

use crate::headers;
use crate::reply::{self, Content};
use crate::shared::Connection;
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode};
use shoal_model::ingress::READY_PATH;
use tokio::time::Instant;

/// Whether a request that the proxy would refuse with this status is a load balancer's check.
pub(crate) fn is_check<B>(request: &Request<B>, refusal: StatusCode) -> bool {
    // Many load balancers check with HTTP/1.0, and name no host.
    let lacks_only_a_host = || {
        request.headers().get_all(header::HOST).iter().all(HeaderValue::is_empty)
            && headers::is_plainly_framed(request.headers())
    };
    request.uri().path() == READY_PATH
        && (refusal == StatusCode::NOT_FOUND
            || (refusal == StatusCode::BAD_REQUEST && lacks_only_a_host()))
}

/// Responds to a readiness check. Unless the check comes from loopback, it is recorded as a sign
/// that there is a load balancer.
pub(crate) fn answer(connection: &Connection) -> Response<Content> {
    let shared = &connection.shared;
    if !connection.peer.address.is_loopback() {
        shared.balancer.lock().checked(Instant::now());
    }
    let mut response = if shared.table().is_out_of_service {
        reply::text(StatusCode::SERVICE_UNAVAILABLE, "out of service\n".to_owned())
    } else {
        reply::text(StatusCode::OK, "in service\n".to_owned())
    };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
