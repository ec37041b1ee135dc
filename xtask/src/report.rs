//! Runs the benchmarks of docs/reference/measurements.md, and writes that page's table and chart.
//!
//! The benchmarks append their results to a file, as lines of `WHAT<tab>WHO<tab>VALUE`, and the
//! versions of the measured programs as `version<tab>TEXT`. The results that the page uses are kept
//! in `measurements.tsv`, whose lines with `#` say where they were measured.

use crate::commands::{cargo, example, output, root, run, sealed};
use crate::machine::require_root;
use crate::tools;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

const BEGIN: &str =
    "<!-- `cargo xtask bench report` writes everything from here to the next comment. -->\n";
const END: &str = "<!-- The end of the generated part. -->\n";

/// The programs that the benchmarks of the page take from the `PATH`.
#[rustfmt::skip]
const PROGRAMS: &[&str] = &[
    "dockerd", "docker", "containerd", "runc", "iptables", "docker-registry", "skopeo", "curl",
    "iperf3", "wireguard-go", "wg", "etcd",
];

/// The arguments of `cargo xtask bench`, the title, the figure's name in the results, its unit, and
/// the rival's name there.
type Row = (&'static str, &'static str, &'static str, &'static str, &'static str);

#[rustfmt::skip]
const ROWS: &[Row] = &[
    ("cluster network", "Start 1 task on an overlay", "start 1 on an overlay", "ms", "swarm"),
    ("cluster network", "Start 10 tasks on an overlay", "start 10 on an overlay", "ms", "swarm"),
    ("cluster network", "Start 50 tasks on an overlay", "start 50 on an overlay", "ms", "swarm"),
    ("stack", "Deploy 10 services, 30 tasks", "stack deploy", "ms", "swarm"),
    ("stack", "Remove them", "stack remove", "ms", "swarm"),
    ("updates 10", "Update 10 replicas under load", "update of 10, dnsrr", "ms", "swarm"),
    ("updates 100", "Update 100 replicas under load", "update of 100, dnsrr", "ms", "swarm"),
    ("drain", "Requests that fail during a drain", "failed during a drain", "requests", "swarm"),
    ("quorum", "Time without a quorum in a release of etcd", "without a quorum", "ms", "swarm"),
    ("nomad", "Start 1 task on one node", "start 1 on one node", "ms", "nomad"),
    ("nomad", "Start 10 tasks on one node", "start 10 on one node", "ms", "nomad"),
    ("nomad", "Start 50 tasks on one node", "start 50 on one node", "ms", "nomad"),
    ("creates", "Create a service among 10", "create among 10", "ms", "swarm"),
    ("creates", "Create a service among 3,000", "create among 3000", "ms", "swarm"),
    ("creates", "List 3,000 services", "list 3000 with status", "ms", "swarm"),
    ("run", "Run and remove a container", "run --rm --network bridge busybox:latest true", "ms", "docker"),
    ("run", "Run a command in a container", "exec sleeper true", "ms", "docker"),
    ("run", "Start 100 containers", "starts up to 100", "per s", "docker"),
    ("run", "List 300 containers", "ps", "ms", "docker"),
    ("dockerfile", "Build 10 steps, no cache", "build, cold", "ms", "docker, BuildKit"),
    ("images", "Load an image of 250 MB", "load", "ms", "docker"),
    ("images", "Commit a third of it", "commit", "ms", "docker"),
    ("images", "Pull 250 MB", "pull", "ms", "docker"),
    ("images", "Push a new image of 250 MB", "push", "ms", "docker"),
    ("images", "Push a new image of 250 MB", "push", "ms", "skopeo"),
    ("overlay traffic", "TCP between two hosts", "TCP, 1 stream", "Mbit/s", "wireguard-go"),
    ("overlay traffic", "TCP, rival not encrypted", "TCP, 1 stream", "Mbit/s", "swarm"),
    ("idle five", "CPU of five idle nodes", "five idle nodes", "%", "swarm"),
    ("idle five", "Memory of five idle nodes", "memory of five idle nodes", "MiB", "swarm"),
    ("nomad", "CPU of one idle node", "CPU of one idle node", "%", "nomad"),
    ("nomad", "Memory of one idle node", "memory of one idle node", "MiB", "nomad"),
    ("failover", "Replace the tasks of a dead worker", "worker, Kill", "ms", ""),
    ("failover", "Write again after the leader dies", "leader, Kill", "ms", ""),
    ("run", "Memory of an idle daemon", "daemon of worker1, 0 containers on worker1", "MiB", ""),
    ("run", "Memory for each container", "shim, 100 containers on worker1", "MiB", ""),
];

fn file(extension: &str) -> PathBuf {
    root().join("docs/reference/measurements").with_extension(extension)
}

/// Runs every benchmark once. Fails if a product to compare with is missing, and then leaves the
/// page unchanged.
pub(crate) fn measure_and_write() -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for name in PROGRAMS {
        let is_found = std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
        ensure!(is_found, "put `{name}` on the PATH: see `{}`", file("md").display());
    }
    let nomad = tools::nomad();
    run(Command::new(&nomad).arg("version"))
        .context("install micromamba, or set SHOAL_BENCH_NOMAD")?;
    let program = build_measurer()?;
    let raw = root().join("target/figures.tsv");
    std::fs::write(&raw, "")?;
    let mut done = BTreeSet::new();
    for (bench, ..) in ROWS.iter().filter(|row| done.insert(row.0)) {
        run(sealed(&program)
            .args(bench.split(' '))
            .env("SHOAL_BENCH_NOMAD", &nomad)
            .env("SHOAL_BENCH_BRIEF", "1")
            .env("SHOAL_BENCH_FIGURES", &raw))?;
    }
    let results = std::fs::read_to_string(raw)?;
    let mut kept = format!("# {}\n", describe(&results)?);
    for (_, _, what, _, rival) in ROWS {
        for who in ["shoal", *rival].into_iter().filter(|who| !who.is_empty()) {
            writeln!(kept, "{what}\t{who}\t{}", figure(&results, what, who)?)?;
        }
    }
    std::fs::write(file("tsv"), kept)?;
    write()
}

/// Says when and where `results` were measured, and which versions the programs stated.
fn describe(results: &str) -> Result<String> {
    let script = r#"echo "$(date -I): $(nproc) ×$(grep -m1 'model name' /proc/cpuinfo | cut -d: -f2), Linux $(uname -r)""#;
    let machine = output(Command::new("sh").args(["-c", script]))?;
    let mut seen = BTreeSet::new();
    let versions = results.lines().filter_map(|line| line.strip_prefix("version\t"));
    let versions: Vec<_> = versions.filter(|version| seen.insert(*version)).collect();
    Ok(format!("All figures are from one run on {machine}. Versions: {}.", versions.join("; ")))
}

/// Runs only the benchmark that compares Shoal with Nomad.
pub(crate) fn beside_nomad(times: &[&str]) -> Result<()> {
    run(measurer()?.arg("nomad").args(times).env("SHOAL_BENCH_NOMAD", tools::nomad()))
}

/// Writes the table and the chart from `measurements.tsv`. Rows that are newer than that file are
/// left out.
pub(crate) fn write() -> Result<()> {
    let results = std::fs::read_to_string(file("tsv"))?;
    let mut table =
        "| what | Shoal | rival | ratio | `cargo xtask bench …` |\n|---|--:|---|--:|---|\n"
            .to_owned();
    let mut bars = Vec::new();
    let is_measured = |what| results.lines().any(|line| line.split('\t').next() == Some(what));
    for (bench, title, what, unit, rival) in ROWS.iter().filter(|row| is_measured(row.2)) {
        let ours = figure(&results, what, "shoal")?;
        let mut comparison = " | ".to_owned();
        if !rival.is_empty() {
            let name = shown_name(rival);
            let theirs = figure(&results, what, rival)?;
            let (ratio, label) = compare(ours, theirs, unit);
            let cell = ratio.map_or("n/a".to_owned(), shown_ratio);
            comparison = format!("{name}: {} | {cell}", shown(theirs, unit));
            bars.push(Bar { title: format!("{title} ({name})"), ratio, label });
        }
        writeln!(table, "| {title} | {} | {comparison} | `{bench}` |", shown(ours, unit))?;
    }
    let notes = results.lines().filter_map(|line| Some(line.strip_prefix('#')?.trim()));
    let notes = notes.collect::<Vec<_>>().join("\n");
    let page = std::fs::read_to_string(file("md"))?;
    let (before, rest) = page
        .split_once(BEGIN)
        .context("the page lacks the comment that starts the generated part")?;
    let (_, after) =
        rest.split_once(END).context("the page lacks the comment that ends the generated part")?;
    std::fs::write(file("md"), format!("{before}{BEGIN}\n{table}\n{notes}\n\n{END}{after}"))?;
    Ok(std::fs::write(file("svg"), chart(&bars)?)?)
}

/// A row of the chart. Without a ratio it has only its label.
struct Bar {
    title: String,
    ratio: Option<f64>,
    label: String,
}

/// Returns how many times as good Shoal's figure is, and a label for the chart. If a figure is 0,
/// there is no ratio, and the label has both figures.
fn compare(ours: f64, theirs: f64, unit: &str) -> (Option<f64>, String) {
    if ours == 0.0 || theirs == 0.0 {
        return (None, format!("Shoal: {}, rival: {}", shown(ours, unit), shown(theirs, unit)));
    }
    let ratio = if matches!(unit, "per s" | "Mbit/s") { ours / theirs } else { theirs / ours };
    (Some(ratio), shown_ratio(ratio))
}

/// The first result with that name.
fn figure(results: &str, what: &str, who: &str) -> Result<f64> {
    let start = format!("{what}\t{who}\t");
    let value = results.lines().find_map(|line| line.strip_prefix(&start));
    Ok(value.with_context(|| format!("`{what}` was not measured for `{who}`"))?.parse()?)
}

fn shown_name(rival: &str) -> &str {
    match rival {
        "swarm" => "Swarm",
        "nomad" => "Nomad",
        "docker" => "Docker",
        "docker, BuildKit" => "BuildKit",
        other => other,
    }
}

fn shown(value: f64, unit: &str) -> String {
    match unit {
        "requests" => format!("{value:.0}"),
        "ms" if value >= 1_000.0 => format!("{:.1} s", value / 1_000.0),
        _ if value >= 90.0 || value == 0.0 => format!("{value:.0} {unit}"),
        "%" if value < 1.0 => format!("{value:.2} %"),
        _ => format!("{value:.1} {unit}"),
    }
}

fn shown_ratio(ratio: f64) -> String {
    let decimals = if ratio < 1.0 { 2 } else { usize::from(ratio < 10.0) };
    format!("{ratio:.decimals$}×")
}

/// Bars on a logarithmic scale that start at the ratio 1, so that a loss looks as large as an equal
/// gain.
fn chart(bars: &[Bar]) -> Result<String> {
    let x = |ratio: f64| 470.0 + 150.0 * ratio.clamp(0.07, 70.0).log10();
    let bottom = 44 + 24 * bars.len();
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 790 {}' font-family='sans-serif' font-size='13' fill='#222'>\n\
         <rect width='100%' height='100%' rx='6' fill='#fff'/>\n\
         <text x='16' y='26' font-weight='bold'>Shoal's speed as a multiple of the rival's (logarithmic scale)</text>\n",
        bottom + 28
    );
    for tick in [0.1, 0.3, 1.0, 3.0, 10.0, 30.0] {
        let x = x(tick);
        let color = if tick == 1.0 { "#222" } else { "#ddd" };
        writeln!(svg, "<path d='M{x:.0} 40V{bottom}' stroke='{color}'/>")?;
        writeln!(svg, "<text x='{x:.0}' y='{}' text-anchor='middle'>{tick}×</text>", bottom + 16)?;
    }
    for (Bar { title, ratio, label }, y) in bars.iter().zip((46..).step_by(24)) {
        let ratio = ratio.unwrap_or(1.0);
        let left = x(ratio.min(1.0));
        let right = x(ratio.max(1.0));
        let color = if ratio < 1.0 { "#d9822b" } else { "#2b7bba" };
        writeln!(svg, "<text x='16' y='{}'>{title}</text>", y + 13)?;
        writeln!(svg, "<path d='M{left:.0} {y}H{right:.0}v16H{left:.0}z' fill='{color}'/>")?;
        writeln!(svg, "<text x='{:.0}' y='{}'>{label}</text>", right + 6.0, y + 13)?;
    }
    Ok(svg + "</svg>\n")
}

/// The command that runs a benchmark.
pub(crate) fn measurer() -> Result<Command> {
    Ok(sealed(build_measurer()?))
}

/// Builds the product and the program `measure` in one call, so that they share every crate.
/// Returns the path of `measure`.
///
/// If `SHOAL_BIN` names the product, the long `dist` build is skipped. `measure` is then the one
/// that `SHOAL_BENCH_MEASURE` names, or else its quick build.
fn build_measurer() -> Result<PathBuf> {
    require_root()?;
    if std::env::var_os("SHOAL_BIN").is_some() {
        if let Some(program) = std::env::var_os("SHOAL_BENCH_MEASURE") {
            return Ok(program.into());
        }
        run(&mut cargo(&["build", "--workspace", "--example", "measure"]))?;
        return example("measure", "debug");
    }
    let mut build = cargo(&["build", "--profile", "dist", "--package", "shoal-cli", "--package"]);
    run(build.args(["shoal-benches", "--bin", "shoal", "--example", "measure"]))?;
    example("measure", "dist")
}
