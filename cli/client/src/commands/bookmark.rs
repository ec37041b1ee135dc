//! Tracks how much of a stream of log lines or events has been printed, so that the stream can
//! resume on another manager.

use shoal_model::Timestamp;
use std::collections::HashMap;
use std::time::Duration;

/// A resumed stream starts this long before its newest printed line. That covers lines that were in
/// transit, and clock skew between nodes.
const OVERLAP: Duration = Duration::from_secs(120);

/// The time of a source's newest line, and how many of its lines have that time.
type Mark = (Timestamp, usize);

/// Tracks the position in each source. A source is anything that sends its lines in time order,
/// such as one output stream of one task.
#[derive(Default)]
pub(super) struct Bookmark {
    /// The time of the first request for the stream.
    began: Option<Timestamp>,
    printed: HashMap<String, Mark>,
    /// The lines that were printed before the stream broke, and that the resumed stream will
    /// repeat.
    repeated: HashMap<String, Mark>,
}

impl Bookmark {
    /// Call this before each request. For every request but the first, it adjusts `since` and
    /// `tail` so that the stream resumes.
    pub(super) fn open<T>(
        &mut self,
        now: Timestamp,
        since: &mut Option<String>,
        tail: &mut Option<T>,
    ) {
        let Some(began) = self.began else {
            self.began = Some(now);
            return;
        };
        self.repeated.clone_from(&self.printed);
        let newest = self.printed.values().map(|mark| mark.0).max();
        if let Some(newest) = newest.filter(|newest| *newest > began.plus(OVERLAP)) {
            *since = Some(
                Timestamp::from_seconds(newest.seconds() - OVERLAP.as_secs() as i64).rfc3339(),
            );
        } else if tail.is_some() {
            *since = Some(began.rfc3339());
        }
        *tail = None;
    }

    /// Whether a line has to be printed. If so, it counts as printed from now on. `time` is in
    /// RFC 3339.
    pub(super) fn is_new(&mut self, source: String, time: &str) -> bool {
        let Some(time) = Timestamp::from_rfc3339(time) else { return true };
        match self.repeated.get_mut(&source) {
            Some((last, _)) if time < *last => return false,
            Some((last, count)) if time == *last && *count > 0 => {
                *count -= 1;
                return false;
            }
            _ => {}
        }
        let mark = self.printed.entry(source).or_insert((time, 0));
        if time > mark.0 {
            *mark = (time, 0);
        }
        mark.1 += usize::from(time == mark.0);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_stream_repeats_no_line_and_loses_none() {
        let mut bookmark = Bookmark::default();
        assert_eq!(open(&mut bookmark, Some(5)), (None, Some(5)));
        assert_eq!(news(&mut bookmark, &[("a", 11), ("a", 12), ("a", 12), ("b", 20)]), "yyyy");
        assert_eq!(open(&mut bookmark, Some(5)), (Some(at(10)), None));
        let again = [("a", 11), ("a", 12), ("a", 12), ("a", 12), ("c", 11), ("b", 20), ("b", 21)];
        assert_eq!(news(&mut bookmark, &again), "nnnyyny");
    }

    #[test]
    fn the_past_is_asked_for_again_only_while_it_may_be_incomplete() {
        let mut bookmark = Bookmark::default();
        open(&mut bookmark, None);
        news(&mut bookmark, &[("a", 1)]);
        assert_eq!(open(&mut bookmark, None), (None, None));
        news(&mut bookmark, &[("a", 1_000)]);
        assert_eq!(open(&mut bookmark, None), (Some(at(880)), None));
    }

    fn at(seconds: i64) -> String {
        Timestamp::from_seconds(seconds).rfc3339()
    }

    fn open(bookmark: &mut Bookmark, mut tail: Option<u64>) -> (Option<String>, Option<u64>) {
        let mut since = None;
        bookmark.open(Timestamp::from_seconds(10), &mut since, &mut tail);
        (since, tail)
    }

    fn news(bookmark: &mut Bookmark, lines: &[(&str, i64)]) -> String {
        let is_new =
            lines.iter().map(|(source, time)| bookmark.is_new((*source).to_owned(), &at(*time)));
        is_new.map(|is_new| if is_new { 'y' } else { 'n' }).collect()
    }
}
