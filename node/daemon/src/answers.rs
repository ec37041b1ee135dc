//! Bounds what another node answers on its bulk port, before a manager shows it in `top`, `network check` or `push`.
//!
//! These answers are claims too, but they don't pass the leader, where [`shoal_manager::claims`] checks the others.

use shoal_manager::claims::printable;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::feed::ListedBackup;
use shoal_overlay_net::NodeNetCheck;
use shoal_wire::v1::usage::Reading;

/// Bytes of a name or a message.
const ANSWER_TEXT_BYTES_MAX: usize = 1_024;

/// Peers, and taken ports, in one network check.
const ANSWER_ENTRIES_MAX: usize = 4_096;

/// Warnings about the firewall in one network check.
const ANSWER_WARNINGS_MAX: usize = 32;

/// The other volumes that one backup names.
const GROUP_NAMES_MAX: usize = 64;

/// Bytes of one reading of a node's counters: about 3,000 containers.
const USAGE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn error(RpcError { code, message }: RpcError) -> RpcError {
    RpcError::new(code, printable(&message, ANSWER_TEXT_BYTES_MAX))
}

pub(crate) fn net_check(check: NodeNetCheck) -> NodeNetCheck {
    let NodeNetCheck { mut peers, taken_ports, firewall_warnings } = check;
    peers.truncate(ANSWER_ENTRIES_MAX);
    peers.shrink_to_fit();
    for peer in &mut peers {
        peer.name = printable(&peer.name, ANSWER_TEXT_BYTES_MAX);
    }
    let warnings = firewall_warnings.iter().take(ANSWER_WARNINGS_MAX);
    NodeNetCheck {
        peers,
        taken_ports: taken_ports.into_iter().take(ANSWER_ENTRIES_MAX).collect(),
        firewall_warnings: warnings.map(|text| printable(text, ANSWER_TEXT_BYTES_MAX)).collect(),
    }
}

/// The size of a frame bounds their number. None is left out, because it may be the one that is needed.
pub(crate) fn backups(mut listed: Vec<ListedBackup>) -> Vec<ListedBackup> {
    for backup in &mut listed {
        backup.with.truncate(GROUP_NAMES_MAX);
        let texts = [&mut backup.snapshot, &mut backup.volume, &mut backup.host];
        for text in texts.into_iter().chain(&mut backup.with) {
            *text = printable(text, ANSWER_TEXT_BYTES_MAX);
        }
    }
    listed.sort_by_key(|backup| backup.at);
    listed
}

/// Parses a node's counters. They travel as JSON, so that any version may add one.
pub(crate) fn usage(text: &str) -> Result<Reading, RpcError> {
    if text.len() > USAGE_BYTES_MAX {
        let message = "its reading is larger than 1 MiB: run `shoal stats` on that node";
        return Err(RpcError::new(ErrorCode::ResourceExhausted, message));
    }
    let mut reading: Reading = serde_json::from_str(text).map_err(|err| {
        RpcError::new(
            ErrorCode::Internal,
            printable(&format!("its reading is not valid: {err}"), ANSWER_TEXT_BYTES_MAX),
        )
    })?;
    for container in &mut reading.containers {
        let texts = [&mut container.id, &mut container.name].into_iter();
        for text in texts.chain(&mut container.service) {
            *text = printable(text, ANSWER_TEXT_BYTES_MAX);
        }
    }
    Ok(reading)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::usage::ContainerUsage;

    #[test]
    fn a_nodes_answers_are_bounded_and_can_not_drive_a_terminal() {
        let container = ContainerUsage { name: "a\x1b[2J".to_owned(), ..Default::default() };
        let reading = Reading { containers: vec![container], ..Reading::default() };
        let reading = usage(&serde_json::to_string(&reading).unwrap()).unwrap();
        assert_eq!(reading.containers[0].name, "a\u{fffd}[2J");
        let huge = format!("[{}0]", "0,".repeat(USAGE_BYTES_MAX));
        assert_eq!(usage(&huge).unwrap_err().code, ErrorCode::ResourceExhausted);
        assert!(usage(&"[".repeat(100_000)).is_err());
        let shown = error(RpcError::new(ErrorCode::Internal, "\x1b[2J".repeat(10_000))).message;
        assert!(shown.len() <= ANSWER_TEXT_BYTES_MAX && !shown.contains('\x1b'));
    }
}
