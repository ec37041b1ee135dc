//! What a manager may ask a node at its bulk port.

use crate::rpc::{Method, RpcError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A question to a node, with its answer, its deadline and its bounds.
///
/// The caller sends one [`Self::Request`]. The node sends `Result<Frame, RpcError>`: once, or many
/// times for a stream.
pub trait NodeQuery: Send + Sync + 'static {
    const METHOD: Method;
    /// Whether a question that got no answer may be sent again, to the node's other address.
    const IS_REPEATABLE: bool = true;
    /// Whether the call lasts, and must outlive a few seconds of silence on the network.
    const IS_LONG: bool = false;

    /// The question as it is sent.
    type Request: Serialize + DeserializeOwned + Send + Sync;
    /// The answer as it is sent. It is only the node's claim.
    type Frame: Serialize + DeserializeOwned + Send + Sync;
    /// The answer after [`Self::check`].
    type Answer: Send + 'static;

    /// How long another node may take to answer, or to begin its stream.
    fn deadline(&self) -> Duration;

    /// Whether a node that counts as down is asked too. That costs a wait, but perhaps only the
    /// leader can't reach it.
    fn asks_down_node(&self) -> bool;

    /// What is sent to the node.
    fn request(&self) -> Self::Request;

    /// Bounds a frame, and makes its texts safe to show.
    ///
    /// # Errors
    /// The frame is too large, or not valid.
    fn check(&self, frame: Self::Frame) -> Result<Self::Answer, RpcError>;
}
