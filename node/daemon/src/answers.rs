//! Bounds what another node answers on its bulk port, before a manager shows it in `top`, `network check` or `push`.
//!
//! These answers are claims too, but they don't pass the leader, where [`shoal_manager::claims`] checks the others.

use serde_json::Value;
use shoal_manager::claims::printable;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_overlay_net::NodeNetCheck;

/// Bytes of a name or a message.
const ANSWER_TEXT_BYTES_MAX: usize = 1_024;

/// Peers, and taken ports, in one network check.
const ANSWER_ENTRIES_MAX: usize = 4_096;

/// Bytes of one reading of a node's counters: about 3,000 containers. Parsed JSON takes many times the room.
const USAGE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn error(RpcError { code, message }: RpcError) -> RpcError {
    RpcError::new(code, printable(&message, ANSWER_TEXT_BYTES_MAX))
}

pub(crate) fn net_check(NodeNetCheck { mut peers, taken_ports }: NodeNetCheck) -> NodeNetCheck {
    peers.truncate(ANSWER_ENTRIES_MAX);
    peers.shrink_to_fit();
    for peer in &mut peers {
        peer.name = printable(&peer.name, ANSWER_TEXT_BYTES_MAX);
    }
    NodeNetCheck { peers, taken_ports: taken_ports.into_iter().take(ANSWER_ENTRIES_MAX).collect() }
}

/// A reading is JSON of any shape, so that any version may add a counter.
pub(crate) fn usage(text: &str) -> Result<String, RpcError> {
    if text.len() > USAGE_BYTES_MAX {
        let message = "its reading is larger than 1 MiB: run `shoal stats` on that node";
        return Err(RpcError::new(ErrorCode::ResourceExhausted, message));
    }
    let mut reading = serde_json::from_str(text).map_err(|err| {
        RpcError::new(ErrorCode::Internal, format!("its reading is not valid JSON: {err}"))
    })?;
    make_printable(&mut reading);
    Ok(reading.to_string())
}

/// The parser limits the depth of a value, and with it this recursion.
fn make_printable(value: &mut Value) {
    match value {
        Value::String(text) => *text = printable(text, ANSWER_TEXT_BYTES_MAX),
        Value::Array(items) => items.iter_mut().for_each(make_printable),
        Value::Object(fields) => fields.values_mut().for_each(make_printable),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_answers_are_bounded_and_can_not_drive_a_terminal() {
        let reading = usage(r#"{"containers":[{"cpu_ns":7,"name":"a\u001b[2J"}]}"#).unwrap();
        assert_eq!(reading, "{\"containers\":[{\"cpu_ns\":7,\"name\":\"a\u{fffd}[2J\"}]}");
        let huge = format!("[{}0]", "0,".repeat(USAGE_BYTES_MAX));
        assert_eq!(usage(&huge).unwrap_err().code, ErrorCode::ResourceExhausted);
        assert!(usage(&"[".repeat(100_000)).is_err());
        let shown = error(RpcError::new(ErrorCode::Internal, "\x1b[2J".repeat(10_000))).message;
        assert!(shown.len() <= ANSWER_TEXT_BYTES_MAX && !shown.contains('\x1b'));
    }
}
