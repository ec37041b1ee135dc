//! Reports how long each phase of a run and each of the slowest tests took, and repeats the
//! messages of failed tests.

use crate::commands::root;
use std::time::Instant;

/// How many of the longest tests are shown.
const TESTS_SHOWN: usize = 30;
/// How many lines of a failed test's message are repeated.
const LINES_SHOWN: usize = 12;
/// The characters that XML escapes. The ampersand must be restored last.
const ENTITIES: [(&str, &str); 5] =
    [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
/// nextest writes the time of each test here, as `.config/nextest.toml` tells it.
const REPORT: &str = "target/nextest/default/junit.xml";

/// The lines of a table of phases. Phases may overlap, so each line also has its start.
pub(crate) struct Phases {
    begun: Instant,
    lines: Vec<(Instant, String)>,
}

impl Phases {
    pub(crate) fn new() -> Self {
        Self { begun: Instant::now(), lines: Vec::new() }
    }

    /// Does `work`, and notes how long it took and how much the whole machine idled meanwhile.
    pub(crate) fn time<T>(&mut self, name: &str, work: impl FnOnce() -> T) -> T {
        let (start, before) = (Instant::now(), Ticks::now());
        let result = work();
        let after = Ticks::now();
        let idle = 100.0 * (after.idle - before.idle) / (after.all - before.all).max(1.0);
        let [from, minutes] =
            [start - self.begun, start.elapsed()].map(|it| it.as_secs_f64() / 60.0);
        self.lines.push((start, format!("{from:6.1} {minutes:8.1} {idle:4.0} %  {name}")));
        result
    }

    /// Runs both at the same time, each to its end.
    pub(crate) fn side_by_side<A, B: Send>(
        &mut self,
        first: impl FnOnce(&mut Self) -> A,
        second: impl FnOnce(&mut Self) -> B + Send,
    ) -> (A, B) {
        let mut beside = Self { begun: self.begun, lines: Vec::new() };
        let results = std::thread::scope(|scope| {
            let second = scope.spawn(|| second(&mut beside));
            (first(self), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        self.lines.extend(beside.lines);
        results
    }

    pub(crate) fn print(mut self) {
        self.lines.sort();
        println!("\n start  minutes   idle  phase");
        self.lines.iter().for_each(|(_, line)| println!("{line}"));
        println!("{:15.1}         in all", self.begun.elapsed().as_secs_f64() / 60.0);
    }
}

/// The time of all cores since the boot, from the first line of proc_stat(5).
struct Ticks {
    /// The idle time, including the time spent waiting for a disk.
    idle: f64,
    all: f64,
}

impl Ticks {
    fn now() -> Self {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let fields =
            stat.split_whitespace().skip(1).take(8).filter_map(|it| it.parse::<f64>().ok());
        Self { idle: fields.clone().skip(3).take(2).sum(), all: fields.sum() }
    }
}

/// The value of an attribute of a test's element in nextest's report.
fn attribute<'a>(element: &'a str, name: &str) -> Option<&'a str> {
    element.split_once(&format!(" {name}=\""))?.1.split('"').next()
}

/// The element of each test in the report of nextest's last run.
fn reported_tests() -> Vec<String> {
    let report = std::fs::read_to_string(root().join(REPORT)).unwrap_or_default();
    report.split("<testcase").skip(1).map(str::to_owned).collect()
}

/// Prints the longest tests of nextest's last run.
pub(crate) fn print_longest_tests() {
    let elements = reported_tests();
    let tests = elements.iter().filter_map(|element| {
        Some((attribute(element, "time")?.parse::<f64>().ok()?, attribute(element, "name")?))
    });
    let mut tests: Vec<_> = tests.collect();
    tests.sort_by(|one, other| other.0.total_cmp(&one.0));
    println!("\nseconds  the longest of {} tests", tests.len());
    for (seconds, name) in tests.iter().take(TESTS_SHOWN) {
        println!("{seconds:7.0}  {name}");
    }
}

/// Prints how the message of each failed test ends. The daemons' logs follow each such message in
/// nextest's output, so a reader who has only the end of that output would not see it.
pub(crate) fn print_failures() {
    for element in reported_tests().iter().filter(|element| element.contains("<failure")) {
        println!("\nfailed: {}", attribute(element, "name").unwrap_or_default());
        let errors = element.split_once("<system-err>").unwrap_or_default().1;
        // Cut the message before the table of tasks that a failed test script prints, the
        // backtrace, or the daemons' logs.
        let ends = ["\nID   ", "stack backtrace:", "--- log of ", "</system-err>"];
        let end = ends.iter().filter_map(|end| errors.find(end)).min().unwrap_or(errors.len());
        let lines: Vec<_> = errors[..end].trim().lines().collect();
        for line in &lines[lines.len().saturating_sub(LINES_SHOWN)..] {
            let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
            let plain = ENTITIES.iter().fold(words, |text, (from, to)| text.replace(from, to));
            println!("  {plain:.160}");
        }
    }
}
