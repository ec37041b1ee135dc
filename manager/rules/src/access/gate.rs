//! Admission control: the checks of one request, in the order in which the leader runs them.

use super::sight::{Sight, needs_admin};
use super::texts::Censor;
use super::{answer, request, stacks, writes};
use crate::Failure;
use shoal_model::Version;
use shoal_model::access::Access;
use shoal_model::control::{ControlRequest, ControlResponse};
use shoal_model::stack::Item;
use shoal_model::store::command::StoreAction;
use shoal_store::State;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// An admitted request from a non-admin caller.
#[derive(Debug)]
pub struct Gate {
    access: Access,
    request: ControlRequest,
    /// The version of the state in which the request was admitted.
    admitted_at: Version,
}

impl Gate {
    /// Admits a request, or refuses it.
    pub fn open(state: &State, access: &Access, request: &ControlRequest) -> Result<Self, Failure> {
        let gate =
            Self { access: access.clone(), request: request.clone(), admitted_at: state.version() };
        match request::admit(gate.sight(state), request) {
            Ok(()) => Ok(gate),
            // The error for a rejected spec may mention a conflicting object, so it must be
            // redacted.
            Err(failure) => Err(gate.failure(state, failure)),
        }
    }

    /// The rights of the caller.
    pub const fn access(&self) -> &Access {
        &self.access
    }

    /// Whether a refusal from [`Self::open`] could simply mean that an earlier attempt of this
    /// request already succeeded.
    pub fn finds_it_done(request: &ControlRequest, refusal: &Failure) -> bool {
        request::is_removal(request) && refusal.error.code == shoal_model::rpc::ErrorCode::NotFound
    }

    /// Repeats the admission check if the request's handler works from a newer state.
    pub fn readmit(&self, state: &State) -> Result<(), Failure> {
        if state.version() == self.admitted_at {
            return Ok(());
        }
        request::admit(self.sight(state), &self.request)
    }

    /// Checks the whole version of the stack `name` that the request is about to commit.
    pub fn admit_version(
        &self,
        state: &State,
        name: &str,
        items: &[&Item],
        is_preview: bool,
    ) -> Result<(), Failure> {
        stacks::version(self.sight(state), name, items, is_preview)
    }

    /// Checks the actions that the handler has computed from `state`.
    pub fn admit_writes(&self, state: &State, actions: &[StoreAction]) -> Result<(), Failure> {
        if request::is_about_own_login(&self.request) {
            return Ok(());
        }
        writes::admit(self.sight(state), actions)
    }

    /// Returns the response as the caller may see it.
    pub fn answer(
        &self,
        state: &State,
        frames: Vec<ControlResponse>,
    ) -> Result<Vec<ControlResponse>, Failure> {
        let shown: Option<Vec<_>> = self.with_censor(state, |censor| {
            frames.into_iter().map(|frame| answer::frame(censor, &self.request, frame)).collect()
        });
        let mut shown = shown.ok_or_else(|| {
            needs_admin("the response includes information from outside your stacks")
        })?;
        shown.retain(|frame| !answer::is_emptied(frame));
        Ok(shown)
    }

    /// Returns the failure as the caller may see it.
    pub fn failure(&self, state: &State, mut failure: Failure) -> Failure {
        self.with_censor(state, |censor| match failure.sentence.take() {
            Some(sentence) => failure.error.message = censor.sentence(&sentence),
            None => censor.text(&mut failure.error.message),
        });
        failure
    }

    fn with_censor<T>(&self, state: &State, work: impl FnOnce(Censor<'_>) -> T) -> T {
        // Computed lazily, since few messages mention a hidden object. JSON is used because it
        // formats the request's ids the same way as messages do.
        let written = LazyCell::new(|| serde_json::to_string(&self.request).unwrap_or_default());
        let words = LazyCell::new(|| {
            written.split(|letter| !super::texts::is_in_name(letter)).collect::<BTreeSet<&str>>()
        });
        work(Censor { sight: self.sight(state), is_own_word: &|word| words.contains(word) })
    }

    const fn sight<'a>(&'a self, state: &'a State) -> Sight<'a> {
        Sight { state, access: &self.access }
    }
}
