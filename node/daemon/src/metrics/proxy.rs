//! The metrics of this node's proxy.

use super::scrape::Scrape;
use prometheus_client::metrics::MetricType;
use shoal_model::route::proxy::{DURATION_BOUNDS_MS, ProxyCounters};

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

pub(super) fn write(counters: &ProxyCounters, out: &mut Scrape) {
    let routes: Vec<_> = counters.routes.iter().map(|(key, it)| (key.to_string(), it)).collect();
    out.family(
        MetricType::Counter,
        "shoal_route_responses",
        "Responses of this node's proxy, by route and class of status.",
        ["route", "code"],
        routes.iter().flat_map(|(route, it)| {
            CLASSES.into_iter().zip(it.responses).map(|(code, n)| ([route.as_str(), code], n))
        }),
    );
    out.histograms(
        "shoal_route_duration_seconds",
        "Time from receiving a request until its response headers.",
        "route",
        &DURATION_BOUNDS_MS.map(|ms| ms as f64 / 1e3),
        routes.iter().map(|(route, it)| {
            (route.as_str(), &it.durations[..], it.duration_sum_us as f64 / 1e6)
        }),
    );
}
