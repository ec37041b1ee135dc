//! A client's observations, as a JSON object whose values are numbers, strings, or maps of counts
//! by name.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A builder for a JSON report.
#[derive(Default)]
pub(crate) struct Report(Vec<String>);

impl Report {
    pub(crate) fn number(mut self, name: &str, value: u128) -> Self {
        self.0.push(format!("\"{name}\":{value}"));
        self
    }

    pub(crate) fn text(mut self, name: &str, value: &str) -> Self {
        self.0.push(format!("\"{name}\":{}", quoted(value)));
        self
    }

    pub(crate) fn counts(mut self, name: &str, counts: &BTreeMap<String, u64>) -> Self {
        let fields: Vec<String> =
            counts.iter().map(|(key, count)| format!("{}:{count}", quoted(key))).collect();
        self.0.push(format!("\"{name}\":{{{}}}", fields.join(",")));
        self
    }

    pub(crate) fn print(self) {
        println!("{{{}}}", self.0.join(","));
    }
}

fn quoted(text: &str) -> String {
    let escaped: String = text
        .chars()
        .map(|c| match c {
            '"' | '\\' => format!("\\{c}"),
            c if c.is_control() => " ".to_owned(),
            c => c.to_string(),
        })
        .collect();
    format!("\"{escaped}\"")
}

/// Tracks the longest interval in which nothing was received.
pub(crate) struct Silence {
    last: Instant,
    longest: Duration,
}

impl Silence {
    pub(crate) fn new() -> Self {
        Self { last: Instant::now(), longest: Duration::ZERO }
    }

    /// Records that something was received, which ends the current interval.
    pub(crate) fn broken(&mut self) {
        let now = Instant::now();
        self.longest = self.longest.max(now - self.last);
        self.last = now;
    }

    pub(crate) fn longest_ms(&self) -> u128 {
        self.longest.as_millis()
    }
}
