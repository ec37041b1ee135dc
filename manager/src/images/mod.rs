//! Tracks which node has which image, and tells nodes where to get one. See
//! docs/explanations/images-in-a-cluster.md.
//!
//! This service runs on the leader and persists nothing: a node's image list is kept only while the
//! stream that reported it is open. No image data passes through here. A node's reports are trusted
//! only as far as its role allows.

mod catalogue;
mod downloads;
mod leftovers;
mod names;
mod needs;
mod orders;
#[cfg(test)]
mod tests;

use crate::context::Context;
use catalogue::Catalogue;
use downloads::Downloads;
use parking_lot::Mutex;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::{StackHoldings, StackLeftovers};
use shoal_model::messages::images::{
    DownloadPlan, DownloadState, HeldImage, ImageDirectives, ImageRequest, NameClaims, Needs,
    SecondCopy,
};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{NodeId, NodeState, ServiceId};
use shoal_rules::cluster::claims::{Checked, Claim, Reporter};
use shoal_store::State;
use shoal_store::consensus::Leadership;
use shoal_transport::{RpcStream, StreamError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a new leader waits for all nodes' image lists, multiplied by the cluster's slowdown. By
/// then their streams to a dead leader have timed out.
const SETTLING_MS: u64 = 3_000;
/// The time between two directives to a manager. It is shorter than for workers, because managers
/// keep the spare copies of images.
const MANAGER_ORDERS_PERIOD: Duration = Duration::from_secs(1);
const WORKER_ORDERS_PERIOD: Duration = Duration::from_secs(5);
/// How often directives that request no work are repeated, in case the node has failed to save
/// which images services need.
const REPEAT_PERIOD: Duration = Duration::from_secs(10);
/// The minimum time between two directives to a node that sends a new list.
const ORDERS_PAUSE_MIN: Duration = Duration::from_millis(200);

/// Serves [`shoal_model::rpc::Method::Images`].
pub(crate) struct Tracker {
    context: Context,
    term: Arc<Mutex<Option<Term>>>,
}

/// What nodes have reported since this manager became the leader.
struct Term {
    number: u64,
    began: Instant,
    catalogue: Catalogue,
    downloads: Downloads,
}

impl Tracker {
    pub(crate) fn new(context: Context) -> Self {
        let term = Arc::new(Mutex::new(None::<Term>));
        let shared = Arc::clone(&term);
        context.lost_images.answer_with(Box::new(move |state: &State, image: &Reference| {
            shared.lock().as_ref().is_some_and(|term| {
                let mut up = state.nodes().filter(|node| node.status.state == NodeState::Ready);
                term.catalogue.is_lost(image) && up.all(|node| term.catalogue.knows(node.id))
            })
        }));
        Self { context, term }
    }

    pub(crate) async fn serve(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<ImageRequest>().await? else {
            return Ok(());
        };
        let request = match self.check(caller, request) {
            Ok(request) => request,
            Err(refusal) => return stream.reply::<()>(&Err(refusal)).await,
        };
        match request {
            ImageRequest::Announce(holdings) => self.listen(caller, holdings, stream).await,
            ImageRequest::Resolve(name) => stream.reply(&self.resolve(caller, &name).await).await,
            ImageRequest::Download(want) => stream.reply(&self.guide(caller, &want)).await,
            ImageRequest::Permit { peer, image, tags, key } => {
                let permit = self.with(|term, state, now_ms| {
                    let own_key = state.node(peer).map(|node| node.public_key_digest);
                    let is_genuine = key.is_none() || key == own_key;
                    Ok(is_genuine && term.downloads.permits(state, peer, &image, &tags, now_ms))
                });
                stream.reply(&permit).await
            }
            ImageRequest::Builders => {
                let builders = self
                    .with(|term, state, _| Ok(downloads::builders(state, &term.catalogue, caller)));
                stream.reply(&builders).await
            }
            ImageRequest::Needs(held) => stream.reply(&self.needs(caller, &held).await).await,
            ImageRequest::Leftovers(held) => {
                stream.reply(&self.leftovers(caller, held).await).await
            }
            ImageRequest::SecondCopy(id) => stream.reply(&self.second_copy(caller, id)).await,
            ImageRequest::IsHomeMade(image) => {
                stream.reply(&self.is_home_made(caller, &image).await).await
            }
            ImageRequest::Architectures => stream.reply(&self.architectures(caller)).await,
            ImageRequest::Release(image) => {
                let released = self.with(|term, state, now_ms| {
                    require_sharing(state)?;
                    require(catalogue::is_manager(state, caller))?;
                    term.downloads.release(image, now_ms);
                    Ok(())
                });
                stream.reply(&released).await
            }
        }
    }

    fn check<T: Claim>(&self, node_id: NodeId, claim: T) -> Result<T, RpcError> {
        let state = &*self.context.store.view();
        let now = self.context.clock.now();
        Reporter { state, node_id, now }.check(claim).map(Checked::into_inner)
    }

    fn with<T>(
        &self,
        act: impl FnOnce(&mut Term, &State, u64) -> Result<T, RpcError>,
    ) -> Result<T, RpcError> {
        let leadership = self.context.consensus.leadership().borrow().clone();
        let mut term = self.term.lock();
        let Leadership::Leader { term: number } = leadership else {
            *term = None;
            return Err(RpcError::new(ErrorCode::NotLeader, "this manager is not the leader"));
        };
        term.take_if(|term| term.number != number);
        let term = term.get_or_insert_with(|| Term {
            number,
            began: Instant::now(),
            catalogue: Catalogue::default(),
            downloads: Downloads::default(),
        });
        let now_ms = u64::try_from(term.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        act(term, &self.context.store.view(), now_ms)
    }

    async fn resolve(
        &self,
        caller: NodeId,
        name: &Reference,
    ) -> Result<Option<NameClaims>, RpcError> {
        loop {
            let answer = self.with(|term, state, now_ms| {
                require_sharing(state)?;
                require(
                    catalogue::is_manager(state, caller)
                        || catalogue::task_images(state, caller).any(|used| used == *name),
                )?;
                let settled = term.is_settled(state, now_ms);
                Ok(settled.then(|| names::resolve(state, &term.catalogue, caller, name)))
            })?;
            match answer {
                Some(naming) => return Ok(naming),
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Call this before any response that makes a node delete something. A leader that has been
    /// replaced must not send such a response.
    async fn confirm_leadership(&self, caller: NodeId) -> Result<(), RpcError> {
        let confirmed = self.context.consensus.read_barrier().await;
        confirmed.map_err(|err| RpcError::new(ErrorCode::NotLeader, err.to_string()))?;
        require(self.context.store.view().node(caller).is_some())
    }

    async fn needs(&self, caller: NodeId, held: &[HeldImage]) -> Result<Needs, RpcError> {
        self.confirm_leadership(caller).await?;
        Ok(needs::needs(&self.context.store.view(), caller, held.iter()))
    }

    async fn leftovers(
        &self,
        caller: NodeId,
        held: StackHoldings,
    ) -> Result<StackLeftovers, RpcError> {
        self.confirm_leadership(caller).await?;
        Ok(leftovers::leftovers(&self.context.store.view(), caller, held))
    }

    fn architectures(&self, caller: NodeId) -> Result<BTreeSet<String>, RpcError> {
        self.with(|_, state, _| {
            require(catalogue::is_manager(state, caller))?;
            Ok(state.nodes().filter_map(|node| Some(node.platform()?.architecture)).collect())
        })
    }

    fn second_copy(&self, caller: NodeId, id: ServiceId) -> Result<SecondCopy, RpcError> {
        self.with(|term, state, now_ms| {
            require(catalogue::is_manager(state, caller))?;
            term.downloads.expire(now_ms);
            Ok(match state.service(id).filter(|_| require_sharing(state).is_ok()) {
                None => SecondCopy::Done,
                Some(_) if !term.is_settled(state, now_ms) => SecondCopy::Unknown,
                Some(service) => {
                    orders::second_copy(state, &term.catalogue, &term.downloads, service)
                }
            })
        })
    }

    async fn is_home_made(&self, caller: NodeId, image: &Digest) -> Result<Option<bool>, RpcError> {
        loop {
            let answer = self.with(|term, state, now_ms| {
                require(catalogue::is_manager(state, caller))?;
                // A plain worker's report counts only if no trusted node has the image. One report
                // is enough then, so that no worker can keep an image out of the backups.
                let is_trusted = |id| catalogue::is_trusted(state, id);
                let has_trusted = term.catalogue.holders(image).any(|(id, _)| is_trusted(id));
                let counted =
                    term.catalogue.holders(image).filter(|(id, _)| is_trusted(*id) == has_trusted);
                let voices = counted.map(|(_, held)| held.home_made);
                Ok(term.is_settled(state, now_ms).then(|| voices.max()))
            })?;
            match answer {
                Some(answer) => return Ok(answer),
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    fn guide(&self, caller: NodeId, want: &DownloadState) -> Result<DownloadPlan, RpcError> {
        self.with(|term, state, now_ms| {
            require_sharing(state)?;
            let name = std::slice::from_ref(&want.name);
            require(term.downloads.permits(state, caller, &want.image, name, now_ms))?;
            let settled = term.is_settled(state, now_ms);
            term.downloads.guide((state, &term.catalogue), caller, want, settled, now_ms)
        })
    }

    /// Keeps the node's list while its stream and this term last.
    async fn listen(
        &self,
        caller: NodeId,
        first: Vec<HeldImage>,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let mut leadership = self.context.consensus.leadership();
        let ticket = self.context.ids.bits();
        let put = |list| {
            self.with(|term, _, _| {
                term.catalogue.put(caller, ticket, list);
                Ok(())
            })
        };
        let start = leadership.borrow_and_update().clone();
        let mut outcome = put(first);
        let mut next = Instant::now();
        let mut earliest = Instant::now();
        let mut last = LastOrders::default();
        let ended = loop {
            if let Err(error) = outcome {
                break stream.reply::<ImageDirectives>(&Err(error)).await;
            }
            tokio::select! {
                list = stream.recv::<Vec<HeldImage>>() => match list {
                    Ok(Some(list)) => {
                        (outcome, next) = (self.check(caller, list).and_then(put), earliest);
                        last = LastOrders::default();
                    }
                    end => break end.map(drop),
                },
                () = tokio::time::sleep_until(next) => {
                    let manages = catalogue::is_manager(&self.context.store.view(), caller);
                    let period = if manages { MANAGER_ORDERS_PERIOD } else { WORKER_ORDERS_PERIOD };
                    (next, earliest) = (shoal_spawn::beat::next(period), Instant::now() + ORDERS_PAUSE_MIN);
                    let orders = self.with(|term, state, now_ms| term.orders(state, caller, now_ms));
                    if orders.as_ref().is_ok_and(|orders| !last.is_worth_sending(orders)) {
                        continue;
                    }
                    match tokio::time::timeout(WORKER_ORDERS_PERIOD, stream.send(&orders)).await {
                        Ok(Ok(())) if orders.is_ok() => {}
                        sent => break sent.unwrap_or(Ok(())),
                    }
                }
                () = async { drop(leadership.wait_for(|now| *now != start).await) } => break Ok(()),
                () = self.context.cancel.cancelled() => break Ok(()),
            }
        };
        // Remove the node's list. An error is ignored, because a manager that has lost the
        // leadership has already discarded all lists.
        drop(self.with(|term, _, _| {
            term.catalogue.forget(caller, ticket);
            Ok(())
        }));
        ended
    }
}

/// The last directives sent to a node since its last list, and when they were sent.
#[derive(Default)]
struct LastOrders(Option<(ImageDirectives, Instant)>);

impl LastOrders {
    /// Whether the node should be sent these directives. If so, they are recorded as sent. A node
    /// makes only one attempt per message, so directives that request work are repeated.
    fn is_worth_sending(&mut self, orders: &ImageDirectives) -> bool {
        let is_known = |(last, at): &(ImageDirectives, Instant)| {
            last == orders && at.elapsed() < REPEAT_PERIOD
        };
        if orders.idle.is_empty()
            && orders.spares.is_empty()
            && self.0.as_ref().is_some_and(is_known)
        {
            return false;
        }
        self.0 = Some((orders.clone(), Instant::now()));
        true
    }
}

impl Term {
    fn is_settled(&self, state: &State, now_ms: u64) -> bool {
        now_ms >= SETTLING_MS * u64::from(state.slowdown())
            || state
                .nodes()
                .all(|node| node.status.state == NodeState::Down || self.catalogue.knows(node.id))
    }

    fn orders(
        &mut self,
        state: &State,
        node: NodeId,
        now_ms: u64,
    ) -> Result<ImageDirectives, RpcError> {
        require(state.node(node).is_some())?;
        self.downloads.expire(now_ms);
        let orders = if self.is_settled(state, now_ms) && require_sharing(state).is_ok() {
            orders::orders(state, &self.catalogue, &self.downloads, node)
        } else {
            ImageDirectives::default()
        };
        let held = self.catalogue.list(node).iter().map(|held| &**held);
        Ok(ImageDirectives { needs: Some(needs::needs(state, node, held)), ..orders })
    }
}

fn require(allowed: bool) -> Result<(), RpcError> {
    let refusal =
        || RpcError::new(ErrorCode::PermissionDenied, "no task of this node uses the image");
    allowed.then_some(()).ok_or_else(refusal)
}

/// Refuses if the cluster has only one node. That node then pulls from the registry directly.
fn require_sharing(state: &State) -> Result<(), RpcError> {
    if state.nodes().nth(1).is_some() {
        return Ok(());
    }
    Err(RpcError::new(ErrorCode::FailedPrecondition, "the cluster has no other node"))
}
