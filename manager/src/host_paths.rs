//! Asks the nodes about the paths that tasks bind, and stores their answers for the scheduler.

use crate::context::Context;
use crate::runner;
use futures_util::{FutureExt as _, future};
use shoal_model::NodeId;
use shoal_model::host_path::{InspectPaths, PathReport};
use shoal_rules::host_paths::survey;
use shoal_rules::path_reports::{PathAnswers, PathQuestions};
use shoal_store::{Change, Entity, WatchItem, Watcher};
use shoal_transport::query::Nodes;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The shortest pause between two rounds, which is also the pause while a task waits.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// How often a node is asked for a path that it lacks, while no task waits for that.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

/// Surveys whenever this manager leads, until it stops.
pub(crate) async fn run(context: Context) {
    let lead = |term: Context| {
        async move {
            term.cancel.run_until_cancelled(survey_in_rounds(&term)).await;
        }
        .boxed()
    };
    runner::while_leading(&context, lead).await;
}

/// What the nodes have at these paths. A node that fails to answer is left out.
pub(crate) async fn inspect(context: &Context, questions: PathQuestions) -> PathAnswers {
    ask_all(context, questions, false).await
}

/// As [`inspect`], after the nodes have made a folder at each path that they lack.
pub(crate) async fn make(context: &Context, orders: PathQuestions) -> PathAnswers {
    ask_all(context, orders, true).await
}

async fn ask_all(context: &Context, questions: PathQuestions, makes_missing: bool) -> PathAnswers {
    let Some(nodes) = &context.nodes else { return PathAnswers::new() };
    let mut asked = Vec::new();
    for (id, paths) in questions {
        asked.push(ask(nodes, id, InspectPaths { paths, makes_missing }).boxed());
    }
    future::join_all(asked).await.into_iter().flatten().collect()
}

async fn ask(
    nodes: &Nodes,
    id: NodeId,
    question: InspectPaths,
) -> Option<(NodeId, BTreeMap<String, PathReport>)> {
    Some((id, nodes.ask(Some(id), &question).await.ok()?))
}

async fn survey_in_rounds(context: &Context) {
    loop {
        let mut watcher = context.store.watch();
        let state = context.store.view();
        let answers = inspect(context, survey::questions(&state)).await;
        let writes = survey::writes(&state, &answers, &*context.ids);
        let is_awaited = !survey::awaited(&state).is_empty();
        drop(state);
        if let Err(failure) = context.propose_chunks(writes).await {
            tracing::debug!(err = %failure.error, "the nodes will be asked for their paths again");
        }
        sleep(PAUSE_MIN).await;
        if !is_awaited {
            timeout(IDLE_PERIOD, new_need(&mut watcher)).await.unwrap_or_default();
        }
    }
}

/// Returns when a task begins to wait, or a node arrives.
async fn new_need(watcher: &mut Watcher) {
    let matters = |change: &Change| match (&change.before, &change.after) {
        (_, Some(Entity::Task(task))) => survey::is_waiting(task),
        (Some(Entity::Node(old)), Some(Entity::Node(new))) => {
            new.takes_tasks() && !old.takes_tasks()
        }
        _ => false,
    };
    while let Some(WatchItem::Changes(batch)) = watcher.next().await {
        if batch.changes.iter().any(matters) {
            return;
        }
    }
}
