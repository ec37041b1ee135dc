//! Reports problems and their resolution to the user, without a write for every attempt.

use crate::context::Context;
use shoal_model::service::automation::{Automation, Note};
use shoal_model::{Service, ServiceId};
use shoal_rules::Failure;
use shoal_rules::service::written;
use shoal_store::State;
use std::time::Duration;

/// The minimum time before one problem note replaces another. A registry may word each of its
/// errors differently.
const PROBLEM_PAUSE: Duration = Duration::from_secs(600);

/// Selects the field in which a loop stores its note.
pub(super) type Field = fn(&mut Automation) -> &mut Option<Note>;

/// The status that a loop reports when it makes no change.
pub(super) enum News {
    /// There is no problem. A note is stored only if the previous one reported a problem.
    Fine(String),
    /// No problem, but the user may wonder why nothing happens.
    Fact(String),
    Problem(String),
}

/// Stores the status as the service's note, unless the note already has the same information.
pub(super) async fn tell(
    context: &Context,
    id: ServiceId,
    field: Field,
    news: News,
) -> Result<(), Failure> {
    let (News::Fine(text) | News::Fact(text) | News::Problem(text)) = &news;
    let note = Note::new(context.clock.now(), text, matches!(news, News::Problem(_)));
    let decide = |state: &State| {
        let Some(stored) = state.service(id) else { return Ok((Vec::new(), ())) };
        let mut automation = stored.automation.clone();
        let old = field(&mut automation).replace(note.clone());
        let differs = old.as_ref().is_none_or(|old| old.text != note.text);
        let problem = old.filter(|old| old.is_problem);
        let is_news = match news {
            News::Fine(_) => problem.is_some(),
            News::Fact(_) => differs,
            News::Problem(_) => {
                differs && problem.is_none_or(|old| note.at.since(old.at) >= PROBLEM_PAUSE)
            }
        };
        let write = || written(Service { automation, ..Service::clone(stored) });
        Ok((Vec::from_iter(is_news.then(write)), ()))
    };
    context.propose_decided(&context.store.view(), decide).await
}
