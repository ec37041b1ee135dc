//! Remembers which paths of a route have worked, and counts their failures, in bounded memory.
//!
//! A path here means a method and a [pattern](path_pattern). Only a successful request creates an
//! entry, so nothing is ever reported about a path that has never worked. The leader decides what
//! raises an alarm.

#[cfg(test)]
mod traffic_tests;

use crate::meter::hash;
use crate::reception::Asked;
use parking_lot::Mutex;
use shoal_model::primitives::error::printable_bytes;
use shoal_model::primitives::quote::Quote;
use shoal_model::route::path_pattern;
use shoal_model::route::proxy::{FAILING_PATHS_MAX, FailingPath, PATH_NAME_BYTES_MAX};
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// The number of sets in the path cache. A path's hash selects its set, in which it may evict the
/// least used entry.
const SETS: usize = 128;
const ENTRIES_PER_SET: usize = 8;
/// The most paths of a route whose failures are counted at a time.
const TROUBLES_MAX: usize = 32;
/// How long a path is remembered as working after its last success.
const REMEMBERED_FOR: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How long a failing path stays reported after its last failure, if the failing version has never
/// served it.
const BROKEN_FOR: Duration = Duration::from_secs(24 * 3_600);
/// How long a path that is refused since a release stays reported after its last failure. A few
/// invalid form submissions can also cause such refusals.
const REFUSED_FOR: Duration = Duration::from_secs(900);
/// How long a failing path stays reported after its last failure, if the failing version has served
/// it before. The cause may have ended unnoticed.
const DISTURBED_FOR: Duration = Duration::from_secs(300);
/// The number of consecutive successes after which a path counts as recovered.
const SUCCESSES_FOR_RECOVERY: u8 = 3;
/// Paths whose failures have begun within this time probably share their cause.
const TOGETHER_WITHIN: Duration = Duration::from_secs(10);
/// If a path recovers after at least this many failures, that counts as the end of an outage.
const FAILURES_OF_OUTAGE: u64 = 5;
/// Maximum number of served clients that are remembered for each path.
const KNOWN_CLIENTS_MAX: usize = 8;
/// If a path's usual failure rate is below this, a long run of failures is not attributed to
/// chance.
const UNSTEADY_SHARE_MIN: f64 = 0.02;
/// The assumed failure rate of a broken path.
const BROKEN_SHARE: f64 = 0.9;
/// The log-likelihood ratio at which a path counts as broken. About one in a million runs of
/// failures reaches it by chance.
const CERTAIN: f64 = 14.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Served,
    Refused,
    Failed,
}

/// How one request has ended.
#[derive(Clone, Copy)]
pub(crate) struct Ending {
    pub(crate) outcome: Outcome,
    /// The hash of the client's address.
    pub(crate) client: u32,
    pub(crate) version: u64,
    pub(crate) at: Instant,
}

#[derive(Default)]
pub(crate) struct PathHistory(Mutex<Paths>);

#[derive(Default)]
struct Paths {
    /// The sets of the path cache. Empty until the first successful request.
    sets: Vec<Vec<Entry>>,
    troubles: Vec<Trouble>,
}

struct Entry {
    hash: u32,
    served: u32,
    /// How often the path was refused by versions that have also served it.
    refused: u32,
    /// How often a failure followed a success in the versions that have served the path. An outage
    /// counts once.
    lapses: u32,
    served_at_last_lapse: u32,
    /// The hashes of clients for which the path has worked. A newer hash may evict an older one.
    clients: [Option<u32>; KNOWN_CLIENTS_MAX],
    /// The newest version that has served the path.
    version: u64,
    served_at: Instant,
}

struct Trouble {
    path: FailingPath,
    first_at: Instant,
    last_at: Instant,
    successes_in_row: u8,
    /// The share of the path's earlier requests that have ended in the same way.
    usual_share: f64,
}

impl PathHistory {
    pub(crate) fn note(&self, asked: &Asked, ending: Ending) {
        let step = |sum: u32, segment: &str| sum.rotate_left(5) ^ hash(segment.as_bytes());
        let of_method = hash(asked.method.as_str().as_bytes());
        let key = path_pattern::segments(asked.uri.path()).fold(of_method, step);
        let mut paths = self.0.lock();
        if ending.outcome == Outcome::Served {
            paths.remember(key, ending);
            paths.recover(key, ending.version);
        } else {
            paths.fail(key, asked, ending);
        }
    }

    /// Returns the paths that fail for the most clients. Forgets the failures of versions for which
    /// `runs` is false, so a release or a rollback starts with no failures.
    pub(crate) fn failing(&self, runs: impl Fn(u64) -> bool, now: Instant) -> Vec<FailingPath> {
        let troubles = &mut self.0.lock().troubles;
        troubles.retain(|Trouble { path, last_at, .. }| {
            let is_broken = path.is_since_release && path.served == 0;
            let kept_for = match (is_broken, path.is_refused) {
                (true, false) => BROKEN_FOR,
                (true, true) => REFUSED_FOR,
                (false, _) => DISTURBED_FOR,
            };
            now < *last_at + kept_for && runs(path.version)
        });
        troubles.sort_by_key(|trouble| Reverse(trouble.weight()));
        let unusual = troubles.iter().filter(|trouble| trouble.is_unusual());
        unusual.take(FAILING_PATHS_MAX).map(|trouble| trouble.path.clone()).collect()
    }
}

impl Paths {
    fn remember(&mut self, hash: u32, Ending { client, version, at, .. }: Ending) {
        let place = client as usize % KNOWN_CLIENTS_MAX;
        self.sets.resize_with(SETS, Vec::new);
        let set = &mut self.sets[hash as usize % SETS];
        if let Some(entry) = set.iter_mut().find(|entry| entry.hash == hash) {
            entry.served = entry.served.saturating_add(1);
            entry.version = entry.version.max(version);
            entry.served_at = at;
            entry.clients[place] = Some(client);
            return;
        }
        // The least used entry is evicted. The sort is stable, so in a flood of paths that are
        // requested only once, each new path evicts only its predecessor.
        if set.len() == ENTRIES_PER_SET {
            set.sort_by_key(|entry| Reverse((entry.is_recent(at), entry.served)));
            set.pop();
        }
        set.push(Entry {
            hash,
            served: 1,
            refused: 0,
            lapses: 0,
            served_at_last_lapse: 0,
            clients: std::array::from_fn(|index| (index == place).then_some(client)),
            version,
            served_at: at,
        });
    }

    fn recover(&mut self, hash: u32, version: u64) {
        let Some(trouble) = self.troubles.iter_mut().find(|it| it.is_of(hash, version)) else {
            return;
        };
        trouble.path.served += 1;
        trouble.successes_in_row += 1;
        if trouble.successes_in_row < SUCCESSES_FOR_RECOVERY && !trouble.path.is_refused {
            return;
        }
        // The end of an outage also clears the other paths that began to fail at the same time or
        // later. Otherwise rarely requested paths would stay reported. A path that still fails is
        // counted from zero again.
        let outage = (trouble.path.failed >= FAILURES_OF_OUTAGE).then_some(trouble.first_at);
        self.troubles.retain(|other| {
            !other.is_of(hash, version)
                && outage.is_none_or(|at| other.first_at + TOGETHER_WITHIN < at)
        });
    }

    fn fail(&mut self, hash: u32, asked: &Asked, ending: Ending) {
        let Ending { outcome, client, version, at } = ending;
        let mut set = self.sets.get_mut(hash as usize % SETS).into_iter().flatten();
        let Some(entry) = set.find(|it| it.hash == hash && it.is_recent(at)) else { return };
        let is_since_release = entry.version < version;
        let is_refused = outcome == Outcome::Refused;
        // Any request can be refused legitimately. So a refusal counts as a failure only if the
        // path was rarely refused before, and this newer version has never served it.
        if is_refused && !(is_since_release && entry.refused < entry.served / 4) {
            entry.refused = entry.refused.saturating_add(1);
            return;
        }
        let usual = if is_refused { entry.refused } else { entry.lapses };
        let usual_share = f64::from(usual) / f64::from(entry.served);
        if !is_since_release && entry.served_at_last_lapse != entry.served {
            entry.served_at_last_lapse = entry.served;
            entry.lapses = entry.lapses.saturating_add(1);
        }
        let is_client_known = entry.clients.contains(&Some(client));
        let known = self.troubles.iter().position(|it| it.is_of(hash, version));
        let index = known.unwrap_or_else(|| {
            let name = format!("{} {}", asked.method, path_pattern::of(asked.uri.path()));
            let name = Quote::new(printable_bytes(&name, PATH_NAME_BYTES_MAX));
            let path = FailingPath {
                hash,
                name,
                version,
                is_since_release,
                is_refused,
                ..FailingPath::default()
            };
            self.troubles.sort_by_key(|trouble| Reverse(trouble.weight()));
            self.troubles.truncate(TROUBLES_MAX - 1);
            self.troubles.push(Trouble {
                path,
                first_at: at,
                last_at: at,
                successes_in_row: 0,
                usual_share,
            });
            self.troubles.len() - 1
        });
        let trouble = &mut self.troubles[index];
        trouble.successes_in_row = 0;
        trouble.last_at = trouble.last_at.max(at);
        trouble.path.failed += 1;
        trouble.path.has_known_client |= is_client_known;
        trouble.path.clients |= 1_u64 << (client % u64::BITS);
        trouble.path.lasted_ms =
            trouble.last_at.duration_since(trouble.first_at).as_millis() as u64;
    }
}

impl Entry {
    fn is_recent(&self, now: Instant) -> bool {
        now < self.served_at + REMEMBERED_FOR
    }
}

impl Trouble {
    const fn is_of(&self, hash: u32, version: u64) -> bool {
        self.path.hash == hash && self.path.version == version
    }

    /// Whether the counts are far better explained by the path being broken than by its usual
    /// failure rate.
    fn is_unusual(&self) -> bool {
        // The cap lets an outage show even on a path that has always failed most requests.
        let usual = self.usual_share.min(0.5);
        let of_failures = self.path.failed as f64 * (BROKEN_SHARE / usual).ln();
        let of_successes = self.path.served as f64 * ((1.0 - BROKEN_SHARE) / (1.0 - usual)).ln();
        usual < UNSTEADY_SHARE_MIN || of_failures + of_successes >= CERTAIN
    }

    const fn weight(&self) -> u32 {
        self.path.clients.count_ones()
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Failed, Refused, Served};
    use super::*;

    /// Records the request `line` with this outcome, once for each of five clients.
    fn ask(history: &PathHistory, line: &str, version: u64, outcome: Outcome) {
        let (asked, at) = (Asked::of(line), Instant::now());
        (0..5).for_each(|client| history.note(&asked, Ending { outcome, client, version, at }));
    }

    fn names(history: &PathHistory) -> String {
        let failing = history.failing(|_| true, Instant::now());
        failing.iter().map(|path| path.name.reveal()).collect()
    }

    #[test]
    fn only_a_path_that_has_worked_is_reported_and_only_until_its_version_serves_it() {
        let order = "POST /order/1?token=x";
        for (steps, is_reported) in [
            (&[("POST /order/77", 2, Failed)][..], true),
            (&[("GET /order/1", 2, Failed), ("POST /other", 2, Failed)], false),
            (&[(order, 2, Failed), (order, 1, Served)], true),
            (&[(order, 2, Failed), (order, 2, Served)], false),
            (&[(order, 2, Refused)], true),
            (&[(order, 2, Served), (order, 2, Refused)], false),
            (&[(order, 1, Refused), (order, 2, Refused)], false),
            (&[("GET /", 1, Failed), (order, 1, Failed), ("GET /", 1, Served)], false),
        ] {
            let history = PathHistory::default();
            ask(&history, "GET /", 1, Served);
            ask(&history, order, 1, Served);
            steps
                .iter()
                .for_each(|(line, version, outcome)| ask(&history, line, *version, *outcome));
            assert_eq!(
                names(&history),
                if is_reported { "POST /order/*" } else { "" },
                "{steps:?}"
            );
            assert!(history.failing(|version| version == 3, Instant::now()).is_empty());
        }
    }

    #[test]
    fn a_failure_that_came_with_a_release_outlasts_a_quiet_night() {
        for (version, outcome, count) in [(1, Failed, 0), (2, Failed, 1), (2, Refused, 0)] {
            let history = PathHistory::default();
            ask(&history, "GET /", 1, Served);
            ask(&history, "GET /", version, outcome);
            assert_eq!(history.failing(|_| true, Instant::now() + BROKEN_FOR / 2).len(), count);
            assert!(history.failing(|_| true, Instant::now() + BROKEN_FOR).is_empty());
        }
    }

    #[test]
    fn a_flood_of_paths_takes_bounded_memory_and_hides_no_other() {
        let history = PathHistory::default();
        ask(&history, "POST /order", 1, Served);
        for number in 0..10_000 {
            let word: String =
                number.to_string().bytes().map(|it| char::from(it - b'0' + b'a')).collect();
            let asked = Asked::of(&format!("GET /{word}"));
            for outcome in [Served, Failed] {
                history.note(&asked, Ending { outcome, client: 0, version: 1, at: Instant::now() });
            }
        }
        ask(&history, "POST /order", 2, Failed);
        assert!(names(&history).starts_with("POST /order"));
        let paths = history.0.lock();
        assert_eq!(paths.sets.iter().flatten().count(), SETS * ENTRIES_PER_SET);
        assert_eq!(paths.troubles.len(), TROUBLES_MAX);
    }
}
