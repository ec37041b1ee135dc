//! The steps of a running build, in the two styles of `docker buildx build --progress`.

use crate::render::human::size;
use shoal_wire::docker::progress::{Message, StepEvent};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Lines of output that a terminal shows below a running step.
const TAIL_LINES_MAX: usize = 6;
/// A longer line of output is split.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Turns the daemon's messages into text. Times are counted from the start of the build.
#[derive(Default)]
pub(crate) struct Steps {
    /// The terminal's rows and columns. `None` selects plain line-by-line output.
    pub(crate) terminal: Option<(usize, usize)>,
    running: BTreeMap<usize, Step>,
    finished: usize,
    /// The step that printed the last line in plain output.
    shown: Option<usize>,
    /// Permanent lines that the next [`Self::draw`] prints.
    lasting: String,
    /// The number of temporary lines at the bottom of the terminal, which the next [`Self::draw`]
    /// replaces.
    passing: usize,
    warnings: Vec<String>,
    /// The platform's name with a separating space, or nothing if the build has only one platform.
    platform: String,
}

#[derive(Default)]
struct Step {
    title: String,
    start: Duration,
    is_cached: bool,
    /// The step's incomplete last line of output.
    partial: String,
    tail: VecDeque<String>,
    /// The state of a download.
    transfer: String,
}

impl Steps {
    /// Updates the state with one progress message from the daemon.
    pub(crate) fn hear(&mut self, message: &Message, now: Duration) {
        let Some((id, ref event)) = message.step else { return };
        match event {
            StepEvent::Platform(name) => self.platform = format!("{name} "),
            StepEvent::Started { of, instruction } => {
                // Forget that this step's title was printed, because step numbers restart for each
                // platform.
                self.shown = self.shown.filter(|shown| *shown != id);
                let title = format!("[{}{id}/{of}] {instruction}", self.platform);
                self.running.insert(id, Step { title, start: now, ..Step::default() });
                self.plain(id, None);
            }
            StepEvent::Cached => {
                self.running.entry(id).and_modify(|step| step.is_cached = true);
            }
            StepEvent::Running => {
                self.running.entry(id).and_modify(|step| step.is_cached = false);
            }
            StepEvent::Output(words) => self.output(id, words, now),
            StepEvent::Pull => {
                let line = format!("{} {}", message.id, message.status);
                let detail = message.progress_detail.clone().unwrap_or_default();
                match [detail.current, detail.total].map(Option::unwrap_or_default) {
                    [0, _] => self.output(id, &format!("{}\n", line.trim()), now),
                    [done, total] => {
                        let line = format!("{line} {} / {}", size(done), size(total));
                        self.running.entry(id).and_modify(|step| step.transfer = line);
                    }
                }
            }
            StepEvent::Warning(words) => self.warnings.push(words.to_owned()),
            StepEvent::Waiting(words) => self.lasting.extend([words.as_str(), "\n"]),
            StepEvent::Finished => self.finish(id, now, None),
        }
    }

    /// Returns the text to print now.
    pub(crate) fn draw(&mut self, now: Duration) -> String {
        let Some((rows, _)) = self.terminal else { return std::mem::take(&mut self.lasting) };
        let mut lines = Vec::new();
        for step in self.running.values() {
            lines.push(self.timed(&step.title, now.saturating_sub(step.start)));
            let below = step.tail.iter().chain([&step.partial, &step.transfer]);
            lines.extend(
                below
                    .filter(|line| !line.is_empty())
                    .map(|line| self.fitted(&format!(" => => # {line}"), 1)),
            );
        }
        // Limit the lines to the terminal's height, because a line that has scrolled off the screen
        // can't be redrawn.
        lines.truncate(rows.saturating_sub(2));
        let done = self.finished;
        let all = self.finished + self.running.len();
        lines.push(
            self.fitted(&format!("[+] Building {:.1}s ({done}/{all})", now.as_secs_f64()), 1),
        );
        let erase = match std::mem::replace(&mut self.passing, lines.len()) {
            0 => String::new(),
            count => format!("\x1b[{count}A\r\x1b[J"),
        };
        format!("{erase}{}{}\n", std::mem::take(&mut self.lasting), lines.join("\n"))
    }

    /// Marks the steps that are still running as stopped, and returns the final output.
    pub(crate) fn end(mut self, now: Duration) -> String {
        while let Some(&id) = self.running.keys().next() {
            self.finish(id, now, Some("STOPPED"));
        }
        let mut out = self.draw(now);
        if let count @ 1.. = self.warnings.len() {
            out += &format!("\n {count} warning{} found:\n", if count == 1 { "" } else { "s" });
        }
        self.warnings.iter().fold(out, |out, text| out + " - " + text + "\n")
    }

    fn output(&mut self, id: usize, words: &str, now: Duration) {
        for piece in words.split_inclusive('\n') {
            let Some(step) = self.running.get_mut(&id) else { return };
            step.partial += piece.trim_end_matches('\n');
            if piece.ends_with('\n') || step.partial.len() > LINE_BYTES_MAX {
                let line = std::mem::take(&mut step.partial);
                let time = now.saturating_sub(step.start);
                let timed = format!("{:.3} {line}", time.as_secs_f64());
                step.transfer.clear();
                step.tail.push_back(line);
                step.tail.drain(..step.tail.len().saturating_sub(TAIL_LINES_MAX));
                self.plain(id, Some(&timed));
            }
        }
    }

    fn finish(&mut self, id: usize, now: Duration, mark: Option<&str>) {
        let Some(step) = self.running.get(&id) else { return };
        let time = now.saturating_sub(step.start);
        let mark = mark.or(step.is_cached.then_some("CACHED"));
        if self.terminal.is_some() {
            let title = mark.map_or(step.title.clone(), |mark| format!("{mark} {}", step.title));
            self.lasting += &(self.timed(&title, time) + "\n");
        } else if !step.partial.is_empty() {
            self.output(id, "\n", now);
        }
        self.plain(id, Some(mark.unwrap_or(&format!("DONE {:.1}s", time.as_secs_f64()))));
        self.running.remove(&id);
        self.finished += 1;
    }

    /// Adds a line in the plain style. The step's title is printed first if the previous line
    /// belonged to another step.
    fn plain(&mut self, id: usize, line: Option<&str>) {
        let (None, Some(step)) = (self.terminal, self.running.get(&id)) else { return };
        if self.shown != Some(id) {
            let gap = if self.shown.replace(id).is_some() { "\n" } else { "" };
            self.lasting += &format!("{gap}#{id} {}\n", step.title);
        }
        self.lasting.extend(line.map(|line| format!("#{id} {line}\n")));
    }

    fn timed(&self, title: &str, time: Duration) -> String {
        let time = format!(" {:.1}s", time.as_secs_f64());
        self.fitted(&format!(" => {title}"), time.len() + 1) + &time
    }

    /// Truncates or pads a line to the terminal's width minus `spare` columns, and removes any
    /// characters that would move the cursor.
    fn fitted(&self, line: &str, spare: usize) -> String {
        let mut left = self.terminal.map_or(0, |(_, columns)| columns).saturating_sub(spare);
        let mut chars = line.trim_end().rsplit('\r').next().unwrap_or(line).chars();
        let mut out = String::new();
        while let Some(c) = chars.next() {
            // The scripts of East Asia and most symbols take two columns.
            let width = if c < '\u{1100}' { 1 } else { 2 };
            match c {
                '\x1b' => drop(chars.find(char::is_ascii_alphabetic)),
                _ if width > left => break,
                _ => {
                    out.push(if c.is_control() { ' ' } else { c });
                    left -= width;
                }
            }
        }
        out + &" ".repeat(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(terminal: Option<(usize, usize)>) -> [String; 2] {
        let mut steps = Steps { terminal, ..Steps::default() };
        let at = Duration::from_secs;
        let started = |text: &str| StepEvent::Started { of: 2, instruction: text.into() };
        for (second, step, event) in [
            (0, 1, started("COPY a b")),
            (0, 2, started("RUN make everything there is")),
            (1, 2, StepEvent::Output("o".into())),
            (1, 2, StepEvent::Output("ne\n\x1b[1mtwo".into())),
            (1, 1, StepEvent::Cached),
            (1, 1, StepEvent::Finished),
            (1, 0, StepEvent::Warning("careful".into())),
        ] {
            steps.hear(&Message { step: Some((step, event)), ..Message::default() }, at(second));
        }
        [steps.draw(at(2)), steps.end(at(3))]
    }

    #[test]
    fn plain_lines_name_their_step() {
        let copy = "#1 [1/2] COPY a b\n";
        let run = "\n#2 [2/2] RUN make everything there is\n";
        assert_eq!(
            shown(None).concat(),
            format!(
                "{copy}{run}#2 1.000 one\n\n{copy}#1 CACHED\n{run}#2 3.000 \x1b[1mtwo\n#2 STOPPED\n\n 1 warning found:\n - careful\n"
            )
        );
    }

    #[test]
    fn a_terminal_redraws_only_what_still_runs() {
        let [first, last] = shown(Some((24, 32)));
        assert_eq!(
            first.lines().map(str::trim_end).collect::<Vec<_>>(),
            [
                " => CACHED [1/2] COPY a b  1.0s",
                " => [2/2] RUN make everyth 2.0s",
                " => => # one",
                " => => # two",
                "[+] Building 2.0s (1/2)"
            ]
        );
        assert!(last.starts_with("\x1b[4A\r\x1b[J => STOPPED [2/2] RUN make 3.0s\n"), "{last:?}");
    }
}
