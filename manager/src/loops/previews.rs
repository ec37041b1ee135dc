//! The loop that removes expired previews, and tears down the stacks that are being removed. The
//! decisions are in [`shoal_rules::deployment::removal`].

use crate::runner::Reconciler;
use shoal_model::Timestamp;
use shoal_model::stack::{Expiry, Stack};
use shoal_rules::deployment::removal;
use shoal_rules::validate::preview;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::time::Duration;

/// If a new leader finds a preview overdue by more than this, either its clock is wrong or there
/// was a long outage.
const OVERDUE_MAX: Duration = Duration::from_secs(5 * 60);

/// The longest extra time for a preview that a new leader finds long overdue. The leader can't tell
/// a wrong clock from a long outage, so it lets the preview's lifetime pass once more, up to this
/// limit.
const REPRIEVE_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(super) struct PreviewLoop {
    /// The last pass, with its steady time.
    last: Option<Moment>,
    first: Option<Moment>,
    /// Whether the last pass has seen a stack that is being removed.
    is_removing: bool,
}

impl PreviewLoop {
    /// Returns the current time, minus any forward jumps of the clock under this leader. A wrong
    /// clock must never delete data.
    fn steady_time(&mut self, now: Moment) -> Timestamp {
        let last = self.last.unwrap_or(now);
        let wall = now.wall.min(last.wall.plus(now.elapsed.saturating_sub(last.elapsed)));
        self.last = Some(Moment { wall, ..now });
        wall
    }

    /// Returns how much longer to keep a preview that had expired long before this loop started.
    fn reprieve_left(expiry: Expiry, first: Moment, now: Moment) -> Duration {
        if first.wall.since(expiry.at) <= OVERDUE_MAX {
            return Duration::ZERO;
        }
        let reprieve = Duration::from_millis(expiry.lifetime_ms).min(REPRIEVE_MAX);
        reprieve.saturating_sub(now.elapsed.saturating_sub(first.elapsed))
    }
}

impl Reconciler for PreviewLoop {
    const NAME: &'static str = "previews";

    fn ignores(&self, change: &Change, _: &State) -> bool {
        let is_watched = |stack: &Stack| stack.expiry.is_some() || stack.is_removing;
        !matches!(change.newest(), Some(Entity::Stack(stack)) if is_watched(stack))
            && !self.is_removing
    }

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        let first = *self.first.get_or_insert(now);
        let steady = self.steady_time(now);
        let mut pass = Pass::default();
        self.is_removing = false;
        for stack in state.stacks() {
            if stack.is_removing || stack.expiry.is_some_and(|expiry| expiry.is_removing) {
                self.is_removing = true;
                pass.actions.extend(removal::next_steps(state, stack));
                continue;
            }
            let Some(expiry) = stack.expiry else { continue };
            let left = expiry.at.since(steady).max(Self::reprieve_left(expiry, first, now));
            if left.is_zero() {
                pass.actions.extend(preview::begin_removal(stack, true));
            } else {
                pass.wake_after(left);
            }
        }
        pass
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_jumps_forward_brings_no_expiry_nearer() {
        let at = |wall, elapsed| Moment {
            elapsed: Duration::from_secs(elapsed),
            ..Timestamp::from_seconds(wall).into()
        };
        let mut previews = PreviewLoop::default();
        let times = [at(1_000, 0), at(1_010, 10), at(90_000, 20), at(500, 30), at(1_040, 40)];
        assert_eq!(
            times.map(|now| previews.steady_time(now).seconds()),
            [1_000, 1_010, 1_020, 500, 510]
        );
    }
}
