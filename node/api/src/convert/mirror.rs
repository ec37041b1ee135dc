//! Conversions between API enums and model enums that have the same variants.

use shoal_model::cluster::node;
use shoal_model::primitives::schedule;
use shoal_model::service;
use shoal_model::spec;
use shoal_wire::docker as wire;

/// An API enum with a counterpart in the model, or vice versa.
pub(crate) trait Mirror {
    type Other;

    /// Returns the counterpart's variant of the same name.
    fn mirror(self) -> Self::Other;
}

/// Implements [`Mirror`] in one direction. The match is exhaustive, so a new variant must be added
/// here.
macro_rules! one_way {
    ($from:ty => $to:ty: $($variant:ident)*) => {
        impl Mirror for $from {
            type Other = $to;

            fn mirror(self) -> $to {
                match self {
                    $(Self::$variant => <$to>::$variant,)*
                }
            }
        }
    };
}

macro_rules! both_ways {
    ($model:ty, $wire:ty: $($variant:ident)*) => {
        one_way!($model => $wire: $($variant)*);
        one_way!($wire => $model: $($variant)*);
    };
}

both_ways!(spec::FailureAction, wire::service::FailureAction: Pause Continue Rollback);
both_ways!(spec::UpdateOrder, wire::service::UpdateOrder: StopFirst StartFirst);
both_ways!(shoal_model::stack::LossKind, shoal_wire::v1::stack::LossKind: LastRoute Data);
both_ways!(shoal_model::storage::host_path::BindData, wire::bind_rule::BindData: None One Each Shared);
both_ways!(spec::EndpointMode, wire::service::EndpointMode: Vip DnsRoundRobin);
both_ways!(spec::PublishMode, wire::service::PublishMode: Ingress Host);
both_ways!(spec::RestartCondition, wire::task_spec::RestartCondition: None OnFailure Any);
both_ways!(spec::OnPartition, wire::settings::OnPartition: Stop Keep);
both_ways!(shoal_model::volume::Protection, wire::volume_policy::Protection:
    Backups Schedule RestoreTests Copies Failover Apart OneWriter);
both_ways!(shoal_model::cluster::CloudMetadata, wire::settings::CloudMetadata: Closed Open);
both_ways!(shoal_model::spec::lifecycle::Lifecycle, wire::settings::Lifecycle: Swarm Compose);
both_ways!(shoal_model::spec::placement::Together, wire::settings::Together: Off Data Stack);
both_ways!(schedule::Overlap, wire::settings::Overlap: Skip Queue Replace);
both_ways!(shoal_model::NodeRole, wire::node::NodeRole: Worker Manager);
both_ways!(node::Availability, wire::node::Availability: Active Pause Drain);
one_way!(schedule::RunState => wire::service::RunState: Waiting Running Completed Failed Replaced Skipped);
one_way!(spec::Protocol => wire::service::Protocol: Tcp Udp);
one_way!(node::NodeState => wire::node::NodeState: Unknown Down Ready Disconnected);
one_way!(node::DiskShortage => wire::node::DiskShortage: Space Inodes);
one_way!(service::UpdateState => wire::service::UpdateState:
    Updating Paused Completed RollbackStarted RollbackPaused RollbackCompleted);
one_way!(shoal_model::TaskState => wire::task::TaskState:
    New Pending Assigned Accepted Preparing Ready Starting Running
    Complete Shutdown Failed Rejected Remove Orphaned);
