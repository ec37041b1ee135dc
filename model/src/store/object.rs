//! The kinds of objects in the store. `docs/explanations/raft-and-store.md` describes how to add
//! one.

use crate::Meta;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Calls the macro `$generate` with the list of all kinds. Everything that needs one variant, field
/// or match arm per kind is generated from this list.
///
/// A row reads `Variant(key fields) = type, getter, iterator;`. The getter and the iterator become
/// methods of the store's `State`. The order of the rows is the order on disk and on the wire:
/// append only.
#[macro_export]
macro_rules! with_object_kinds {
    ($generate:ident) => {
        $generate! {
            Cluster = $crate::Cluster, cluster, clusters;
            Node(id: $crate::NodeId) = $crate::Node, node, nodes;
            Service(id: $crate::ServiceId) = $crate::Service, service, services;
            Task(id: $crate::TaskId) = $crate::Task, task, tasks;
            Volume(id: $crate::VolumeId) = $crate::Volume, volume, volumes;
            Network(id: $crate::NetworkId) = $crate::Network, network, networks;
            Lease(network_id: $crate::NetworkId, node_id: $crate::NodeId) = $crate::AddressLease, lease, leases;
            Attachment(container_id: $crate::ContainerId) = $crate::Attachment, attachment, attachments;
            Secret(id: $crate::SecretId) = $crate::Secret, secret, secrets;
            Stack(id: $crate::StackId) = $crate::stack::Stack, stack, stacks;
            StackPart(deployment_id: $crate::DeploymentId, index: u32) = $crate::stack::StackPart, stack_part, stack_parts;
            Certificate(id: $crate::CertificateId) = $crate::ingress::certificate::Certificate, certificate, certificates;
            Issuers = $crate::ingress::certificate::Issuers, issuers, all_issuers;
            Condition(kind: $crate::monitoring::condition::ConditionKind, subject: $crate::monitoring::condition::Subject) = $crate::monitoring::condition::Condition, condition, conditions;
            Receiver(id: $crate::primitives::id::ReceiverId) = $crate::monitoring::alert::Receiver, receiver, receivers;
            Silence(id: $crate::primitives::id::SilenceId) = $crate::monitoring::alert::Silence, silence, silences;
            Entrance = $crate::ingress::Entrance, ingress_nodes, entrances;
            DnsName(id: $crate::primitives::id::DnsNameId) = $crate::ingress::dns_name::DnsName, dns_name, dns_names;
            Identity(id: $crate::IdentityId) = $crate::access::Identity, identity, identities;
            Credential(id: $crate::CredentialId) = $crate::access::Credential, credential, credentials;
            Provider(id: $crate::primitives::id::ProviderId) = $crate::access::oidc::Provider, provider, providers;
            SpentToken(id: $crate::primitives::id::SpentTokenId) = $crate::access::oidc::SpentToken, spent_token, spent_tokens;
            Allowance(id: $crate::primitives::id::AllowanceId) = $crate::access::allowance::Allowance, allowance, allowances;
            HostPath(id: $crate::primitives::id::HostPathId) = $crate::storage::host_path::HostPath, host_path, host_paths;
            ProjectCopy(id: $crate::primitives::id::ProjectCopyId) = $crate::storage::uploaded_mount::ProjectCopy, project_copy, project_copies;
            StackVariables(id: $crate::StackId) = $crate::stack::variables::StackVariables, stack_variables, all_stack_variables;
        }
    };
}

impl ObjectKey {
    /// Returns the feature level that introduced this kind of object.
    pub const fn feature_level(self) -> u32 {
        match self {
            Self::Condition(kind, _) => kind.feature_level(),
            Self::HostPath(..) | Self::ProjectCopy(..) => crate::cluster::level::V0_3,
            Self::StackVariables(..) => crate::cluster::level::V0_3,
            Self::Provider(..) | Self::SpentToken(..) => crate::cluster::level::V0_2,
            Self::Allowance(..) => crate::cluster::level::V0_2,
            Self::DnsName(..) => crate::cluster::level::V0_2,
            Self::Identity(..) | Self::Credential(..) => crate::cluster::level::V0_2,
            Self::Entrance => crate::cluster::level::V0_2,
            Self::Cluster { .. }
            | Self::Certificate(..)
            | Self::Issuers
            | Self::Receiver(..)
            | Self::Silence(..)
            | Self::Node(..)
            | Self::Service(..)
            | Self::Task(..)
            | Self::Volume(..)
            | Self::Network(..)
            | Self::Lease { .. }
            | Self::Attachment(..)
            | Self::Stack(..)
            | Self::StackPart(..)
            | Self::Secret(..) => crate::cluster::level::BASELINE,
        }
    }
}

/// An object that the store holds. [`with_object_kinds`] lists them.
pub trait StoreObject: Debug + Clone + PartialEq {
    /// The key among objects of this kind.
    type Id: Debug + Copy + Ord;

    /// The name of this kind of object in messages.
    const KIND: &'static str;

    fn id(&self) -> Self::Id;

    fn key(&self) -> ObjectKey;

    /// Returns the id inside `key`, or `None` if the key is for another kind of object.
    fn id_in(key: ObjectKey) -> Option<Self::Id>;

    fn meta(&self) -> &Meta;

    fn meta_mut(&mut self) -> &mut Meta;
}

/// Expands to an object's id type: the type of the key field if there is exactly one, and a tuple
/// otherwise.
macro_rules! id_type {
    ($id:ty) => { $id };
    ($($id:ty),*) => { ($($id),*) };
}

macro_rules! objects {
    ($($kind:ident $(($($field:ident: $id:ty),+))? = $type:ty, $one:ident, $all:ident;)*) => {
        /// An object of any kind.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Object {
            $($kind(Box<$type>),)*
        }

        /// The key of an object of any kind.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum ObjectKey {
            $($kind $(($($id),+))?,)*
        }

        impl Object {
            /// Returns the object's kind and id.
            pub fn key(&self) -> ObjectKey {
                match self {
                    $(Self::$kind(object) => StoreObject::key(&**object),)*
                }
            }
        }

        impl ObjectKey {
            /// The id as users see it. A slash separates the parts of a compound id.
            pub fn id_text(self) -> String {
                let parts: Vec<String> = match self {
                    $(Self::$kind $(($($field),+))? => vec![$($($field.to_string()),+)?],)*
                };
                parts.join("/")
            }
        }

        $(impl StoreObject for $type {
            type Id = id_type!($($($id),+)?);

            const KIND: &'static str = stringify!($one);

            fn id(&self) -> Self::Id {
                $(($(self.$field),+))?
            }

            fn key(&self) -> ObjectKey {
                ObjectKey::$kind $(($(self.$field),+))?
            }

            fn id_in(key: ObjectKey) -> Option<Self::Id> {
                let ObjectKey::$kind $(($($field),+))? = key else { return None };
                Some(($($($field),+)?))
            }

            fn meta(&self) -> &Meta {
                &self.meta
            }

            fn meta_mut(&mut self) -> &mut Meta {
                &mut self.meta
            }
        })*
    };
}

with_object_kinds!(objects);
