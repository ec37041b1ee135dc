//! The fuzz targets. Each accepts arbitrary bytes, and panics if they make Shoal violate an
//! invariant.

mod apply;
mod certificates;
mod codec;
mod compose;
mod delta;
mod dns;
mod dockerfile;
mod events;
mod grpc;
mod headers;
mod mirror;
mod routing;
mod tar;
mod target;
mod templates;
mod tokens;
mod traefik;
mod websocket;

pub(crate) use target::Target;

pub(crate) const TARGETS: [Target; 17] = [
    codec::TARGET,
    apply::TARGET,
    tar::TARGET,
    compose::TARGET,
    grpc::TARGET,
    websocket::TARGET,
    dns::TARGET,
    events::TARGET,
    certificates::TARGET,
    dockerfile::TARGET,
    templates::TARGET,
    routing::TARGET,
    headers::TARGET,
    mirror::TARGET,
    traefik::TARGET,
    delta::TARGET,
    tokens::TARGET,
];
