//! Queries the nodes about the host paths that tasks bind-mount, and stores the results for the
//! scheduler.

use crate::context::Context;
use crate::poller::{self, Pause, Poller};
use crate::runner;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::NodeId;
use shoal_model::storage::host_path::{InspectPaths, PathReport};
use shoal_rules::data::host_paths::scan;
use shoal_rules::data::path_reports::{PathAnswers, PathQuestions};
use shoal_store::{Change, Entity};
use shoal_transport::query::Nodes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest pause between two rounds, which is also the pause while a task waits.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// How often a node is queried again about a missing path while no task is waiting for that path.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

/// Polls whenever this manager leads, until it stops.
pub(crate) async fn run(context: Context) {
    let lead = |term: Context| {
        async move {
            term.cancel.run_until_cancelled(poller::poll(&term.store, PathPoller(&term))).await;
        }
        .boxed()
    };
    runner::while_leading(&context, lead).await;
}

/// Queries the nodes about what exists at these host paths. A node that fails to respond is left
/// out of the result.
pub(crate) async fn inspect(context: &Context, questions: PathQuestions) -> PathAnswers {
    ask_all(context, questions, false).await
}

/// As [`inspect`], after the nodes have created a directory at each path that they lack.
pub(crate) async fn make(context: &Context, orders: PathQuestions) -> PathAnswers {
    ask_all(context, orders, true).await
}

async fn ask_all(context: &Context, questions: PathQuestions, makes_missing: bool) -> PathAnswers {
    let Some(nodes) = &context.nodes else { return PathAnswers::new() };
    let mut asked = Vec::new();
    for (id, paths) in questions {
        asked.push(ask(nodes, id, InspectPaths { paths, makes_missing }).boxed());
    }
    poller::ask_each(asked).await.into_iter().flatten().collect()
}

async fn ask(
    nodes: &Nodes,
    id: NodeId,
    question: InspectPaths,
) -> Option<(NodeId, BTreeMap<String, PathReport>)> {
    Some((id, nodes.ask(Some(id), &question).await.ok()?))
}

struct PathPoller<'a>(&'a Context);

impl Poller for PathPoller<'_> {
    fn round(&mut self, _: bool) -> BoxFuture<'_, Pause> {
        let context = self.0;
        Box::pin(async move {
            let state = context.store.view();
            let answers = inspect(context, scan::questions(&state)).await;
            let writes = scan::writes(&state, &answers, &*context.ids);
            let is_awaited = !scan::awaited(&state).is_empty();
            drop(state);
            if let Err(failure) = context.propose_chunks(writes).await {
                tracing::debug!(err = %failure.error, "failed to record the nodes' host paths; \
                     they will be queried again");
            }
            let idle = if is_awaited { Duration::ZERO } else { IDLE_PERIOD };
            Pause::UntilChange { min: PAUSE_MIN, idle }
        })
    }

    /// Whether the change concerns a waiting task, or makes a node start to accept tasks.
    fn is_relevant(change: &Change) -> bool {
        match (&change.before, &change.after) {
            (_, Some(Entity::Task(task))) => scan::is_waiting(task),
            (Some(Entity::Node(old)), Some(Entity::Node(new))) => {
                new.takes_tasks() && !old.takes_tasks()
            }
            _ => false,
        }
    }
}
