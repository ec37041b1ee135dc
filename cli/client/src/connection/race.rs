//! Queries several machines with staggered starts, so that an unreachable one costs little time,
//! and the others are not contacted if the first is healthy.

use crate::error::CliError;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the first machine is tried alone. A login over a link with 100 ms latency takes about
/// as long, so a live manager is reached within 3 s. The first attempt is not cancelled after this
/// time, and may still win.
const HEAD_START: Duration = Duration::from_millis(1_200);
/// How long to wait for a better result once there is a fallback.
const GRACE: Duration = Duration::from_millis(1_500);

/// How one attempt has ended.
pub(super) enum AttemptOutcome<T> {
    Good(T),
    /// A result that is used only if no attempt has a good one.
    Fallback(T),
    Failed(CliError),
}

/// The result of a race. Attempts are identified by their index, starting at 0.
pub(super) struct Race<T> {
    /// The first good attempt to finish, or else the fallback with the lowest index.
    pub(super) winner: Option<(usize, T)>,
    pub(super) failures: BTreeMap<usize, CliError>,
}

/// Starts the first attempt immediately, and all others once the first has failed or `HEAD_START`
/// has elapsed.
pub(super) async fn race<T: Send + 'static>(
    attempts: Vec<BoxFuture<'static, AttemptOutcome<T>>>,
) -> Race<T> {
    let mut waiting = VecDeque::new();
    for (index, attempt) in attempts.into_iter().enumerate() {
        waiting.push_back(attempt.map(move |outcome| (index, outcome)).boxed());
    }
    let mut running = FuturesUnordered::new();
    running.extend(waiting.pop_front());
    let mut race = Race { winner: None, failures: BTreeMap::new() };
    let mut give_up = None;
    loop {
        let wake = if waiting.is_empty() { give_up } else { Some(Instant::now() + HEAD_START) };
        let ended = match wake {
            Some(wake) => timeout_at(wake, running.next()).await.unwrap_or_default(),
            None => running.next().await,
        };
        match ended {
            Some((index, AttemptOutcome::Good(found))) => {
                return Race { winner: Some((index, found)), ..race };
            }
            Some((index, AttemptOutcome::Fallback(found))) => {
                give_up = give_up.or(Some(Instant::now() + GRACE));
                if race.winner.as_ref().is_none_or(|(best, _)| index < *best) {
                    race.winner = Some((index, found));
                }
            }
            Some((index, AttemptOutcome::Failed(error))) => {
                drop(race.failures.insert(index, error))
            }
            None if waiting.is_empty() => return race,
            None => {}
        }
        running.extend(waiting.drain(..));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: u64 = 3_600_000;

    /// Runs a race of fake attempts. Each is given as a letter for its outcome and its duration in
    /// milliseconds. Returns the winner and the elapsed time.
    async fn run(attempts: &[(char, u64)]) -> (Option<usize>, u128) {
        let attempt = |&(letter, millis): &(char, u64)| {
            let outcome = match letter {
                'g' => AttemptOutcome::Good(()),
                'f' => AttemptOutcome::Fallback(()),
                _ => AttemptOutcome::Failed(CliError::refused("no")),
            };
            async move {
                tokio::time::sleep(Duration::from_millis(millis)).await;
                outcome
            }
            .boxed()
        };
        let began = Instant::now();
        let winner = race(attempts.iter().map(attempt).collect()).await.winner;
        (winner.map(|(index, ())| index), began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_wins_even_if_others_are_nearer() {
        assert_eq!(run(&[('g', 1_000), ('g', 10)]).await, (Some(0), 1_000));
        assert_eq!(run(&[('g', 5_000), ('g', 5_000)]).await, (Some(0), 5_000));
    }

    #[tokio::test(start_paused = true)]
    async fn silent_machines_cost_one_head_start_together() {
        assert_eq!(run(&[('g', NEVER), ('g', NEVER), ('g', 1_300)]).await, (Some(2), 2_500));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_not_waited_out() {
        assert_eq!(run(&[('x', 100), ('g', 100)]).await, (Some(1), 200));
        assert_eq!(run(&[('x', 100), ('x', 100)]).await, (None, 200));
    }

    #[tokio::test(start_paused = true)]
    async fn a_fallback_wins_only_if_nothing_better_comes_soon() {
        assert_eq!(run(&[('f', 2_000), ('g', 1_300)]).await, (Some(1), 2_500));
        assert_eq!(run(&[('f', 2_000), ('f', 100), ('g', NEVER)]).await, (Some(0), 2_800));
    }
}
