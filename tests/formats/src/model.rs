//! The messages of `shoal_model`. Other crates check their private types themselves.

use crate::{Message, check, message};
use shoal_model::access::port;
use shoal_model::volume::{feed, restore};
use shoal_model::{
    automation, command, control, floating, images, ingress_check, netstate, reach, rpc, session,
};

const MESSAGES: &[Message] = &[
    message::<command::Command>("Command"),
    message::<control::ForwardedRequest>("ForwardedRequest"),
    message::<control::ControlResponse>("ControlResponse"),
    message::<control::WatchRequest>("WatchRequest"),
    message::<control::WatchEvent>("WatchEvent"),
    message::<control::JoinRequest>("JoinRequest"),
    message::<control::CertificateResponse>("CertificateResponse"),
    message::<control::RenewRequest>("RenewRequest"),
    message::<control::LeaveRequest>("LeaveRequest"),
    message::<shoal_model::clones::AdmitMachine>("AdmitMachine"),
    message::<shoal_model::clones::Admission>("Admission"),
    message::<shoal_model::relocation::Relocation>("Relocation"),
    message::<shoal_model::relocation::Whereabouts>("Whereabouts"),
    message::<control::RaftJoinRequest>("RaftJoinRequest"),
    message::<control::RaftJoinResponse>("RaftJoinResponse"),
    message::<control::RaftRejoinRequest>("RaftRejoinRequest"),
    message::<control::LogsRequest>("LogsRequest"),
    message::<control::LogLine>("LogLine"),
    message::<session::NodeMessage>("NodeMessage"),
    message::<session::ProlongLease>("ProlongLease"),
    message::<session::LeaseProlonged>("LeaseProlonged"),
    message::<session::ManagerMessage>("ManagerMessage"),
    message::<netstate::NetFeedRequest>("NetFeedRequest"),
    message::<netstate::NetFeedMessage>("NetFeedMessage"),
    message::<netstate::NetState>("NetState"),
    message::<rpc::RpcError>("RpcError"),
    message::<reach::ReachRequest>("ReachRequest"),
    message::<automation::TaskLoad>("TaskLoad"),
    message::<shoal_model::readings::MemoryReading>("MemoryReading"),
    message::<images::ImageRequest>("ImageRequest"),
    message::<images::HeldImage>("HeldImage"),
    message::<images::NameClaims>("NameClaims"),
    message::<images::DownloadPlan>("DownloadPlan"),
    message::<images::ImageDirectives>("ImageDirectives"),
    message::<images::Needs>("Needs"),
    message::<images::SecondCopy>("SecondCopy"),
    message::<images::PeerRequest>("PeerRequest"),
    message::<images::PieceReply>("PieceReply"),
    message::<images::BuiltStep>("BuiltStep"),
    message::<images::TakeImage>("TakeImage"),
    message::<Vec<(images::Piece, images::PieceHash)>>("Pieces"),
    message::<feed::VolumeOrders>("VolumeOrders"),
    message::<feed::VolumeReport>("VolumeReport"),
    message::<feed::VolumeReports>("VolumeReports"),
    message::<feed::BackupQuery>("BackupQuery"),
    message::<feed::ListedBackup>("ListedBackup"),
    message::<restore::FileQuery>("FileQuery"),
    message::<restore::FilePart>("FilePart"),
    message::<ingress_check::IngressCheck>("IngressCheck"),
    message::<ingress_check::ProxyCheck>("ProxyCheck"),
    message::<floating::FloatingOrders>("FloatingOrders"),
    message::<floating::FloatingReport>("FloatingReport"),
    message::<port::CheckAccessPort>("CheckAccessPort"),
    message::<port::PortCheck>("PortCheck"),
    message::<shoal_model::project_files::Written>("Written"),
    message::<shoal_model::alert::Outbox>("Outbox"),
    message::<shoal_model::stack_images::StackLeftovers>("StackLeftovers"),
];

#[test]
fn released_formats_are_kept() {
    check("model", MESSAGES);
}
