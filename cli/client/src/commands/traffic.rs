//! `shoal route traffic`: the history of requests as a table with small charts.

use super::usage::{CHART_POINTS, STEPS, chart, span};
use crate::args::usage::TrafficArgs;
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::{human, list};
use shoal_wire::v1::route_traffic::{ROUTE_TRAFFIC, TrafficQuery, TrafficSeries};

pub(super) async fn traffic(client: &Client, args: TrafficArgs) -> Result<()> {
    let TrafficArgs { route, service, history } = args;
    let (seconds, until) = span(&history)?;
    let name = route.clone().or_else(|| service.clone());
    let query = TrafficQuery { route, service, seconds: Some(seconds), until, points: Some(STEPS) };
    let traffic = client.v1(&ROUTE_TRAFFIC, &[]).query(&query).send().await?;
    for node in &traffic.silent_nodes {
        eprintln!(
            "WARNING: the requests handled by node `{}` are missing: {}",
            node.name, node.error
        );
    }
    if traffic.truncated {
        eprintln!(
            "WARNING: the routes with the least traffic are omitted: specify a route or \
             `--service`"
        );
    }
    if history.format.is_some() {
        return print(&(serde_json::to_string(&traffic).map_err(protocol)? + "\n"));
    }
    if traffic.series.is_empty() {
        let whose = name.map(|name| format!(" of `{name}`")).unwrap_or_default();
        let text = format!("no request{whose} was recorded in that time: try an earlier `--since`");
        return Err(CliError::refused(&text));
    }
    print(&table(&traffic.series))
}

fn table(all: &[TrafficSeries]) -> String {
    let head = [
        "ROUTE",
        "SERVICE",
        "VERSION",
        "REQUESTS",
        "TOTAL",
        "4XX",
        "5XX",
        "ABANDONED",
        "P50 / P95 / P99",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(all.iter().map(row));
    list::aligned(rows, 0)
}

fn row(series: &TrafficSeries) -> Vec<String> {
    let total = series.total;
    let with_share = |count: u64| match count {
        0 => "0".to_owned(),
        _ => format!("{count} ({:.1}%)", count as f64 * 100.0 / total.requests as f64),
    };
    let bars = series.requests.chunks(series.requests.len().div_ceil(CHART_POINTS as usize).max(1));
    let sums = bars.map(|steps| steps.iter().copied().fold(0, u64::saturating_add));
    vec![
        series.route.clone(),
        series.service.clone(),
        match series.version {
            None => "(proxy)".to_owned(),
            Some(0) => "(unknown)".to_owned(),
            Some(number) => number.to_string(),
        },
        chart(&Vec::from_iter(sums.map(|sum| (sum > 0).then_some(sum)))),
        total.requests.to_string(),
        with_share(total.client_errors),
        with_share(total.errors),
        with_share(total.abandoned),
        [total.p50_ms, total.p95_ms, total.p99_ms].map(human::milliseconds).join(" / "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::route_traffic::TrafficTotal;

    #[test]
    fn a_row_has_a_chart_with_gaps_the_shares_of_errors_and_the_times() {
        let total = TrafficTotal {
            requests: 80,
            errors: 2,
            p50_ms: 10,
            p95_ms: 250,
            p99_ms: 2_500,
            ..TrafficTotal::default()
        };
        let series = TrafficSeries {
            version: Some(3),
            total,
            requests: vec![0, 70, 10],
            ..TrafficSeries::default()
        };
        assert_eq!(
            row(&series)[2..],
            ["3", "·█▂", "80", "0", "2 (2.5%)", "0", "10ms / 250ms / 2.5s"]
        );
    }
}
