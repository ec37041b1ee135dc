//! The messages of `shoal_model`. Other crates check their private types themselves.

use crate::{Message, check, message};
use shoal_model::access::port;
use shoal_model::ingress::floating_ip;
use shoal_model::messages::{images, netstate, session, task_access};
use shoal_model::route::reachability;
use shoal_model::service::automation;
use shoal_model::store::command;
use shoal_model::volume::{feed, restore};
use shoal_model::{control, rpc};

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
    message::<shoal_model::cluster::clones::AdmitMachine>("AdmitMachine"),
    message::<shoal_model::cluster::clones::Admission>("Admission"),
    message::<shoal_model::messages::relocation::Relocation>("Relocation"),
    message::<shoal_model::messages::relocation::Whereabouts>("Whereabouts"),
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
    message::<task_access::ReachRequest>("ReachRequest"),
    message::<automation::TaskLoad>("TaskLoad"),
    message::<shoal_model::monitoring::readings::MemoryReading>("MemoryReading"),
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
    message::<reachability::IngressCheck>("IngressCheck"),
    message::<reachability::ProxyCheck>("ProxyCheck"),
    message::<floating_ip::FloatingOrders>("FloatingOrders"),
    message::<floating_ip::FloatingReport>("FloatingReport"),
    message::<port::CheckAccessPort>("CheckAccessPort"),
    message::<port::PortCheck>("PortCheck"),
    message::<shoal_model::storage::uploaded_mount::Written>("Written"),
    message::<shoal_model::monitoring::alert::Outbox>("Outbox"),
    message::<shoal_model::image::stack_images::StackLeftovers>("StackLeftovers"),
];

#[test]
fn released_formats_are_kept() {
    check("model", MESSAGES);
}
