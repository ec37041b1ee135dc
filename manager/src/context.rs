//! The dependencies that all parts of a manager share.

use crate::claims::Budgets;
use crate::consensus::{Consensus, IdSource, WallClock};
use crate::netfeed::NetFeeds;
use crate::store::Store;
use crate::volumes::VolumeFeeds;
use shoal_model::Author;
use shoal_model::condition::Condition;
use shoal_transport::IdentityHandle;
use std::sync::Arc;
use tokio::sync::{RwLock, watch};
use tokio_util::sync::CancellationToken;

/// The control API, the loops, the dispatcher, the authority and the role manager each hold a clone.
#[derive(Clone)]
pub struct Context {
    pub store: Store,
    pub consensus: Arc<dyn Consensus>,
    pub clock: Arc<dyn WallClock>,
    pub ids: Arc<dyn IdSource>,
    /// This manager's own certificate, which it shows to an external authority.
    pub identity: IdentityHandle,
    /// The feeds of network state to the nodes. They are served as long as the dispatcher runs.
    pub netfeeds: NetFeeds,
    /// The feeds about volumes. They are served as long as the loops run.
    pub volume_feeds: VolumeFeeds,
    /// The condition `quorum_lost`, while this manager has it. All others are in the store: `State::conditions`.
    pub lost_quorum: watch::Sender<Option<Condition>>,
    /// How much each node may still make this manager write.
    pub budgets: Budgets,
    /// Writes share this lock. One that has lost a conflict takes it alone, so that it does not lose for ever.
    pub turns: Arc<RwLock<()>>,
    /// Set in the copy that executes a user's request. Its proposals carry this author.
    pub author: Option<Arc<Author>>,
    /// Ends the background work of the holder.
    pub cancel: CancellationToken,
}

impl Context {
    /// A context with idle network feeds and a new cancellation token.
    pub fn new(
        store: Store,
        consensus: Arc<dyn Consensus>,
        clock: Arc<dyn WallClock>,
        ids: Arc<dyn IdSource>,
    ) -> Self {
        Self {
            store,
            consensus,
            clock,
            ids,
            identity: IdentityHandle::new(None),
            netfeeds: NetFeeds::new(),
            volume_feeds: VolumeFeeds::default(),
            lost_quorum: watch::Sender::new(None),
            budgets: Budgets::default(),
            turns: Arc::default(),
            author: None,
            cancel: CancellationToken::new(),
        }
    }
}
