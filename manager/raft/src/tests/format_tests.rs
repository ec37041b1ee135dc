//! Files and messages as 0.1.0 wrote them. The fixtures never change.

use crate::disk::{Disk, RealDisk};
use crate::snapshot::{self, SnapshotWriter};
use crate::types::{
    Entry, LeaderId, LogId, Membership, Payload, Proposal, SnapshotMeta, StoredMembership, Vote,
};
use crate::wire::{
    AppendReply, AppendRequest, Hello, Members, Record, SnapshotMessage, SnapshotReply,
    TransferReply, TransferRequest, VoteReply, VoteRequest, WireLogId,
};
use crate::{RaftKey, segment};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::ReportedError;
use shoal_model::{NodeId, RaftNodeId, codec};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

const KEY: [u8; 32] = [7; 32];

fn fixture(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/tests/fixtures").join(name)
}

fn committed(name: &str) -> Vec<u8> {
    let text = std::fs::read_to_string(fixture(name)).unwrap();
    hex::decode(text.split_whitespace().collect::<String>()).unwrap()
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 300, node_id: RaftNodeId(2) }, index }
}

fn wire_id(index: u64) -> WireLogId {
    (&log_id(index)).into()
}

fn vote() -> Vote {
    Vote { leader_id: log_id(0).leader_id, committed: true }
}

fn membership() -> Membership {
    let peer = |id: u64, addr: &str| {
        let peer = ManagerPeer {
            node_id: NodeId::from_bits(u128::from(id) << 100),
            addr: addr.parse().unwrap(),
            key: None,
        };
        (RaftNodeId(id), peer)
    };
    let members = BTreeMap::from([
        peer(1, "192.0.2.1:2377"),
        peer(2, "[2001:db8::2]:2377"),
        peer(3, "192.0.2.3:1"),
    ]);
    let voters = [[1, 2].as_slice(), &[2, 3]]
        .map(|set| set.iter().copied().map(RaftNodeId).collect::<BTreeSet<_>>());
    Membership::new(voters.to_vec(), members).unwrap()
}

fn entries() -> Vec<Entry> {
    let payloads = [
        Payload::Blank,
        Payload::Normal(Proposal { level: 1, commands: Bytes::from_static(b"a command").into() }),
        Payload::Membership(membership()),
    ];
    let numbered = (500..).zip(payloads);
    numbered.map(|(index, payload)| Entry { log_id: log_id(index), payload }).collect()
}

fn records() -> Vec<Record> {
    let mut records = vec![
        Record::State {
            vote: Some((&vote()).into()),
            committed: Some(wire_id(498)),
            purged: Some(wire_id(7)),
        },
        Record::Vote((&vote()).into()),
        Record::Committed(None),
    ];
    records.extend(entries().iter().map(|entry| Record::Entry(entry.into())));
    records.push(Record::TruncateAfter(Some(wire_id(501))));
    records.push(Record::Purge(wire_id(499)));
    records
}

#[test]
fn log_segment_of_the_baseline_is_read() {
    let disk = RealDisk;
    let key = RaftKey::from_bytes(KEY);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(segment::file_name(3));
    // A segment is filled up with zeros, which the fixture leaves out.
    let mut bytes = committed("segment.hex");
    bytes.resize(1 << 16, 0);
    std::fs::write(&path, bytes).unwrap();
    let content = segment::read(&disk, &path, 3, true, &key).unwrap();
    assert_eq!(content.records, records());
    assert_eq!(content.torn_at, None);
}

#[test]
fn snapshot_file_of_the_baseline_is_read() {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let key = RaftKey::from_bytes(KEY);
    let dir = tempfile::tempdir().unwrap();
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(501)),
        last_membership: StoredMembership::new(Some(log_id(500)), membership()),
    };
    let path = SnapshotWriter::create(&disk, dir.path(), &key, &meta).unwrap().finish().unwrap();
    std::fs::write(&path, committed("snapshot.hex")).unwrap();
    let content = snapshot::read(&*disk, &path, &key).unwrap().unwrap();
    assert_eq!(content.meta, meta);
    assert_eq!(content.pages, [&b"first page"[..], b"second page"]);
}

/// Messages by name, checked against the committed lines one by one.
struct Messages {
    committed: BTreeMap<String, String>,
}

impl Messages {
    fn open() -> Self {
        let text = std::fs::read_to_string(fixture("wire.txt")).unwrap();
        let line = |line: &str| {
            let (name, bytes) = line.split_once(' ').unwrap();
            (name.to_owned(), bytes.to_owned())
        };
        Self { committed: text.lines().map(line).collect() }
    }

    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(
        &mut self,
        name: &str,
        value: &T,
    ) {
        let written = hex::encode(codec::encode(value).unwrap());
        let committed = self.committed.remove(name).unwrap();
        assert_eq!(committed, written, "{name}");
        let read: T = codec::decode(&hex::decode(committed).unwrap()).unwrap();
        assert_eq!(read, *value, "{name}");
    }

    fn close(self) {
        assert!(self.committed.is_empty(), "{:?}", self.committed.keys());
    }
}

#[test]
fn messages_of_the_baseline_are_read_and_written_byte_by_byte() {
    let mut messages = Messages::open();
    let from = RaftNodeId(1);
    let to = RaftNodeId(2);
    messages.check("hello", &Hello { from, to });
    let append = AppendRequest {
        vote: (&vote()).into(),
        prev: Some(wire_id(499)),
        entries: entries().iter().map(Into::into).collect(),
        committed: Some(wire_id(498)),
    };
    messages.check("append", &append);
    messages.check("append-matching", &AppendReply::Matching(Some(wire_id(502))));
    messages.check("append-conflict", &AppendReply::Conflict(wire_id(12)));
    messages.check("append-vote", &AppendReply::HigherVote((&vote()).into()));
    messages.check("append-stopped", &AppendReply::Stopped("why".to_owned()));
    let ask = VoteRequest { vote: (&vote()).into(), last: Some(wire_id(1)), transfer: true };
    messages.check("vote", &ask);
    let reply = VoteReply { vote: (&vote()).into(), granted: true, last: None };
    messages.check("vote-reply", &reply);
    let transfer = TransferRequest { from_leader: (&vote()).into(), to, last: Some(wire_id(9)) };
    messages.check("transfer", &transfer);
    messages.check::<TransferReply>("transfer-done", &Ok(()));
    messages.check::<TransferReply>("transfer-refused", &Err(ReportedError::new("why")));
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(501)),
        last_membership: StoredMembership::new(Some(log_id(500)), membership()),
    };
    let head = SnapshotMessage::Head { vote: (&vote()).into(), meta: (&meta).into() };
    messages.check("snapshot-head", &head);
    messages.check("snapshot-page", &SnapshotMessage::Page(Bytes::from_static(b"page")));
    messages.check("snapshot-end", &SnapshotMessage::End { pages: 300 });
    messages.check::<SnapshotReply>("snapshot-done", &Ok((&vote()).into()));
    messages.check::<SnapshotReply>("snapshot-refused", &Err(ReportedError::new("why")));
    messages.close();
}

#[test]
fn released_formats_are_kept() {
    use shoal_formats::{check, message};
    let messages = [
        message::<Hello>("Hello"),
        message::<Members>("Members"),
        message::<AppendRequest>("AppendRequest"),
        message::<AppendReply>("AppendReply"),
        message::<VoteRequest>("VoteRequest"),
        message::<VoteReply>("VoteReply"),
        message::<TransferRequest>("TransferRequest"),
        message::<SnapshotMessage>("SnapshotMessage"),
        message::<Record>("Record"),
    ];
    check("raft", &messages);
}
