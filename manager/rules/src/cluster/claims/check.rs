//! Validates each message that a node sends to a manager.

use super::{description, holdings, status};
use shoal_model::control::request::AttachContainer;
use shoal_model::messages::images::{DownloadState, HeldImage, ImageRequest};
use shoal_model::messages::session::{NodeMessage, NodeVolumes, STATUSES_PER_MESSAGE_MAX};
use shoal_model::network::AttachmentRequest;
use shoal_model::primitives::error::is_printable;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{NodeId, TaskId, TaskStatus, Timestamp};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of tags or dropped nodes that are processed in one request about images.
const ENTRIES_MAX: usize = 1_024;

/// Maximum length in bytes of a container or network name in a request for addresses.
const NAME_BYTES_MAX: usize = 255;

/// Maximum bytes that one node's attachments may use in the store. Each attachment is also charged
/// [`ATTACHMENT_BYTES_MIN`].
pub(super) const ATTACHMENTS_BYTES_MAX: usize = 4 << 20;
const ATTACHMENT_BYTES_MIN: usize = 512;

/// A message that has passed validation. Only [`Reporter::check`] can create one.
#[derive(Debug)]
pub struct Checked<T>(T);

impl<T> Checked<T> {
    /// Unwraps the validated message.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> std::ops::Deref for Checked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The node that has sent a message, and what the message is validated against.
#[derive(Clone, Copy)]
pub struct Reporter<'a> {
    pub state: &'a State,
    pub node_id: NodeId,
    pub now: Timestamp,
}

/// A message from a node.
pub trait Claim: Sized {
    /// Returns the message without its invalid parts, or the reason to reject it entirely.
    fn bounded(self, reporter: Reporter<'_>) -> Result<Self, RpcError>;
}

impl Reporter<'_> {
    /// Validates a message, and limits its size.
    ///
    /// # Errors
    /// No part of the message can be kept.
    pub fn check<T: Claim>(self, claim: T) -> Result<Checked<T>, RpcError> {
        claim.bounded(self).map(Checked)
    }

    /// Keeps only the statuses of the node's own tasks. If a task has several, the last one wins.
    fn statuses(self, all: Vec<(TaskId, TaskStatus)>) -> Vec<(TaskId, TaskStatus)> {
        let own = all.into_iter().filter_map(|(id, reported)| {
            let task = self.state.task(id).filter(|task| task.node_id == Some(self.node_id))?;
            Some((id, status::bounded(reported, task, self.now)?))
        });
        own.collect::<BTreeMap<_, _>>().into_iter().collect()
    }

    /// Keeps only the volumes that the store records for this node, without duplicates.
    fn volumes(self, NodeVolumes { present, removed }: NodeVolumes) -> NodeVolumes {
        let known = |names: Vec<String>| {
            let is_known = |name: &String| self.state.volume_by_name(self.node_id, name).is_some();
            names.into_iter().filter(is_known).collect::<BTreeSet<_>>().into_iter().collect()
        };
        NodeVolumes { present: known(present), removed: known(removed) }
    }
}

impl Claim for NodeMessage {
    fn bounded(self, reporter: Reporter<'_>) -> Result<Self, RpcError> {
        let bounded = |it| Box::new(description::bounded(it, reporter.state));
        Ok(match self {
            Self::Hello { description, volumes } => Self::Hello {
                description: bounded(*description),
                volumes: reporter.volumes(volumes),
            },
            Self::Describe { description, volumes } => Self::Describe {
                description: bounded(*description),
                volumes: reporter.volumes(volumes),
            },
            Self::Statuses { batch, statuses } if statuses.len() <= STATUSES_PER_MESSAGE_MAX => {
                Self::Statuses { batch, statuses: reporter.statuses(statuses) }
            }
            Self::Statuses { batch: _, statuses: _ } => {
                return Err(invalid("too many statuses in one message"));
            }
            // These need no validation: a sequence number is only echoed back, and the dispatcher
            // caps a `Hold` at one minute.
            Self::Heartbeat { sequence: _ }
            | Self::Hold { duration_ms: _ }
            | Self::Present(_)
            | Self::Resync
            | Self::Goodbye
            | Self::AwaitDrained => self,
        })
    }
}

impl Claim for Vec<HeldImage> {
    fn bounded(self, _: Reporter<'_>) -> Result<Self, RpcError> {
        Ok(holdings::bounded(self))
    }
}

impl Claim for ImageRequest {
    /// Limits the size of an image list, the only part that is stored. Digests and image names were
    /// already validated when they were decoded.
    fn bounded(self, reporter: Reporter<'_>) -> Result<Self, RpcError> {
        Ok(match self {
            Self::Announce(list) => Self::Announce(list.bounded(reporter)?),
            Self::Needs(list) => Self::Needs(list.bounded(reporter)?),
            Self::Download(DownloadState { image, name, registry, starved, mut dropped }) => {
                dropped.truncate(ENTRIES_MAX);
                Self::Download(DownloadState { image, name, registry, starved, dropped })
            }
            Self::Permit { peer, image, mut tags, key } => {
                tags.truncate(ENTRIES_MAX);
                Self::Permit { peer, image, tags, key }
            }
            Self::Resolve(_)
            | Self::Release(_)
            | Self::Builders
            | Self::Architectures
            | Self::Leftovers(_)
            | Self::SecondCopy(_)
            | Self::IsHomeMade(_) => self,
        })
    }
}

impl Claim for AttachContainer {
    /// The control API later validates the networks and aliases, as it does for a service.
    fn bounded(self, Reporter { state, node_id, now: _ }: Reporter<'_>) -> Result<Self, RpcError> {
        let Self { container_id, name, attachments } = &self;
        let is_name = |name: &str| is_printable(name, NAME_BYTES_MAX);
        if !is_name(name) || !attachments.iter().all(|attachment| is_name(&attachment.network)) {
            return Err(invalid(format!(
                "the name of a container or network must have at most {NAME_BYTES_MAX} bytes and \
                 no control characters"
            )));
        }
        let others = state
            .attachments_of(node_id)
            .filter(|attachment| attachment.container_id != *container_id);
        let stored =
            others.flat_map(|attachment| &attachment.endpoints).map(|endpoint| &endpoint.aliases);
        let requested =
            attachments.iter().map(|AttachmentRequest { network: _, ipv4: _, aliases }| aliases);
        let bytes_of = |aliases: &Vec<String>| {
            let each = aliases.iter().map(|alias| size_of::<String>() + alias.len());
            ATTACHMENT_BYTES_MIN + each.sum::<usize>()
        };
        if stored.chain(requested).map(bytes_of).sum::<usize>() > ATTACHMENTS_BYTES_MAX {
            let message = format!(
                "the containers of node `{}` have too many addresses and aliases in overlay \
                 networks: remove or disconnect some",
                state.node_name(node_id)
            );
            return Err(RpcError::new(ErrorCode::ResourceExhausted, message));
        }
        Ok(self)
    }
}

fn invalid(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::InvalidArgument, message)
}
