//! The queries that a manager can send to a node's bulk transfer port.

use crate::rpc::{Method, RpcError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A query to a node, with its response type, its deadline and its size limits.
///
/// The caller sends one [`Self::Request`]. The node sends `Result<Frame, RpcError>`: once, or many
/// times for a stream.
pub trait NodeQuery: Send + Sync + 'static {
    const METHOD: Method;
    /// Whether a query that got no response may be retried at the node's other address.
    const IS_REPEATABLE: bool = true;
    /// Whether the call is long-lived, and must survive a few seconds of network outage.
    const IS_LONG: bool = false;

    /// The request's wire type.
    type Request: Serialize + DeserializeOwned + Send + Sync;
    /// The response's wire type. It comes from the node, and has not been validated.
    type Frame: Serialize + DeserializeOwned + Send + Sync;
    /// The validated response, as returned by [`Self::check`].
    type Answer: Send + 'static;

    /// How long another node may take to answer, or to begin its stream.
    fn deadline(&self) -> Duration;

    /// Whether a node that is marked down is queried too. That may mean waiting for a timeout, but
    /// the node may be unreachable only from the leader.
    fn asks_down_node(&self) -> bool;

    /// Returns the request to send to the node.
    fn request(&self) -> Self::Request;

    /// Checks a frame against its size limits, and makes its texts safe to show.
    ///
    /// # Errors
    /// The frame is too large, or not valid.
    fn check(&self, frame: Self::Frame) -> Result<Self::Answer, RpcError>;
}
