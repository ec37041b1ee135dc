//! The loop that deletes expired identities and credentials. The decision is [`clean_up`].

use crate::runner::Reconciler;
use shoal_rules::access::identities::lifecycle::clean_up;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, State};

/// Expired identities and credentials can't be used, so deleting them in the periodic full pass is
/// soon enough.
#[derive(Debug)]
pub(super) struct LoginLoop;

impl Reconciler for LoginLoop {
    const NAME: &'static str = "logins";

    fn ignores(&self, _: &Change, _: &State) -> bool {
        true
    }

    fn reset(&mut self, _: &State) {}

    fn note(&mut self, _: &Change, _: &State) {}

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        clean_up(state, now.wall)
    }
}
