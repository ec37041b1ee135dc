//! Fuzzes the translation of Traefik's labels. An input is a Traefik configuration file, followed
//! by the labels of each service, one per line.

use super::target::{Target, joined, parts};
use shoal_model::route::traefik::TraefikSettings;
use shoal_model::{Labels, ServiceId, ServiceSpec};
use shoal_traefik::{Definitions, Input, translate};

pub(super) const TARGET: Target = Target {
    name: "traefik",
    run,
    seeds,
    words: "\n~~~\n Host(` PathPrefix(` Path(` ClientIP(` HostRegexp(` `) && || ! @file .priority= .entrypoints=web",
};

fn run(input: &[u8]) {
    let parts = parts(input);
    let mut sources = Vec::from_iter(Definitions::of_file("file", &Labels::new(), parts[0]).ok());
    for (number, part) in (1..).zip(&parts[1..]) {
        let text = String::from_utf8_lossy(part);
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let labels = pairs.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned()));
        let spec = ServiceSpec {
            name: format!("s{number}"),
            labels: labels.collect(),
            ..Default::default()
        };
        sources.extend(Definitions::of_service(ServiceId::from_bits(number), &spec));
    }
    for is_reviewed in [false, true] {
        let settings =
            TraefikSettings { is_reviewed, exposed_by_default: true, ..Default::default() };
        let input = Input {
            settings: &settings,
            sources: sources.iter().collect(),
            own_routes: Vec::new(),
        };
        for (key, made) in translate(&input).routes {
            assert_eq!(made.spec.key, key);
            assert_eq!(made.spec.is_closed(), made.closed_by.is_some());
            assert!(
                is_reviewed || key.only == Default::default(),
                "an old proxy can't match `{key}`"
            );
            let options = &made.spec.options;
            let is_old = options.request_headers.is_empty()
                && options.rate_limits.is_empty()
                && options.cors.is_none()
                && options.compression.is_none()
                && options.error_pages.is_none()
                && !options.task_tls;
            assert!(is_reviewed || is_old, "an old proxy can't serve `{key}`");
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let files = [
        "http: {middlewares: {m: {ipAllowList: {sourceRange: ['::1']}}}}",
        "[http.middlewares.m.compress]",
    ];
    let site = "routers.a.rule=Host(`a.io`) && (Path(`/`) || !ClientIP(`::1`))\nrouters.a.middlewares=m@file\n\
                services.a.loadbalancer.server.port=80";
    let other = "routers.b.rule=HostRegexp(`^a`) && PathRegexp(`^/b`)\nrouters.b.priority=99";
    files.map(|file| joined(&[file, site, other])).into()
}
