//! Parts of the services that the simulated users make.

use shoal_model::route::{RouteOptions, RouteSpec, RouteTls};
use shoal_model::spec::{Mount, MountKind, PortConfig, Protocol, PublishMode};
use shoal_model::{ServiceMode, ServiceSpec};
use std::collections::BTreeMap;

pub(crate) fn service(name: String, mode: ServiceMode) -> ServiceSpec {
    let mut spec = ServiceSpec { name, mode, ..ServiceSpec::default() };
    spec.task.container.image = "busybox".to_owned();
    // An update of a global service waits for the monitor period on every node, so the period is
    // kept short.
    spec.update.monitor_ns = 500_000_000;
    spec
}

pub(crate) fn volume_mount(name: String) -> Mount {
    Mount {
        options: Default::default(),
        kind: MountKind::Volume {
            name,
            driver: String::new(),
            options: BTreeMap::new(),
            labels: BTreeMap::new(),
            no_copy: false,
        },
        target: "/data".to_owned(),
        read_only: false,
    }
}

/// A port on every node, whose number the managers choose.
pub(crate) const fn published_port() -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: 0,
        mode: PublishMode::Ingress,
        addrs: Vec::new(),
        allow: Vec::new(),
    }
}

/// The route for `HOST[/PATH]`. It has no TLS.
pub(crate) fn route(key: &str) -> RouteSpec {
    RouteSpec {
        key: key.parse().expect("the simulation makes only valid hosts and paths"),
        port: 80,
        options: RouteOptions { tls: RouteTls::Off, ..RouteOptions::default() },
        basic_auth: None,
    }
}
