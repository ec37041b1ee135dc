//! The adapter for the methods that version 0.1.0 sends as JSON text inside a frame: `Usage`,
//! `Resources` and `Events`.
//!
//! Their wire format is frozen. A new query sends its own types, and does not need this adapter.
//! The exception is `Docker`, which uses it to forward the bodies of API routes.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shoal_history::usage::Query;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_wire::v1::disk::PruneNode;

/// Size limit of a response to `Resources`. The largest legitimate response is about three quarters
/// of this.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Maximum number of lists and objects in a response to `Resources`. Each takes far more memory
/// than its text, and a legitimate response has a few hundred.
const ANSWER_PARTS_MAX: usize = 10_000;

/// The three queries that share the method `Resources`.
#[derive(Serialize, Deserialize)]
pub(crate) enum ResourcesRequest {
    Usage(Query),
    Disk,
    Prune { request: PruneNode, author: String },
}

/// Serialization can't fail, because all maps in the types of these methods have string keys.
pub(crate) fn write(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

pub(crate) fn read<T: DeserializeOwned>(text: &str) -> Result<T, RpcError> {
    serde_json::from_str(text)
        .map_err(|err| RpcError::new(ErrorCode::Internal, format!("a message is not valid: {err}")))
}

/// Reads an answer to `Resources`, unless it would take too much memory.
pub(crate) fn read_resources<T: DeserializeOwned>(text: &str) -> Result<T, RpcError> {
    if text.len() > ANSWER_BYTES_MAX || text.matches(['[', '{']).count() > ANSWER_PARTS_MAX {
        return Err(RpcError::new(
            ErrorCode::ResourceExhausted,
            "the node's response is too large",
        ));
    }
    read(text)
}
