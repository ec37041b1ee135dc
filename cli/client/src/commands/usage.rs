//! `shoal usage`: the history of usage as a table with small charts.

use crate::args::usage::{SpanArgs, UsageArgs};
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::human::{self, binary_size, natural_order};
use crate::render::list;
use crate::spec::parse;
use shoal_model::Timestamp;
use shoal_wire::v1::usage_history::{USAGE_HISTORY, UsageHistory, UsageQuery, UsageSeries};
use std::time::SystemTime;

/// The width of a chart in characters.
pub(super) const CHART_POINTS: u32 = 20;
/// How many data points a table requests. There are many per chart character, so that the table's
/// peak and latest values are more precise than its charts.
pub(super) const STEPS: u32 = CHART_POINTS * 18;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const DAY_S: u32 = 24 * 3_600;

pub(crate) async fn usage(client: &Client, args: UsageArgs) -> Result<()> {
    let UsageArgs { node, stack, service, task, container, history: args } = args;
    let (seconds, until) = span(&args)?;
    let points = Some(STEPS);
    let name = [&stack, &service, &task, &container].into_iter().find_map(Clone::clone);
    let query =
        UsageQuery { node, stack, service, task, container, seconds: Some(seconds), until, points };
    let history = client.v1(&USAGE_HISTORY, &[]).query(&query).send().await?;
    for node in &history.silent_nodes {
        eprintln!("WARNING: the usage of `{}` is missing: {}", node.name, node.error);
    }
    if args.format.is_some() {
        return print(&(serde_json::to_string(&history).map_err(protocol)? + "\n"));
    }
    if history.total.milli_cpus.iter().all(Option::is_none) {
        let whose = name.map(|name| format!(" of `{name}`")).unwrap_or_default();
        let text = if history.silent_nodes.is_empty() {
            format!("no usage{whose} was recorded in that time: try an earlier `--since`")
        } else {
            format!(
                "no usage{whose} is known: each node stores its own history, so try again when \
                 the node is reachable"
            )
        };
        return Err(CliError::refused(&text));
    }
    print(&table(&history))
}

/// The length of the time span in seconds, and its end in seconds since 1970 unless that is now.
pub(super) fn span(args: &SpanArgs) -> Result<(u32, Option<u64>)> {
    let now: Timestamp = SystemTime::now().into();
    let time = |flag: &str, text: &str| {
        let expected = "a span such as 30m, or a time such as 2026-01-02T15:04";
        local_time::parse(text, now).ok_or_else(|| parse::invalid(flag, text, expected))
    };
    let until = args.until.as_deref().map(|text| time("--until", text)).transpose()?;
    let seconds =
        u32::try_from(until.unwrap_or(now).seconds() - time("--since", &args.since)?.seconds());
    let seconds = seconds.ok().filter(|seconds| (1..=DAY_S).contains(seconds));
    let expected = "a time at most 24h before the end";
    let seconds = seconds.ok_or_else(|| parse::invalid("--since", &args.since, expected))?;
    let until = until.map(|time| time.seconds().max(0).unsigned_abs());
    Ok((seconds, until))
}

fn table(history: &UsageHistory) -> String {
    let head =
        ["NAME", "CPU", "MEAN / PEAK", "MEMORY", "PEAK", "NET IN / OUT", "READ / WRITE", "DISK"];
    let mut parts: Vec<_> = history.parts.iter().collect();
    parts.sort_by_key(|part| natural_order(&part.name));
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(parts.iter().map(|part| row(&part.name, part)));
    let total = row("(total)", &history.total);
    if rows.len() != 2 || rows[1][1..] != total[1..] {
        rows.push(total);
    }
    // Drop the disk column if there is no disk data. Only machines report disk usage.
    if peak(&history.total.disk_total_bytes) == 0 {
        rows.iter_mut().for_each(|row| row.truncate(head.len() - 1));
    }
    list::aligned(rows, 0)
}

fn row(name: &str, series: &UsageSeries) -> Vec<String> {
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let percent = |milli_cpus: u64| format!("{}.{}%", milli_cpus / 10, milli_cpus % 10);
    let rates = |columns: [&Vec<Option<u64>>; 2]| {
        columns.map(|column| human::size(signed(mean(column))) + "/s").join(" / ")
    };
    let last = |column: &Vec<Option<u64>>| column.iter().rev().find_map(|it| *it).unwrap_or(0);
    let disk = [&series.disk_bytes, &series.disk_total_bytes].map(last);
    vec![
        name.to_owned(),
        chart(&series.milli_cpus),
        [mean(&series.milli_cpus), peak(&series.milli_cpus)].map(percent).join(" / "),
        chart(&series.memory_bytes),
        binary_size(signed(peak(&series.memory_bytes))),
        rates([&series.received_bytes_per_second, &series.sent_bytes_per_second]),
        rates([&series.read_bytes_per_second, &series.written_bytes_per_second]),
        if disk[1] == 0 { String::new() } else { disk.map(signed).map(human::size).join(" / ") },
    ]
}

fn peak(column: &[Option<u64>]) -> u64 {
    column.iter().copied().flatten().max().unwrap_or(0)
}

fn mean(column: &[Option<u64>]) -> u64 {
    let known = column.iter().copied().flatten();
    known.clone().fold(0, u64::saturating_add) / known.count().max(1) as u64
}

/// Draws a bar chart. Each bar shows the maximum of its steps, on a scale from zero to the overall
/// maximum. Missing data is shown as a dot.
pub(super) fn chart(column: &[Option<u64>]) -> String {
    let top = u128::from(peak(column).max(1));
    let bar = |steps: &[Option<u64>]| match steps.iter().flatten().max() {
        Some(value) => BARS[((u128::from(*value) * 7 + top / 2) / top) as usize],
        None => '·',
    };
    column.chunks(column.len().div_ceil(CHART_POINTS as usize).max(1)).map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_charts_with_gaps_and_no_total_of_a_single_part() {
        let part = UsageSeries {
            name: "web.1".to_owned(),
            milli_cpus: vec![Some(0), None, Some(1_500), Some(750)],
            memory_bytes: vec![Some(1 << 20), None, Some(2 << 20), Some(2 << 20)],
            sent_bytes_per_second: vec![Some(3_000), None, Some(0), Some(0)],
            ..UsageSeries::default()
        };
        let history = UsageHistory { total: part.clone(), parts: vec![part], ..Default::default() };
        assert_eq!(
            table(&history),
            "NAME    CPU    MEAN / PEAK      MEMORY   PEAK   NET IN / OUT   READ / WRITE\n\
             web.1   ▁·█▅   75.0% / 150.0%   ▅·██     2MiB   0B/s / 1kB/s   0B/s / 0B/s\n"
        );
    }
}
