//! Runs small schedules, each in a process of its own, and shrinks and saves those that fail.

use crate::seeds::{child, for_each};
use parking_lot::Mutex;
use shoal_chaos::small::{Breach, Coverage, Report, Schedule, draw, shrink};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

/// Precedes the report in the output of a child process.
pub(crate) const REPORT: &str = "report: ";

/// A change of the code can shift a race by a few milliseconds. So a saved violation counts as gone
/// only if the same events pass with this many seeds.
const SAVED_ATTEMPTS: u64 = 8;

/// Runs a schedule in a child process.
pub(crate) fn run(schedule: &Schedule) -> Report {
    let mut command = child("child_process");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    process.stdin.take().unwrap().write_all(schedule.to_string().as_bytes()).unwrap();
    let output = process.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().find_map(|line| line.split_once(REPORT)) {
        Some((_, report)) if output.status.success() => serde_json::from_str(report).unwrap(),
        _ => {
            let detail = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
            Report { breaches: vec![Breach::unknown(Breach::CRASH, detail)], ..Report::default() }
        }
    }
}

/// The schedule of the seed or the file in `SHOAL_SCHEDULE`.
pub(crate) fn named() -> Schedule {
    let name = std::env::var("SHOAL_SCHEDULE").expect("SHOAL_SCHEDULE is set");
    name.parse().map_or_else(|_| read(Path::new(&name)), draw)
}

fn read(path: &Path) -> Schedule {
    let text = std::fs::read_to_string(path).unwrap();
    text.parse().unwrap_or_else(|err| panic!("{} is no schedule: {err}", path.display()))
}

/// What a search has found.
#[derive(Default)]
pub(crate) struct Findings {
    runs: u32,
    coverage: Coverage,
    /// By guarantee: how many violations the list explains, and the first seed with one.
    known: BTreeMap<String, (u64, u64)>,
    /// By seed: the first breach that the list does not explain.
    failures: BTreeMap<u64, Breach>,
}

/// Runs the schedules of these seeds in parallel, and prints the goals that they have reached.
pub(crate) fn search(seeds: impl Iterator<Item = u64> + Send, at_a_time: usize) -> Findings {
    let (findings, begun) = (Mutex::new(Findings::default()), Instant::now());
    for_each(seeds, at_a_time, |seed| {
        let report = run(&draw(seed));
        let mut findings = findings.lock();
        findings.runs += 1;
        findings.coverage.add(&report.reached);
        for breach in report.breaches.iter().filter(|breach| breach.is_known) {
            findings.known.entry(breach.rule.clone()).or_insert((0, seed)).0 += 1;
        }
        for breach in report.failures() {
            println!("seed {seed}: {breach}");
            findings.failures.entry(seed).or_insert_with(|| breach.clone());
        }
    });
    let findings = findings.into_inner();
    print!("schedules that have reached each goal:\n{}", findings.coverage);
    for (guarantee, (count, seed)) in &findings.known {
        println!("{count:>7} known violations of {guarantee}, as with seed {seed}");
    }
    let (runs, failed) = (findings.runs, findings.failures.len());
    let hourly = f64::from(runs) * 3_600.0 / begun.elapsed().as_secs_f64();
    println!("{failed} of {runs} schedules failed; {hourly:.0} an hour, {at_a_time} at a time");
    findings
}

impl Findings {
    /// Shrinks and saves the first failure of each guarantee.
    pub(crate) fn shrink_failures(&self) {
        let firsts = self.failures.iter().rev().map(|(seed, it)| (&it.rule, (*seed, it)));
        for (seed, breach) in BTreeMap::from_iter(firsts).into_values() {
            shrink_and_save(draw(seed), breach);
        }
    }

    /// Fails if a schedule has failed, or if there is a goal that none has reached.
    pub(crate) fn check(&self) {
        let seeds = Vec::from_iter(self.failures.keys());
        assert!(seeds.is_empty(), "seeds {seeds:?} failed: `cargo xtask simulate replay SEED`");
        let missing = self.coverage.missing();
        assert!(missing.is_empty(), "no schedule has reached {missing:?}: run more seeds");
    }
}

/// Simplifies a schedule for as long as it has this breach, and writes it below `target`. A breach
/// that the list does not explain must stay unexplained.
pub(crate) fn shrink_and_save(schedule: Schedule, breach: &Breach) {
    let same = |it: &Breach| it.rule == breach.rule && (breach.is_known || !it.is_known);
    let mut about = breach.detail.clone();
    let mut shrunk = shrink(schedule, |candidate| {
        let found = run(candidate).breaches.into_iter().find(same);
        found.map(|found| about = found.detail).is_some()
    });
    (shrunk.about, shrunk.violates) = (about, vec![breach.rule.clone()]);
    let name = format!("{}-{}.json", breach.rule, shrunk.seed);
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, shrunk.to_string()).unwrap();
    println!("{shrunk}repeat it with `cargo xtask simulate replay {}`", path.display());
}

/// Returns how the report differs from the schedule's expected result, if it does. A schedule that
/// expects a violation may also have other known violations.
pub(crate) fn evaluate(schedule: &Schedule, report: &Report) -> Option<String> {
    let is_saved_to_pass = !schedule.about.is_empty() && schedule.violates.is_empty();
    let is_expected =
        |it: &&Breach| schedule.violates.contains(&it.rule) || (it.is_known && !is_saved_to_pass);
    let unexpected = report.breaches.iter().find(|it| !is_expected(it));
    unexpected.map(|breach| format!("unexpected: {breach}")).or_else(|| {
        let gone = schedule.violates.iter().find(|rule| !report.breaks(rule))?;
        Some(format!("{gone} holds now. If the bug is fixed, remove it from `violates`"))
    })
}

/// Checks that every schedule in `chaos/schedules` has its expected result.
pub(crate) fn check_saved() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("schedules");
    let paths = Vec::from_iter(directory.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    assert!(!paths.is_empty(), "{} is empty", directory.display());
    let problems = Mutex::new(Vec::new());
    for_each(paths.iter(), 2, |path| {
        let mut schedule = read(path);
        assert!(!schedule.about.is_empty(), "{} does not say what it tests", path.display());
        let mut report = run(&schedule);
        for _ in 1..SAVED_ATTEMPTS {
            let is_found = schedule.violates.iter().all(|rule| report.breaks(rule));
            if is_found || report.failures().any(|it| !schedule.violates.contains(&it.rule)) {
                break;
            }
            schedule.seed += 1;
            report = run(&schedule);
        }
        println!("{} with seed {}: {report}", path.display(), schedule.seed);
        let problem = evaluate(&schedule, &report);
        problems.lock().extend(problem.map(|problem| format!("{}: {problem}", path.display())));
    });
    let problems = problems.into_inner();
    assert!(problems.is_empty(), "{problems:#?}");
}
