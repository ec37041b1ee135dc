//! The steps between two states. Workers are named by their index.

use crate::leader::Loop;
use shoal_guarantees::{Behavior, Disturbance};

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    System(SystemStep),
    Operation(Operation),
    Fault(Fault),
    /// A fault ends.
    Recovery(Recovery),
}

/// Something that the cluster does. Time passes only when no other such step is possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SystemStep {
    /// The actions of a loop's pass are committed.
    Commit(Loop),
    /// The watchdog's decisions about nodes are committed.
    JudgeNodes,

    /// A worker opens a session. Unless it is marked down, it also receives all of its assignments.
    Connect(usize),
    /// A worker receives the assignments that it lacks.
    Deliver(usize),
    /// A worker's statuses are committed.
    Report(usize),
    /// The clock moves to the next second at which anything is due.
    Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Update(Behavior),
    ScaleUp,
    ScaleDown,
    Pause,
    Rollback,
    Drain(usize),
    RemoveNode(usize),
    SlowHeartbeats,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    ChangeLeader,
    LoseLeader,
    DelayReport(usize),
    /// The orchestrator's current proposal is saved and committed later, even if other entries are
    /// committed first.
    DelayPlan,
    Cut(usize),
    PowerOff(usize),
    KillDaemon(usize),
    StopDaemon(usize),
    /// The leader marks the worker as unreachable at once.
    BreakMesh(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recovery {
    Elect,
    DeliverReport(usize),
    Heal(usize),
    RepairMesh(usize),
    /// The daemon starts, after a boot if the machine was off.
    StartDaemon(usize),
}

impl Step {
    pub(crate) const fn disturbance(self) -> Option<Disturbance> {
        Some(match self {
            Self::System(_) | Self::Recovery(_) => return None,
            Self::Operation(operation) => match operation {
                Operation::Update(Behavior::Good) => Disturbance::GoodUpdate,
                Operation::Update(Behavior::Crashes) => Disturbance::CrashingUpdate,
                Operation::Update(Behavior::NeverReady) => Disturbance::UnreadyUpdate,
                Operation::ScaleUp => Disturbance::ScaleUp,
                Operation::ScaleDown => Disturbance::ScaleDown,
                Operation::Pause => Disturbance::Pause,
                Operation::Rollback => Disturbance::Rollback,
                Operation::Drain(_) => Disturbance::Drain,
                Operation::RemoveNode(_) => Disturbance::NodeRemoval,
                Operation::SlowHeartbeats => Disturbance::SlowerHeartbeats,
            },
            Self::Fault(fault) => match fault {
                Fault::ChangeLeader => Disturbance::LeaderChange,
                Fault::LoseLeader => Disturbance::LeaderOutage,
                Fault::DelayReport(_) => Disturbance::LateReport,
                Fault::DelayPlan => Disturbance::LatePlan,
                Fault::Cut(_) => Disturbance::Partition,
                Fault::BreakMesh(_) => Disturbance::BrokenMesh,
                Fault::PowerOff(_) => Disturbance::Reboot,
                Fault::KillDaemon(_) | Fault::StopDaemon(_) => Disturbance::DaemonRestart,
            },
        })
    }
}
