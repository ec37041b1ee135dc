//! Sends a query to a node, and enforces its deadline.

use super::call::{Call, broken, checked, unavailable};
use super::shares::CallShare;
use crate::rpc::{Connector, Expect};
use crate::stream::{RpcStream, StreamError};
use futures_util::future::{self, BoxFuture};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::query::NodeQuery;
use shoal_model::rpc::{Method, RpcError};
use shoal_model::{Node, NodeId};
use shoal_spawn::AbortOnDropHandle;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The buffer of a call within this process.
const PIPE_BYTES: usize = 64 << 10;

/// Knows where the nodes of a cluster are.
pub trait Directory: Send + Sync {
    /// Finds a node's bulk port.
    ///
    /// # Errors
    /// The node or its address is not known, or it is down and `even_if_down` is false.
    fn locate(&self, node_id: NodeId, even_if_down: bool) -> Result<Location, RpcError>;
}

/// The possible addresses of a node's bulk port, and the identity that the node must prove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// The possible addresses of the bulk port, in the order in which they are tried.
    pub addrs: Vec<SocketAddr>,
    pub expect: Expect,
}

/// Serves the queries that are addressed to this node.
pub trait OwnNode: Send + Sync {
    /// Serves one call, as the bulk port does for a manager.
    fn serve(&self, method: Method, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>>;
}

/// What a manager needs in order to query the other nodes.
#[derive(Clone)]
pub struct OtherNodes {
    pub directory: Arc<dyn Directory>,
    pub calls: Arc<dyn Connector>,
    /// The connector for queries with [`NodeQuery::IS_LONG`].
    pub long_calls: Arc<dyn Connector>,
}

/// The nodes that this node can query. In all methods, a node of `None` means this node, which need
/// not be in a cluster.
///
/// This node never counts as down, and queries to it have no deadline, because the caller would not
/// get a better response anywhere else. Error messages refer to the node as "it", and leave it to
/// the caller to add the node's name.
#[derive(Clone)]
pub struct Nodes {
    /// `None` outside of a cluster.
    pub own_id: Option<NodeId>,
    pub own: Arc<dyn OwnNode>,
    /// `None` unless this node runs a manager.
    pub others: Option<OtherNodes>,
    /// The user's quota, if the queries are made for a user who is not an admin.
    pub share: Option<CallShare>,
}

impl Nodes {
    /// Sends a query that has a single response. The deadline applies separately to each of the
    /// node's addresses.
    ///
    /// # Errors
    /// The node's own error, or `Unavailable` if it gives no answer.
    pub async fn ask<Q: NodeQuery>(
        &self,
        node: Option<NodeId>,
        query: &Q,
    ) -> Result<Q::Answer, RpcError> {
        let frame = match self.other(node) {
            Some(node_id) => self.ask_other(node_id, query).await?,
            None => {
                let [ours, theirs] = pipe();
                // The serving end's result is dropped, because its failure also shows at the
                // calling end.
                future::join(exchange(ours, query), self.own.serve(Q::METHOD, theirs)).await.0?
            }
        };
        checked(query, frame)
    }

    /// Asks all of `nodes` at once. The answers are in the order of `nodes`.
    pub async fn ask_all<'a, Q: NodeQuery>(
        &self,
        nodes: &'a [Node],
        query: &Q,
    ) -> Vec<(&'a Node, Result<Q::Answer, RpcError>)> {
        let mut asked = Vec::new();
        for node in nodes {
            asked.push(self.ask(Some(node.id), query));
        }
        let answers = future::join_all(asked).await;
        nodes.iter().zip(answers).collect()
    }

    /// Sends a query whose response is a stream. The deadline applies only until the query is sent.
    ///
    /// # Errors
    /// The node can't be reached.
    pub async fn open<Q: NodeQuery>(
        &self,
        node: Option<NodeId>,
        query: Q,
    ) -> Result<Call<Q>, RpcError> {
        within(self.deadline(node, &query), self.send(node, query)).await
    }

    /// Like [`Self::open`], for a node that starts its response at once. The deadline also applies
    /// to that first frame.
    ///
    /// # Errors
    /// The node's own error, or `Unavailable` if it gives no answer.
    pub async fn open_confirmed<Q: NodeQuery>(
        &self,
        node: Option<NodeId>,
        query: Q,
    ) -> Result<(Q::Answer, Call<Q>), RpcError> {
        let deadline = self.deadline(node, &query);
        let opening = async {
            let mut call = self.send(node, query).await?;
            Ok((call.receive().await?.ok_or_else(hung_up)?, call))
        };
        within(deadline, opening).await
    }

    /// Returns `node` if it is another node, or `None` if it is this node.
    fn other(&self, node: Option<NodeId>) -> Option<NodeId> {
        node.filter(|id| Some(*id) != self.own_id)
    }

    fn deadline(&self, node: Option<NodeId>, query: &impl NodeQuery) -> Option<Duration> {
        self.other(node).map(|_| query.deadline())
    }

    fn locate<Q: NodeQuery>(
        &self,
        node_id: NodeId,
        query: &Q,
    ) -> Result<(Arc<dyn Connector>, Location), RpcError> {
        let others = self.others.as_ref();
        let others = others.ok_or_else(|| unavailable("this node is not a manager"))?;
        let connector = if Q::IS_LONG { &others.long_calls } else { &others.calls };
        Ok((Arc::clone(connector), others.directory.locate(node_id, query.asks_down_node())?))
    }

    async fn ask_other<Q: NodeQuery>(
        &self,
        node_id: NodeId,
        query: &Q,
    ) -> Result<Result<Q::Frame, RpcError>, RpcError> {
        let (connector, Location { addrs, expect }) = self.locate(node_id, query)?;
        let deadline = Some(query.deadline());
        let mut failure = no_address();
        for addr in addrs {
            failure = match within(deadline, connect(&*connector, addr, expect, Q::METHOD)).await {
                Ok(stream) => match within(deadline, exchange(stream, query)).await {
                    Err(err) if Q::IS_REPEATABLE => err,
                    outcome => return outcome,
                },
                Err(err) => err,
            };
        }
        Err(failure)
    }

    async fn send<Q: NodeQuery>(
        &self,
        node: Option<NodeId>,
        query: Q,
    ) -> Result<Call<Q>, RpcError> {
        let permits = self.share.as_ref().map(|share| share.take(self.other(node), Q::IS_LONG));
        let permits = permits.transpose()?;
        let mut stream = match self.other(node) {
            Some(node_id) => {
                let (connector, location) = self.locate(node_id, &query)?;
                // All calls to a node share one dial. So the dial runs in its own task, to make
                // progress even while this caller is not polled, as happens when its client stops
                // reading.
                let dial = shoal_spawn::spawn(connect_anywhere(connector, location, Q::METHOD));
                AbortOnDropHandle::new(dial).await.map_err(|_| hung_up())??
            }
            None => self.connect_own(Q::METHOD),
        };
        stream.send(&query.request()).await.map_err(|err| broken(&err))?;
        Ok(Call { query, stream, permits })
    }

    fn connect_own(&self, method: Method) -> RpcStream {
        let [ours, theirs] = pipe();
        let own = Arc::clone(&self.own);
        // The serving end's result is dropped, because its failure also shows at the calling end.
        shoal_spawn::spawn(async move { drop(own.serve(method, theirs).await) });
        ours
    }
}

async fn connect_anywhere(
    connector: Arc<dyn Connector>,
    location: Location,
    method: Method,
) -> Result<RpcStream, RpcError> {
    let mut failure = no_address();
    for addr in location.addrs {
        match connect(&*connector, addr, location.expect, method).await {
            Ok(stream) => return Ok(stream),
            Err(err) => failure = err,
        }
    }
    Err(failure)
}

async fn connect(
    connector: &dyn Connector,
    addr: SocketAddr,
    expect: Expect,
    method: Method,
) -> Result<RpcStream, RpcError> {
    let opened = connector.open(addr, expect, method).await;
    opened.map_err(|err| unavailable(format!("the node does not respond: {}", chain(&err))))
}

/// Sends the query and receives the response. The outer error is a failure of the call, and the
/// inner error comes from the node. The stream stays open until the response arrives, because a
/// node may interpret its closing as cancellation.
async fn exchange<Q: NodeQuery>(
    mut stream: RpcStream,
    query: &Q,
) -> Result<Result<Q::Frame, RpcError>, RpcError> {
    stream.send(&query.request()).await.map_err(|err| broken(&err))?;
    stream.recv().await.map_err(|err| broken(&err))?.ok_or_else(hung_up)
}

async fn within<T>(
    deadline: Option<Duration>,
    work: impl Future<Output = Result<T, RpcError>>,
) -> Result<T, RpcError> {
    let Some(deadline) = deadline else { return work.await };
    let late = |_| unavailable(format!("the node did not respond within {} s", deadline.as_secs()));
    tokio::time::timeout(deadline, work).await.map_err(late)?
}

/// Both ends of a call within this process.
pub(super) fn pipe() -> [RpcStream; 2] {
    <[_; 2]>::from(tokio::io::duplex(PIPE_BYTES)).map(|end| {
        let (read, write) = tokio::io::split(end);
        RpcStream::new(Box::new(read), Box::new(write))
    })
}

fn hung_up() -> RpcError {
    unavailable("it hung up")
}

fn no_address() -> RpcError {
    unavailable("the node's address is not known")
}
