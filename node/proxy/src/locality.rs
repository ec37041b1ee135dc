//! Decides how many requests prefer a task on the proxy's own node. It reads no clock: callers pass
//! the time in.
//!
//! A request to another node costs both machines CPU time for encryption. But local tasks must not
//! be overloaded to avoid that cost, and a proxy can't see the load that other proxies send them.
//! It does see the effect, because a busier task responds more slowly. So the local tasks' share
//! grows while they respond clearly faster than the others, and shrinks as soon as they respond
//! more slowly or fail more often.

use std::time::{Duration, Instant};

/// How often the share of requests that prefer local tasks is reviewed.
const WINDOW: Duration = Duration::from_millis(250);
/// Local tasks are preferred only if a window has at least this many responses. Below that rate,
/// the encryption between nodes costs less than a hundredth of a core, and an even spread is worth
/// more.
const ANSWERS_MIN: u64 = 50;
/// The denominator of the share of requests that prefer local tasks.
const WHOLE: u32 = 16;
/// The most requests out of `WHOLE` that prefer local tasks. The rest is spread over all tasks, so
/// that local and remote ones can still be compared.
const SHARE_MAX: u32 = 14;
const SHARE_STEP: u32 = 2;
/// Maximum number of requests that may prefer local tasks since a local task last responded. This
/// limits how many requests a hung task can attract.
const UNANSWERED_MAX: u32 = 16;
/// Response times are capped at this value, so that one long poll does not dominate the mean.
const TIME_MAX: Duration = Duration::from_secs(1);

/// The state of one service's preference for local tasks.
#[derive(Default)]
pub(crate) struct Locality {
    /// How many requests out of `WHOLE` prefer local tasks, from 0 to [`SHARE_MAX`].
    share: u32,
    turn: u32,
    unanswered: u32,
    window_start: Option<Instant>,
    local: Answers,
    remote: Answers,
}

/// How one request has ended.
#[derive(Clone, Copy)]
pub(crate) struct Outcome {
    pub(crate) is_local: bool,
    /// The time until the response head arrived.
    pub(crate) time: Duration,
    pub(crate) has_failed: bool,
}

#[derive(Default, Clone, Copy)]
struct Answers {
    count: u64,
    failures: u64,
    time_us: u64,
}

impl Answers {
    fn mean_us(self) -> Option<u64> {
        self.time_us.checked_div(self.count)
    }
}

impl Locality {
    /// Whether the next request goes to a task on this node.
    pub(crate) fn prefers_local(&mut self, now: Instant) -> bool {
        let age = now.saturating_duration_since(*self.window_start.get_or_insert(now));
        if age >= WINDOW {
            let (local, remote) =
                (std::mem::take(&mut self.local), std::mem::take(&mut self.remote));
            let has_paused = age >= 2 * WINDOW;
            self.share = if has_paused { 0 } else { next_share(self.share, local, remote) };
            self.window_start = Some(now);
        }
        // This spreads the requests that prefer local tasks evenly among the other requests.
        self.turn = (self.turn + self.share) % WHOLE;
        let prefers = self.turn < self.share && self.unanswered < UNANSWERED_MAX;
        self.unanswered += u32::from(prefers);
        prefers
    }

    pub(crate) fn note(&mut self, outcome: Outcome) {
        if outcome.is_local {
            self.unanswered = 0;
        }
        let answers = if outcome.is_local { &mut self.local } else { &mut self.remote };
        answers.count += 1;
        answers.failures += u64::from(outcome.has_failed);
        answers.time_us += outcome.time.min(TIME_MAX).as_micros() as u64;
    }
}

fn next_share(share: u32, local: Answers, remote: Answers) -> u32 {
    let Some((local_us, remote_us)) = local.mean_us().zip(remote.mean_us()) else { return 0 };
    // Failure rates are compared too, because a task that fails often answers quickly.
    let fails_more = local.failures * remote.count > remote.failures * local.count;
    if local.count + remote.count < ANSWERS_MIN || fails_more {
        0
    } else if local_us >= remote_us {
        share / 2
    } else if local_us * 5 < remote_us * 4 {
        (share + SHARE_STEP).min(SHARE_MAX)
    } else {
        share.saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates `rate` requests a second for ten seconds, to one local task and two remote tasks
    /// that respond after 500 µs. The closure `local` models the local task: given its percentage
    /// of the last hundred requests, it returns the response time in µs and whether the request
    /// failed, or `None` for no response. Returns the local task's percentage in the second half of
    /// the run.
    fn local_percent(rate: u32, local: impl Fn(u32) -> Option<(u64, bool)>) -> u32 {
        let (mut locality, start) = (Locality::default(), Instant::now());
        let mut places = Vec::new();
        let mut turns = (0..3).cycle();
        for request in 0..10 * rate {
            let now = start + Duration::from_secs(1) * request / rate;
            let is_local = locality.prefers_local(now) || turns.next() == Some(0);
            let load = places.iter().rev().take(100).sum();
            places.push(u32::from(is_local));
            let end = if is_local { local(load) } else { Some((500, false)) };
            if let Some((time_us, has_failed)) = end {
                locality.note(Outcome {
                    is_local,
                    time: Duration::from_micros(time_us),
                    has_failed,
                });
            }
        }
        places[places.len() / 2..].iter().sum::<u32>() * 100 / (5 * rate)
    }

    #[test]
    fn a_task_here_gets_most_requests_while_it_is_clearly_quicker() {
        assert_eq!(local_percent(2000, |_| Some((200, false))), 91);
    }

    #[test]
    fn requests_are_spread_evenly_if_there_is_little_to_gain_or_something_to_lose() {
        let even = 32..=34;
        assert!(even.contains(&local_percent(100, |_| Some((200, false)))), "little traffic");
        assert!(even.contains(&local_percent(2000, |_| Some((450, false)))), "hardly quicker");
        assert!(even.contains(&local_percent(2000, |_| Some((200, true)))), "quick to fail");
        assert!(even.contains(&local_percent(2000, |_| None)), "hangs");
    }

    #[test]
    fn the_share_stops_growing_where_the_task_begins_to_slow_down() {
        let percent = local_percent(2000, |load| Some((if load > 60 { 900 } else { 200 }, false)));
        assert!((45..=62).contains(&percent), "{percent}");
    }

    #[test]
    fn a_task_that_begins_to_hang_attracts_only_a_few_requests() {
        let (mut locality, now) =
            (Locality { share: SHARE_MAX, ..Locality::default() }, Instant::now());
        assert_eq!(
            (0..1000).filter(|_| locality.prefers_local(now)).count(),
            UNANSWERED_MAX as usize
        );
    }
}
