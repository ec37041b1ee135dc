//! The responses of the control API, and the frames that carry them.

use super::builds::BuildPlan;
use super::plan::{NodeLoss, ServicePlan};
use super::progress::{
    Deployed, LockedStack, PreviewView, ServiceProgress, StackSummary, StackView,
};
use super::replacement::Replacement;
use super::review::Review;
use super::view::{Explanation, NetworkView, NodeNetworkView, NodeView, RouteView, ServiceView};
use crate::access::IdentityView;
use crate::access::allowance::Allowance;
use crate::cluster::RootRotation;
use crate::codec;
use crate::ingress::certificate::{Certificate, Issuers};
use crate::ingress::dns_name::RecordsView;
use crate::ingress::{IngressNodesView, LeaveProgress};
use crate::monitoring::alert::{Receiver, Silence};
use crate::route::traefik::LabelRoute;
use crate::rpc::{ErrorCode, RpcError};
use crate::stack::{Item, StackBasis};
use crate::volume::credentials::Credentials;
use crate::volume::restore::RestoreAnswer;
use crate::{Attachment, Cluster, NetworkId, Secret, SecretId, ServiceId, Task, Volume};
use serde::{Deserialize, Serialize};

/// Maximum number of items in one frame of a list that is sent to another node.
pub const PAGE_ITEMS_MAX: usize = 500;

/// A page is closed once it reaches this many encoded bytes, so that no frame exceeds the
/// transport's size limit.
const PAGE_BYTES_TARGET: usize = 2 << 20;

/// One frame of any response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlResponse {
    Done,
    /// End of a list.
    End,
    Cluster(Box<Cluster>),
    Node(Box<NodeView>),
    /// Part of a list of nodes.
    Nodes(Vec<NodeView>),
    Service(Box<ServiceView>),
    /// Part of a list of services.
    Services(Vec<ServiceView>),
    ServiceCreated(ServiceId),
    Task(Box<Task>),
    /// Part of a list of tasks.
    Tasks(Vec<Task>),
    Explanation(Box<Explanation>),
    /// Part of a list of volumes.
    Volumes(Vec<Volume>),
    Network(Box<NetworkView>),
    /// Part of a list of networks.
    Networks(Vec<NetworkView>),
    NetworkCreated(NetworkId),
    /// The container's addresses.
    Attached(Box<Attachment>),
    /// The leader's view of each node's networks.
    NetworkCheck(Vec<NodeNetworkView>),
    /// Part of a list of secrets and configs.
    Secrets(Vec<Secret>),
    /// Part of a plan.
    Plans(Vec<ServicePlan>),
    Volume(Box<Volume>),
    SecretFound(SecretId),
    Progress(Box<ServiceProgress>),
    Stack(Box<StackView>),
    /// Part of a version of a stack.
    StackItems(Vec<Item>),
    Deployed(Box<Deployed>),
    /// Part of a list of certificates.
    Certificates(Vec<Certificate>),
    Issuers(Box<Issuers>),
    /// Part of a list of routes.
    Routes(Vec<RouteView>),
    BackupCredentials(Box<Credentials>),
    NodeLoss(Box<NodeLoss>),
    /// Part of a list of receivers.
    Receivers(Vec<Receiver>),
    /// Part of a list of silences.
    Silences(Vec<Silence>),
    Restores(Box<RestoreAnswer>),
    /// Part of a list of warnings.
    Warnings(Vec<String>),
    /// Part of a list of routes defined by Traefik labels.
    LabelRoutes(Vec<LabelRoute>),
    Review(Box<Review>),
    Entrance(Box<IngressNodesView>),
    LeaveProgress(LeaveProgress),
    DnsRecords(Box<RecordsView>),
    Replacement(Box<Replacement>),
    /// Part of a list of plans for builds.
    BuildPlans(Vec<BuildPlan>),
    Identity(Box<IdentityView>),
    /// Part of a list of identities.
    Identities(Vec<IdentityView>),
    AccessPort(Box<crate::access::port::PortView>),
    /// Part of a list of exceptions.
    Allowances(Vec<Allowance>),
    /// Part of a list of providers of OpenID Connect.
    Providers(Vec<crate::access::oidc::Provider>),
    ProviderLogin(crate::access::oidc::ProviderLogin),
    /// Part of a list of previews.
    Previews(Vec<PreviewView>),
    /// Part of a list of locked stacks.
    LockedStacks(Vec<LockedStack>),
    /// Part of a list of stacks.
    Stacks(Vec<StackSummary>),
    StackBasis(Box<StackBasis>),
    Variables(Box<crate::stack::variables::VariablesView>),
}

/// A value that answers a request.
pub trait Response: Sized {
    /// A list has any number of frames. Every other response is complete after the first.
    const IS_LIST: bool = false;

    fn into_frames(self) -> Vec<ControlResponse>;

    /// Reverses [`Self::into_frames`]. The closing [`ControlResponse::End`] of a list may be left
    /// out.
    ///
    /// # Errors
    /// The frames are missing, or carry another type.
    fn from_frames(frames: Vec<ControlResponse>) -> Result<Self, RpcError>;
}

impl Response for () {
    fn into_frames(self) -> Vec<ControlResponse> {
        vec![ControlResponse::Done]
    }

    fn from_frames(frames: Vec<ControlResponse>) -> Result<Self, RpcError> {
        match first(frames)? {
            ControlResponse::Done => Ok(()),
            _ => Err(mismatch("Done")),
        }
    }
}

/// Pairs each type of list with the variant of [`ControlResponse`] that carries its items.
macro_rules! lists {
    ($($variant:ident($item:ty),)*) => {
        $(impl Response for Vec<$item> {
            const IS_LIST: bool = true;

            fn into_frames(self) -> Vec<ControlResponse> {
                let items = (!self.is_empty()).then_some(ControlResponse::$variant(self));
                items.into_iter().chain([ControlResponse::End]).collect()
            }

            fn from_frames(frames: Vec<ControlResponse>) -> Result<Self, RpcError> {
                let mut items = Self::new();
                for frame in frames {
                    match frame {
                        ControlResponse::$variant(page) if items.is_empty() => items = page,
                        ControlResponse::$variant(mut page) => items.append(&mut page),
                        ControlResponse::End => break,
                        _ => return Err(mismatch(stringify!($variant))),
                    }
                }
                Ok(items)
            }
        })*

        impl ControlResponse {
            /// Splits a list into frames that fit the transport's size limit. This encodes each
            /// item, so a response that is consumed in the same process is not split.
            pub fn into_pages(self) -> Vec<Self> {
                match self {
                    $(Self::$variant(items) => pages(items, Self::$variant),)*
                    whole => vec![whole],
                }
            }
        }
    };
}

/// Pairs any other type with the variant of [`ControlResponse`] that carries it.
macro_rules! response {
    ($variant:ident(Box<$type:ty>)) => {
        response!($variant($type), *);
    };
    ($variant:ident($type:ty) $(, $unbox:tt)?) => {
        impl Response for $type {
            fn into_frames(self) -> Vec<ControlResponse> {
                vec![ControlResponse::$variant(self.into())]
            }

            fn from_frames(frames: Vec<ControlResponse>) -> Result<Self, RpcError> {
                match first(frames)? {
                    ControlResponse::$variant(value) => Ok($($unbox)? value),
                    _ => Err(mismatch(stringify!($variant))),
                }
            }
        }
    };
}

/// Strips the private keys of the root CAs from the response, because no caller needs them.
impl Response for Cluster {
    fn into_frames(mut self) -> Vec<ControlResponse> {
        self.root_ca.key_der.0.clear();
        self.access_port = self.access_port.map(crate::access::port::AccessPort::without_key);
        self.audit = crate::cluster::audit::AuditSettings::default();
        if let Some(RootRotation::Announcing(other) | RootRotation::Retiring(other)) =
            &mut self.root_rotation
        {
            other.key_der.0.clear();
        }
        vec![ControlResponse::Cluster(Box::new(self))]
    }

    fn from_frames(frames: Vec<ControlResponse>) -> Result<Self, RpcError> {
        match first(frames)? {
            ControlResponse::Cluster(cluster) => Ok(*cluster),
            _ => Err(mismatch("Cluster")),
        }
    }
}

response!(BackupCredentials(Box<Credentials>));
response!(Restores(Box<RestoreAnswer>));
response!(ProviderLogin(crate::access::oidc::ProviderLogin));
response!(Issuers(Box<Issuers>));
response!(Node(Box<NodeView>));
response!(Service(Box<ServiceView>));
response!(ServiceCreated(ServiceId));
response!(Task(Box<Task>));
response!(Explanation(Box<Explanation>));
response!(Volume(Box<Volume>));
response!(SecretFound(SecretId));
response!(Network(Box<NetworkView>));
response!(NetworkCreated(NetworkId));
response!(Attached(Box<Attachment>));
response!(NodeLoss(Box<NodeLoss>));
response!(Progress(Box<ServiceProgress>));
response!(Stack(Box<StackView>));
response!(StackBasis(Box<StackBasis>));
response!(Variables(Box<crate::stack::variables::VariablesView>));
response!(Deployed(Box<Deployed>));
response!(Review(Box<Review>));
response!(Entrance(Box<IngressNodesView>));
response!(LeaveProgress(LeaveProgress));
response!(DnsRecords(Box<RecordsView>));
response!(Replacement(Box<Replacement>));
response!(AccessPort(Box<crate::access::port::PortView>));
response!(Identity(Box<IdentityView>));

lists! {
    Providers(crate::access::oidc::Provider),
    Receivers(Receiver),
    Allowances(Allowance),
    Silences(Silence),
    Routes(RouteView),
    Certificates(Certificate),
    Nodes(NodeView),
    Services(ServiceView),
    Tasks(Task),
    Volumes(Volume),
    Networks(NetworkView),
    NetworkCheck(NodeNetworkView),
    Secrets(Secret),
    Plans(ServicePlan),
    Previews(PreviewView),
    LockedStacks(LockedStack),
    Stacks(StackSummary),
    StackItems(Item),
    Warnings(String),
    LabelRoutes(LabelRoute),
    BuildPlans(BuildPlan),
    Identities(IdentityView),
}

fn pages<T: Serialize>(items: Vec<T>, page: fn(Vec<T>) -> ControlResponse) -> Vec<ControlResponse> {
    let mut frames = Vec::new();
    let mut open = Vec::new();
    let mut bytes = 0;
    for item in items {
        // An encoding error is ignored here. It occurs again, and is reported, when the page is
        // sent.
        bytes += codec::encode(&item).map_or(0, |encoded| encoded.len());
        open.push(item);
        if open.len() == PAGE_ITEMS_MAX || bytes >= PAGE_BYTES_TARGET {
            frames.push(page(std::mem::take(&mut open)));
            bytes = 0;
        }
    }
    if !open.is_empty() {
        frames.push(page(open));
    }
    frames
}

fn first(frames: Vec<ControlResponse>) -> Result<ControlResponse, RpcError> {
    frames.into_iter().next().ok_or_else(|| {
        RpcError::new(ErrorCode::Unavailable, "the managers ended the call without a response")
    })
}

/// Returns the error for an unexpected response frame. The message omits the frame, because it may
/// contain secrets.
fn mismatch(expected: &str) -> RpcError {
    let message = format!(
        "the managers' response is not `{expected}`: check that all nodes run compatible versions"
    );
    RpcError::new(ErrorCode::Internal, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TaskId, testing};

    #[test]
    fn list_is_read_back_from_all_its_pages() {
        for (len, frames_len) in [(0, 1), (PAGE_ITEMS_MAX, 2), (PAGE_ITEMS_MAX + 1, 3)] {
            let tasks: Vec<_> = (0..).map(TaskId::from_bits).map(testing::task).take(len).collect();
            let whole = tasks.clone().into_frames();
            let frames = Vec::from_iter(whole.into_iter().flat_map(ControlResponse::into_pages));
            assert_eq!(frames.len(), frames_len);
            assert_eq!(Response::from_frames(frames), Ok(tasks));
        }
    }

    #[test]
    fn missing_frame_or_frame_of_another_type_is_an_error() {
        let frames = || ServiceId::from_bits(1).into_frames();
        assert_eq!(NetworkId::from_frames(frames()), Err(mismatch("NetworkCreated")));
        assert_eq!(Vec::<Task>::from_frames(frames()), Err(mismatch("Tasks")));
        assert_eq!(<()>::from_frames(frames()), Err(mismatch("Done")));
        assert_eq!(<()>::from_frames(Vec::new()).unwrap_err().code, ErrorCode::Unavailable);
    }
}
