//! The codec. The first byte of an input chooses the type of the message that follows.

use super::target::{Target, hex_lines};
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::codec::{decode, encode};
use shoal_model::messages::{images, netstate, session, task_access};
use shoal_model::store::command;
use shoal_model::{control, rpc};
use std::fmt::Debug;

pub(super) const TARGET: Target = Target { name: "codec", run, seeds, words: "\0 \x01 \x02" };

const TYPES: &[fn(&[u8]) -> bool] = &[
    round_trip::<command::Command>,
    round_trip::<control::CertificateResponse>,
    round_trip::<control::ControlResponse>,
    round_trip::<control::ForwardedRequest>,
    round_trip::<control::JoinRequest>,
    round_trip::<control::LeaveRequest>,
    round_trip::<control::LogLine>,
    round_trip::<control::LogsRequest>,
    round_trip::<control::RaftJoinRequest>,
    round_trip::<control::RaftJoinResponse>,
    round_trip::<control::RenewRequest>,
    round_trip::<control::WatchEvent>,
    round_trip::<control::WatchRequest>,
    round_trip::<images::BuiltStep>,
    round_trip::<images::DownloadPlan>,
    round_trip::<images::HeldImage>,
    round_trip::<images::ImageRequest>,
    round_trip::<images::NameClaims>,
    round_trip::<images::Needs>,
    round_trip::<images::ImageDirectives>,
    round_trip::<images::PeerRequest>,
    round_trip::<images::SecondCopy>,
    round_trip::<images::TakeImage>,
    round_trip::<images::PieceReply>,
    round_trip::<Vec<(images::Piece, images::PieceHash)>>,
    round_trip::<netstate::NetFeedMessage>,
    round_trip::<netstate::NetFeedRequest>,
    round_trip::<netstate::NetState>,
    round_trip::<task_access::ReachRequest>,
    round_trip::<rpc::RpcError>,
    round_trip::<session::ManagerMessage>,
    round_trip::<session::NodeMessage>,
    round_trip::<shoal_model::volume::feed::VolumeOrders>,
    round_trip::<Vec<shoal_model::volume::feed::VolumeReport>>,
    round_trip::<shoal_model::volume::feed::VolumeReport>,
    round_trip::<shoal_model::volume::feed::BackupQuery>,
    round_trip::<shoal_model::volume::feed::ListedBackup>,
    round_trip::<Vec<(shoal_model::TaskId, shoal_model::service::automation::TaskLoad)>>,
    round_trip::<shoal_model::service::automation::TaskLoad>,
    round_trip::<control::RaftRejoinRequest>,
    round_trip::<shoal_model::access::port::CheckAccessPort>,
    round_trip::<shoal_model::access::port::PortCheck>,
    round_trip::<shoal_model::monitoring::alert::Outbox>,
    round_trip::<shoal_model::ingress::floating_ip::FloatingOrders>,
    round_trip::<shoal_model::ingress::floating_ip::FloatingReport>,
    round_trip::<shoal_model::route::reachability::IngressCheck>,
    round_trip::<shoal_model::route::reachability::ProxyCheck>,
    round_trip::<shoal_model::image::stack_images::StackLeftovers>,
    round_trip::<shoal_model::volume::feed::VolumeReports>,
    round_trip::<shoal_model::volume::restore::FileQuery>,
    round_trip::<shoal_model::volume::restore::FilePart>,
    round_trip::<shoal_model::cluster::clones::AdmitMachine>,
    round_trip::<shoal_model::cluster::clones::Admission>,
    round_trip::<shoal_model::storage::uploaded_mount::Written>,
    round_trip::<shoal_model::monitoring::readings::MemoryReading>,
    round_trip::<shoal_model::messages::relocation::Relocation>,
    round_trip::<shoal_model::messages::relocation::Whereabouts>,
    round_trip::<session::ProlongLease>,
    round_trip::<session::LeaseProlonged>,
];

fn run(input: &[u8]) {
    if let [kind, bytes @ ..] = input {
        TYPES[usize::from(*kind) % TYPES.len()](bytes);
    }
}

/// Checks that any `T` that decodes can be formatted, and survives an encoding round trip
/// unchanged. Returns whether the bytes are a `T`.
fn round_trip<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) -> bool {
    let Ok(value) = decode::<T>(bytes) else { return false };
    let written = encode(&value).expect("what was read can be written");
    let again = decode::<T>(&written).expect("what was written can be read");
    assert_eq!(format!("{again:?}"), format!("{value:?}"));
    assert_eq!(encode(&again).expect("it was written before"), written);
    true
}

/// Returns the golden samples of `tests/formats`, each paired with every type that can decode it.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for sample in hex_lines("tests/formats", "model.txt") {
        let before = seeds.len();
        let kinds = (0..).zip(TYPES).filter(|(_, reads)| reads(&sample));
        seeds.extend(kinds.map(|(kind, _)| [&[kind], &sample[..]].concat()));
        assert!(seeds.len() > before, "add the type of {} to `TYPES`", hex::encode(sample));
    }
    seeds
}
