//! `shoal net …`: the encrypted mesh between the nodes.

use crate::args::network::NetCommand;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle, Row};
use serde_json::json;
use shoal_wire::v1::mesh::{
    CHECK, MeshCheck, NodeCheck, Peer, PeerPath, ROTATE_KEYS, RotateKeysQuery,
};
use shoal_wire::v1::word;
use std::collections::BTreeMap;

const COLUMNS: &[Column] = &[
    ("NODE", "Node"),
    ("PEER", "Peer"),
    ("PATH", "Path"),
    ("ENDPOINT", "Endpoint"),
    ("LATENCY", "Latency"),
    ("HANDSHAKE", "Handshake"),
    ("MTU", "MTU"),
    ("APPLIED", "Applied"),
    ("STATE", "State"),
];

/// WireGuard rejects session keys older than this, so without a newer handshake no packets pass.
const HANDSHAKE_AGE_MAX_MS: u64 = 180_000;

/// Exit code when a path between nodes is broken.
const EXIT_BAD: u8 = 1;

pub(crate) async fn dispatch(client: &Client, command: NetCommand) -> Result<()> {
    match command {
        NetCommand::Check { json } => check(client, json).await,
        NetCommand::RotateKeys { node } => {
            client
                .v1(&ROTATE_KEYS, &[])
                .query(&RotateKeysQuery { node: node.clone() })
                .send()
                .await?;
            match node {
                Some(node) => print(&format!("{node} is rotating its key\n")),
                None => print("every node is rotating its key\n"),
            }
        }
    }
}

async fn check(client: &Client, as_json: bool) -> Result<()> {
    let answer = client.v1(&CHECK, &[]).send().await?;
    let (rows, good) = rows(&answer);
    if as_json {
        let text = serde_json::to_string_pretty(&answer);
        print(&(text.map_err(|err| CliError::Protocol(err.to_string()))? + "\n"))?;
    } else {
        print(&list::render(&rows, COLUMNS, &[], &ListStyle::default())?)?;
        // Firewall warnings don't affect the exit code, because a port may be closed on purpose.
        for node in &answer.nodes {
            for text in &node.firewall_warnings {
                eprintln!("WARNING: on `{}`, {text}", node.name);
            }
        }
    }
    if good { Ok(()) } else { Err(CliError::Exit(EXIT_BAD)) }
}

/// Returns the table's rows, and whether the check found no problem.
fn rows(answer: &MeshCheck) -> (Vec<Row>, bool) {
    let names: BTreeMap<&str, &str> =
        answer.nodes.iter().map(|check| (check.id.as_str(), check.name.as_str())).collect();
    let mut rows = Vec::new();
    let mut good = true;
    for check in &answer.nodes {
        let (applied, late) = applied(check);
        let mut peers: Vec<&Peer> = check.peers.iter().collect();
        peers.sort_by_key(|peer| (&peer.name, &peer.id));
        if let Some(error) = &check.error {
            let state = format!("{}: {error}", check.state);
            rows.extend(alone(&check.name, &applied, &state));
            good = false;
        } else if peers.is_empty() {
            // Having no peers is not a problem: a node that is attached to no network needs none.
            let state = if late { "behind" } else { "ok" };
            rows.extend(alone(&check.name, &applied, state));
            good &= !late;
        }
        for port in &check.taken_ports {
            let state = format!("port {port} is in use by a process on the node");
            rows.extend(alone(&check.name, &applied, &state));
            good = false;
        }
        for peer in peers {
            let fault = fault(peer, late);
            good &= fault.is_none();
            rows.extend(pair(&check.name, peer, &names, &applied, fault.unwrap_or("ok")));
        }
    }
    (rows, good)
}

/// Returns the version that the node has applied, as text, and whether the node is behind the
/// wanted version.
pub(crate) fn applied(check: &NodeCheck) -> (String, bool) {
    match (check.applied_version, check.wanted_version) {
        (Some(applied), wanted) if applied < wanted => (format!("{applied} of {wanted}"), true),
        (Some(applied), _) => (applied.to_string(), false),
        // No applied version. That is fine if none is wanted.
        (None, wanted) => ("-".to_owned(), wanted != 0),
    }
}

/// Whether WireGuard has no session by which packets reach the peer.
pub(crate) fn is_lost(peer: &Peer) -> bool {
    let stale = |age: u64| age >= HANDSHAKE_AGE_MAX_MS;
    match peer.path {
        PeerPath::None => true,
        PeerPath::Direct => peer.handshake_age_ms.is_none_or(stale),
        // A relayed peer need not have a direct handshake. The probes show whether the relay works.
        PeerPath::Relay => false,
    }
}

fn fault(peer: &Peer, late: bool) -> Option<&'static str> {
    match (peer.suspect, is_lost(peer), late) {
        (true, ..) => Some("suspect"),
        (false, true, _) => Some("no handshake"),
        (false, false, true) => Some("behind"),
        (false, false, false) => None,
    }
}

fn alone(name: &str, applied: &str, state: &str) -> Option<Row> {
    let row = json!({
        "Node": name,
        "Peer": "-",
        "Path": "-",
        "Endpoint": "-",
        "Latency": "-",
        "Handshake": "-",
        "MTU": "-",
        "Applied": applied,
        "State": state,
    });
    row.as_object().cloned()
}

fn pair(
    node: &str,
    peer: &Peer,
    names: &BTreeMap<&str, &str>,
    applied: &str,
    state: &str,
) -> Option<Row> {
    let path = match peer.relay_id.as_deref() {
        Some(by) => format!("relay {}", names.get(by).unwrap_or(&by)),
        None => word(&peer.path),
    };
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let row = json!({
        "Node": node,
        "Peer": peer.name,
        "Path": path,
        "Endpoint": or_dash(peer.endpoint.map(|endpoint| endpoint.to_string())),
        "Latency": or_dash(peer.round_trip_us.map(latency)),
        "Handshake": or_dash(peer.handshake_age_ms.map(age)),
        "MTU": peer.mtu,
        "Applied": applied,
        "State": state,
    });
    row.as_object().cloned()
}

/// Formats a latency, given in microseconds, in human-readable form.
fn latency(us: u64) -> String {
    const US_PER_MS: u64 = 1_000;
    if us < US_PER_MS {
        return format!("{us}µs");
    }
    format!("{}.{}ms", us / US_PER_MS, us % US_PER_MS / 100)
}

/// Formats an age in human-readable form.
fn age(ms: u64) -> String {
    const MS_PER_S: u64 = 1_000;
    const S_PER_MINUTE: u64 = 60;
    let seconds = ms / MS_PER_S;
    if seconds < S_PER_MINUTE {
        return format!("{seconds}s ago");
    }
    format!("{}m{}s ago", seconds / S_PER_MINUTE, seconds % S_PER_MINUTE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(name: &str) -> Peer {
        Peer {
            name: name.to_owned(),
            path: PeerPath::Direct,
            endpoint: "192.0.2.2:51820".parse().ok(),
            handshake_age_ms: Some(61_500),
            round_trip_us: Some(412),
            mtu: 1420,
            ..Peer::default()
        }
    }

    /// A node that should have applied version 7.
    fn node(name: &str, applied: u64, peers: Vec<Peer>) -> NodeCheck {
        NodeCheck {
            id: format!("id-{name}"),
            name: name.to_owned(),
            state: "ready".to_owned(),
            applied_version: Some(applied),
            wanted_version: 7,
            peers,
            ..NodeCheck::default()
        }
    }

    fn table(answer: &MeshCheck) -> (String, bool) {
        let (rows, good) = rows(answer);
        let text = list::render(&rows, COLUMNS, &[], &ListStyle::default()).unwrap();
        (text, good)
    }

    #[test]
    fn a_whole_mesh_is_good() {
        let mut slow = peer("a");
        slow.round_trip_us = Some(12_345);
        (slow.path, slow.relay_id) = (PeerPath::Relay, Some("id-c".to_owned()));
        slow.handshake_age_ms = Some(5_000);
        let idle =
            NodeCheck { applied_version: None, wanted_version: 0, ..node("c", 0, Vec::new()) };
        let answer = MeshCheck {
            nodes: vec![node("a", 7, vec![peer("b")]), node("b", 7, vec![slow]), idle],
        };
        let (text, good) = table(&answer);
        assert!(good, "{text}");
        assert_eq!(
            text,
            "NODE      PEER      PATH      ENDPOINT          LATENCY   HANDSHAKE   MTU       APPLIED   STATE\n\
             a         b         direct    192.0.2.2:51820   412µs     1m1s ago    1420      7         ok\n\
             b         a         relay c   192.0.2.2:51820   12.3ms    5s ago      1420      7         ok\n\
             c         -         -         -                 -         -           -         -         ok\n"
        );
    }

    #[test]
    fn every_kind_of_fault_is_bad() {
        let mut silent = peer("b");
        let mut suspect = peer("b");
        let mut old = peer("b");
        silent.path = PeerPath::None;
        silent.handshake_age_ms = None;
        suspect.suspect = true;
        old.handshake_age_ms = Some(HANDSHAKE_AGE_MAX_MS);
        let mut shadowed = node("a", 7, vec![peer("b")]);
        shadowed.taken_ports = vec!["80/tcp".to_owned()];
        let answer = MeshCheck { nodes: vec![shadowed] };
        let (text, good) = table(&answer);
        assert!(!good && text.contains("port 80/tcp is in use by a process on the node"), "{text}");
        let mut dumb = node("a", 7, Vec::new());
        dumb.error = Some("does not answer".to_owned());
        for (check, state) in [
            (node("a", 7, vec![silent]), "no handshake"),
            (node("a", 7, vec![old]), "no handshake"),
            (node("a", 7, vec![suspect]), "suspect"),
            (node("a", 6, vec![peer("b")]), "behind"),
            (node("a", 6, Vec::new()), "behind"),
            (dumb, "ready: does not answer"),
        ] {
            let answer = MeshCheck { nodes: vec![check] };
            let (text, good) = table(&answer);
            assert!(!good, "{text}");
            assert!(text.trim_end().ends_with(state), "{state}: {text}");
        }
    }
}
