//! Ties work to the terms in which this manager leads.

use crate::context::Context;
use futures_util::future::BoxFuture;
use shoal_store::consensus::Leadership;

/// Calls `lead` for each term in which this manager leads, until `context` is cancelled or the
/// manager stops.
///
/// `lead` gets a context that is cancelled when the term ends, and must then return soon. The work
/// of one term has always returned before that of the next begins.
pub(crate) async fn while_leading(
    context: &Context,
    mut lead: impl FnMut(Context) -> BoxFuture<'static, ()>,
) {
    let mut leadership = context.consensus.leadership();
    while !context.cancel.is_cancelled() {
        let is_leader = match *leadership.borrow_and_update() {
            Leadership::Leader { .. } => true,
            Leadership::Follower { .. } => false,
            Leadership::Stopped { .. } => return,
        };
        let term = context.cancel.child_token();
        let work = async {
            if is_leader {
                lead(Context { cancel: term.clone(), ..context.clone() }).await;
            }
        };
        let end_of_term = async {
            let changed = term.run_until_cancelled(leadership.changed()).await;
            term.cancel();
            changed
        };
        // `end_of_term` is polled first, so that `work` does not take another step in a term that
        // is known to be over.
        let (changed, ()) = futures_util::future::join(end_of_term, work).await;
        if !matches!(changed, Some(Ok(()))) {
            return;
        }
    }
}

/// Delays work with side effects outside the cluster until this manager is known not to be a clone.
/// See [`Context::is_reached`].
pub(crate) fn once_reached(
    context: &Context,
    work: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let (mut is_reached, cancel) = (context.is_reached.subscribe(), context.cancel.clone());
    Box::pin(async move {
        let reached = async { is_reached.wait_for(|it| *it).await.is_ok() };
        if cancel.run_until_cancelled(reached).await == Some(true) {
            work.await;
        }
    })
}
