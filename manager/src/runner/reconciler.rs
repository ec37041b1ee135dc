//! The cycle of every control loop: wait for changes, plan, and propose the plan.

use crate::context::Context;
use shoal_model::Author;
use shoal_model::primitives::time::ClockWatch;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, StoreAction};
use shoal_rules::{CLOCK_STEP_MAX, IdSource, Moment, Pass};
use shoal_store::consensus::ProposeError;
use shoal_store::{Change, State, WatchItem, Watcher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, warn};

/// A full pass is made at least this often, in case a change was misjudged as irrelevant.
pub const FULL_PASS_PERIOD: Duration = Duration::from_secs(30);

/// From this number of tasks on, a full pass takes several milliseconds.
const TASKS_IN_LONG_PASS: usize = 2_000;

/// A pass after this many changes also takes several milliseconds.
const CHANGES_IN_LONG_PASS: usize = 200;

/// Wait after a proposal that could not be made (no leader, no quorum) before the next try.
const RETRY_PERIOD: Duration = Duration::from_millis(100);

/// After this many refused plans in a row, actions are proposed one by one, so that one bad action
/// does not hold up the others.
const REFUSED_BATCHES_MAX: u32 = 3;

/// A control loop's decisions. No method but [`Self::wakeup`] waits for anything.
///
/// A loop with slow work starts it from [`Self::plan`] as `Jobs`, and takes the results in
/// [`Self::wakeup`].
pub trait Reconciler: Send + 'static {
    /// The loop's name in log lines.
    const NAME: &'static str;

    /// Whether each pass must be committed as one entry, which is never split.
    const IS_ATOMIC: bool = false;

    /// Whether its decisions check free memory, so that its views need [`State::readings`].
    const LOOKS_FOR_CAPACITY: bool = false;

    /// Whether the next pass may start a task, and so should wait a moment for fresh readings.
    fn is_about_to_start(&self, _state: &State) -> bool {
        false
    }

    /// The user recorded as the author of the last atomic pass's writes.
    fn author(&self) -> Option<Arc<Author>> {
        None
    }

    /// Returns when an event outside the store requires a pass, such as a node's report or a
    /// finished job. The pass takes its view of the store afterwards, so the view includes
    /// everything that the job has written. The wait may be cancelled at any time.
    fn wakeup(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Whether the change can't matter to this loop. Such a change is not noted, and causes no
    /// pass.
    fn ignores(&self, _change: &Change, _state: &State) -> bool {
        false
    }

    /// Makes the next pass a full one, which looks at everything: at the start, after missed
    /// changes, and periodically.
    fn reset(&mut self, state: &State);

    /// Records that one object changed. `state` is at least as new as the change.
    fn note(&mut self, change: &Change, state: &State);

    /// Plans for the changes noted since the last pass.
    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass;
}

/// Runs `reconciler` until it is cancelled or this manager stops.
pub(crate) async fn run<R: Reconciler>(context: Context, mut reconciler: R) {
    let cancel = context.cancel.clone();
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = follow(&context, &mut reconciler) => {}
    }
    debug!(name = R::NAME, "control loop ended");
}

async fn follow<R: Reconciler>(context: &Context, reconciler: &mut R) {
    let started = Instant::now();
    let skipped = context.clock.skipped();
    let mut clock = ClockWatch::new(CLOCK_STEP_MAX);
    let mut watcher = context.store.watch();
    let mut is_full = true;
    let mut changes = 0;
    let mut refused_batches = 0;
    let mut full_pass_at = started + FULL_PASS_PERIOD;
    loop {
        let state = view::<R>(context);
        let elapsed = started.elapsed() + context.clock.skipped().saturating_sub(skipped);
        let wall = context.clock.now();
        // A jump of the wall clock requires a full pass, because the loop's timers were computed
        // from the old time.
        is_full |= clock.look(wall, elapsed).is_some();
        let now = Moment::read(&mut clock, wall, elapsed);
        let is_long = std::mem::take(&mut changes) >= CHANGES_IN_LONG_PASS
            || (is_full && state.tasks_len() >= TASKS_IN_LONG_PASS);
        let mut plan = || {
            if std::mem::take(&mut is_full) {
                reconciler.reset(&state);
            }
            reconciler.plan(&state, now, &*context.ids)
        };
        // A long pass would delay heartbeats and requests on the same thread.
        let pass = if is_long { shoal_spawn::compute(plan) } else { plan() };
        // A view that is held during the wait would keep old versions of all objects in memory.
        drop(state);
        let one_by_one = refused_batches >= REFUSED_BATCHES_MAX;
        let proposed = if R::IS_ATOMIC && !pass.actions.is_empty() {
            context.consensus.propose_as(reconciler.author(), pass.actions).await.map(drop)
        } else {
            propose(context, pass.actions, one_by_one).await
        };
        match proposed {
            Ok(()) => refused_batches = 0,
            Err(ProposeError::Shutdown { .. }) => return,
            Err(ProposeError::Rejected(rejection)) => {
                debug!(name = R::NAME, err = %rejection, "plan was refused");
                refused_batches += 1;
                is_full = true;
                if !one_by_one {
                    continue;
                }
                tokio::time::sleep(RETRY_PERIOD).await;
            }
            Err(err) => {
                debug!(name = R::NAME, err = %err, "plan could not be proposed");
                tokio::time::sleep(RETRY_PERIOD).await;
                if matches!(err, ProposeError::Unknown { .. }) && !settle(context).await {
                    return;
                }
                is_full = true;
                continue;
            }
        }
        let timer =
            pass.wake_after.map_or(full_pass_at, |wait| full_pass_at.min(Instant::now() + wait));
        let Some(news) = wait(context, &mut watcher, reconciler, timer).await else { return };
        changes = news.count;
        is_full |= news.has_missed;
        if Instant::now() >= full_pass_at {
            is_full = true;
            full_pass_at = Instant::now() + FULL_PASS_PERIOD;
        }
    }
}

fn view<R: Reconciler>(context: &Context) -> Arc<State> {
    let state = context.store.view();
    if R::LOOKS_FOR_CAPACITY { Arc::new(context.gauge.attach(&state)) } else { state }
}

/// Commits an empty entry. Earlier proposals have then taken effect or never will, so the next plan
/// does not duplicate them. Returns false if this manager has stopped.
async fn settle(context: &Context) -> bool {
    loop {
        match context.consensus.propose(Vec::new()).await {
            Ok(_) => return true,
            Err(ProposeError::Shutdown { .. }) => return false,
            Err(err) => {
                debug!(err = %err, "the outcome of a plan is not known yet");
                tokio::time::sleep(RETRY_PERIOD).await;
            }
        }
    }
}

/// A summary of the store's changes since the last pass.
#[derive(Default)]
struct News {
    /// The number of changes that the loop has noted.
    count: usize,
    has_missed: bool,
}

/// Waits for a change that matters, for the loop's wakeup or for `timer`, and notes all changes
/// that are in the queue. Returns `None` if the store is gone.
async fn wait<R: Reconciler>(
    context: &Context,
    watcher: &mut Watcher,
    reconciler: &mut R,
    timer: Instant,
) -> Option<News> {
    let mut news = News::default();
    loop {
        let first = tokio::select! {
            item = watcher.next() => Some(item?),
            () = tokio::time::sleep_until(timer) => None,
            () = reconciler.wakeup() => None,
        };
        let is_woken = first.is_none();
        note_queue(context, first, watcher, reconciler, &mut news);
        if is_woken || news.has_missed || news.count > 0 {
            let state = context.store.view();
            if reconciler.is_about_to_start(&state) && context.gauge.refresh(&state).await {
                note_queue(context, None, watcher, reconciler, &mut news);
            }
            return Some(news);
        }
    }
}

/// Passes `first`, and all items queued behind it, to the loop.
fn note_queue<R: Reconciler>(
    context: &Context,
    first: Option<WatchItem>,
    watcher: &mut Watcher,
    reconciler: &mut R,
    news: &mut News,
) {
    for item in first.into_iter().chain(std::iter::from_fn(|| watcher.try_next())) {
        let WatchItem::Changes(batch) = item else {
            news.has_missed = true;
            continue;
        };
        let state = context.store.view();
        for change in &batch.changes {
            if !reconciler.ignores(change, &state) {
                reconciler.note(change, &state);
                news.count += 1;
            }
        }
    }
}

/// Proposes the actions in chunks that each fit one entry.
async fn propose(
    context: &Context,
    actions: Vec<StoreAction>,
    one_by_one: bool,
) -> Result<(), ProposeError> {
    let mut rest = actions.as_slice();
    let mut piece_max = if one_by_one { 1 } else { ACTIONS_PER_COMMAND_MAX };
    let mut refused = None;
    while !rest.is_empty() {
        let piece = piece_max.min(rest.len());
        match context.consensus.propose(rest[..piece].to_vec()).await {
            Ok(_) => rest = &rest[piece..],
            Err(ProposeError::TooLarge { .. }) if piece > 1 => piece_max = piece / 2,
            Err(err @ (ProposeError::Rejected(_) | ProposeError::TooLarge { .. }))
                if one_by_one =>
            {
                warn!(err = %err, "an action was refused");
                refused = Some(err);
                rest = &rest[piece..];
            }
            Err(err) => return Err(err),
        }
    }
    refused.map_or(Ok(()), Err)
}
