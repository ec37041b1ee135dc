//! Keeps a node's feed to the current leader open.
//!
//! A feed is a long-lived streaming call: the leader sends what the node must know, and the node
//! sends its reports back.

use crate::rpc::{Connector, Expect};
use crate::stream::RpcStream;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use shoal_backoff::Backoff;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::Method;
use std::net::SocketAddr;
use std::time::Duration;

/// The first pause before a feed is opened again with the same manager. It doubles up to
/// [`REOPEN_MAX`].
const REOPEN_MIN: Duration = Duration::from_millis(50);
const REOPEN_MAX: Duration = Duration::from_secs(2);

/// The leader's address, and the identity that it must prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    pub addr: SocketAddr,
    pub expect: Expect,
}

/// Yields the leader at the start and after each change. `None` means that the node is in touch
/// with no leader.
pub type Leaders = BoxStream<'static, Option<Leader>>;

/// A node's end of a feed.
pub trait Feed: Sync {
    /// The method that opens the feed.
    const METHOD: Method;
    /// Why a stream has ended.
    type Error: std::error::Error;

    /// Exchanges messages on one stream until it fails. The future is dropped when the leader
    /// changes.
    ///
    /// It sets `has_received` once a message has arrived. The next stream is then opened after the
    /// shortest pause.
    fn exchange(
        &self,
        stream: RpcStream,
        has_received: &mut bool,
    ) -> impl Future<Output = Result<!, Self::Error>> + Send;
}

/// Keeps `feed` open with the current leader, until `leaders` ends. A new leader is called at once.
pub async fn follow_leader(feed: &impl Feed, connector: &dyn Connector, mut leaders: Leaders) {
    let mut next = leaders.next().await;
    while let Some(leader) = next {
        next = tokio::select! {
            next = next_change(&mut leaders, leader) => next,
            never = stay_with(feed, connector, leader) => match never {},
        };
    }
}

async fn next_change(leaders: &mut Leaders, current: Option<Leader>) -> Option<Option<Leader>> {
    loop {
        let leader = leaders.next().await?;
        if leader != current {
            return Some(leader);
        }
    }
}

async fn stay_with<F: Feed>(feed: &F, connector: &dyn Connector, leader: Option<Leader>) -> ! {
    let Some(Leader { addr, expect }) = leader else { std::future::pending::<!>().await };
    let mut backoff = Backoff::new(REOPEN_MIN, REOPEN_MAX);
    loop {
        let mut has_received = false;
        let reason = match connector.open(addr, expect, F::METHOD).await {
            Ok(stream) => {
                let Err(err) = feed.exchange(stream, &mut has_received).await;
                chain(&err)
            }
            Err(err) => chain(&err),
        };
        tracing::debug!(%addr, method = ?F::METHOD, err = reason, "a feed from the leader ended");
        if has_received {
            backoff.reset();
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::TransportError;
    use crate::stream::StreamError;
    use async_trait::async_trait;
    use futures_util::stream;
    use tokio::sync::mpsc;

    /// Reports the port of each call.
    struct Calls(mpsc::UnboundedSender<u16>);

    #[async_trait]
    impl Connector for Calls {
        async fn open(
            &self,
            addr: SocketAddr,
            _: Expect,
            _: Method,
        ) -> Result<RpcStream, TransportError> {
            self.0.send(addr.port()).unwrap();
            Ok(RpcStream::new(Box::new(tokio::io::empty()), Box::new(tokio::io::sink())))
        }
    }

    /// A feed whose streams each break after a minute.
    struct Breaking;

    impl Feed for Breaking {
        const METHOD: Method = Method::NetFeed;
        type Error = StreamError;

        async fn exchange(&self, _: RpcStream, _: &mut bool) -> Result<!, StreamError> {
            tokio::time::sleep(Duration::from_secs(60)).await;
            Err(StreamError::Truncated)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_feed_is_opened_again_after_a_failure_or_for_a_new_leader_and_not_otherwise() {
        // Each entry is a pause in seconds, and the port of the leader after it.
        let script = [(0, Some(1)), (1, Some(1)), (1, Some(2)), (90, None), (600, None)];
        let leaders = stream::iter(script).then(|(seconds, port): (u64, Option<u16>)| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Some(Leader { addr: ([127, 0, 0, 1], port?).into(), expect: Expect::AnyManager })
        });
        let (sender, mut receiver) = mpsc::unbounded_channel();
        follow_leader(&Breaking, &Calls(sender), leaders.boxed()).await;
        let ports: Vec<_> = std::iter::from_fn(|| receiver.try_recv().ok()).collect();
        assert_eq!(ports, [1, 2, 2]);
    }
}
