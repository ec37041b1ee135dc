//! Asks the nodes what tasks have written to their copies of uploaded bind mounts, and stores the
//! responses.

use crate::context::Context;
use crate::poller::{self, Pause, Poller};
use crate::runner;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::storage::uploaded_mount::FindWrittenCopies;
use shoal_rules::data::uploaded_mounts::scan::{self, CopyAnswers};
use shoal_store::{Change, Entity, State, holds_node};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The maximum time added to `PAUSE_MIN`. A poll makes a node scan every file of a copy, and most
/// programs write soon after they start, so the pause grows while no task starts or stops.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Polls the nodes whenever this manager is the leader, until the manager stops.
pub(crate) async fn run(context: Context) {
    let lead = |term: Context| {
        async move {
            let poller = CopyPoller { context: &term, changed_at: Instant::now() };
            term.cancel.run_until_cancelled(poller::poll(&term.store, poller)).await;
        }
        .boxed()
    };
    runner::while_leading(&context, lead).await;
}

/// Queries the nodes about the copies of one stack, or of all stacks, and updates their records.
pub(crate) async fn refresh(context: &Context, state: &State, stack: Option<&str>) -> CopyAnswers {
    let Some(nodes) = &context.nodes else { return CopyAnswers::new() };
    let mut asked = Vec::new();
    for (id, images) in scan::questions(state, stack) {
        let question = FindWrittenCopies(images);
        asked.push(async move { Some((id, nodes.ask(Some(id), &question).await.ok()?)) }.boxed());
    }
    let answers: CopyAnswers = poller::ask_each(asked).await.into_iter().flatten().collect();
    // The responses are the leader's own observations, no matter who triggered the query. So they
    // are written without an author and without checking the user's permissions.
    let leader = Context { gate: None, author: None, ..context.clone() };
    let writes = scan::writes(state, &answers, context.clock.now());
    if let Err(failure) = leader.propose_chunks(writes).await {
        tracing::debug!(err = %failure.error, "failed to record the files written to uploaded bind \
             mounts; the nodes will be queried again");
    }
    answers
}

struct CopyPoller<'a> {
    context: &'a Context,
    /// The time of the last relevant change.
    changed_at: Instant,
}

impl Poller for CopyPoller<'_> {
    fn round(&mut self, is_early: bool) -> BoxFuture<'_, Pause> {
        if is_early {
            self.changed_at = Instant::now();
        }
        Box::pin(async move {
            refresh(self.context, &self.context.store.view(), None).await;
            let quiet_for = self.changed_at.elapsed() + PAUSE_MIN;
            Pause::UntilChange { min: PAUSE_MIN, idle: IDLE_MAX.min(quiet_for / 4) }
        })
    }

    /// Whether the change starts or ends a task that may have uploaded bind mounts, or means that a
    /// node has returned or was removed.
    fn is_relevant(change: &Change) -> bool {
        match (&change.before, &change.after) {
            (Some(Entity::Task(old)), Some(Entity::Task(new))) => {
                !new.spec.container.image_mounts.is_empty() && holds_node(old) != holds_node(new)
            }
            (Some(Entity::Task(old)), None) => !old.spec.container.image_mounts.is_empty(),
            (Some(Entity::Node(old)), Some(Entity::Node(new))) => old.is_down() && !new.is_down(),
            (Some(Entity::Node(_)), None) => true,
            _ => false,
        }
    }
}
