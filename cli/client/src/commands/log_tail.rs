//! Applies `--tail` to a whole service or stack. The daemon applies it to each container
//! separately, including containers that exited long ago.

use shoal_wire::v1::log::LogLine;
use std::collections::{HashMap, VecDeque};

/// Keeps the last of the lines that it receives. They must arrive in time order.
#[derive(Default)]
pub(super) struct LogTail {
    lines_max: u64,
    lines: VecDeque<LogLine>,
    /// The time of the newest line, by the id of each task and of each node. The clocks of two
    /// nodes can't be compared.
    newest: HashMap<String, String>,
}

impl LogTail {
    pub(super) fn new(lines_max: u64) -> Self {
        Self { lines_max, ..Self::default() }
    }

    pub(super) fn push(&mut self, line: LogLine) {
        self.newest
            .extend([&line.task_id, &line.node_id].map(|id| (id.clone(), line.time.clone())));
        self.lines.push_back(line);
        if self.lines.len() as u64 > self.lines_max {
            self.lines.pop_front();
        }
    }

    pub(super) fn take(&mut self) -> VecDeque<LogLine> {
        std::mem::take(&mut self.lines)
    }

    /// Whether a line from a later response was written after this tail.
    pub(super) fn precedes(&self, line: &LogLine) -> bool {
        let newest = self.newest.get(&line.task_id).or_else(|| self.newest.get(&line.node_id));
        newest.is_none_or(|time| *time < line.time)
    }
}
