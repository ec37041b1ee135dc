//! The suggested fix (`Cure`) for a condition.
//!
//! A suggested fix is never stored, and the cluster never applies it. It is derived for each status
//! request, so that a client can offer it as a button. It never loses data, and the leader would
//! accept it in the state that it was derived from. A condition has no suggested fix while a fix is
//! already in progress, or if a person has to investigate first.

use crate::data::volumes::changes::{backup_obstacle, has_orphaned_command};
use crate::data::volumes::restore_test;
use shoal_model::ingress::certificate::{Certificate, CertificateSource};
use shoal_model::monitoring::condition::{Condition, ConditionKind as Kind, Subject};
use shoal_model::stack::{Member, Stage};
use shoal_model::{Service, Volume};
use shoal_store::State;

/// A request that may resolve a condition. Unless stated otherwise, it applies to the condition's
/// subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cure {
    BackUp,
    SetUpBackups,
    TestRestore,
    /// For the cluster's state, this also runs a restore test.
    CheckRepository,
    AcknowledgeFailover,
    RenewCertificate,
    RunJob,
    AbortUpdate,
    /// Aborts the deployment of the subject's stack.
    AbortDeployment,
    /// Removes the build cache and the unused images without a name.
    Prune,
    /// Sends a test message to the receiver with this name.
    TestReceiver(String),
}

/// The suggested fix for a condition, if it has a safe one now.
pub fn cure(state: &State, condition: &Condition) -> Option<Cure> {
    let kind = condition.kind;
    match condition.subject {
        Subject::Cluster => of_cluster(state, kind),
        Subject::Node(id) => {
            (kind == Kind::DiskLow && state.ready_node(id).is_some()).then_some(Cure::Prune)
        }
        Subject::Service(id) => of_service(state, state.service(id)?, kind),
        Subject::Volume(id) => of_volume(state, state.volume(id)?, kind),
        Subject::Certificate(id) => of_certificate(state.certificate(id)?),
        Subject::Engine | Subject::Container(_) => None,
    }
}

fn of_cluster(state: &State, kind: Kind) -> Option<Cure> {
    let backups = &state.cluster()?.backups;
    match kind {
        Kind::BackupLate => backups.wanted.is_none().then_some(Cure::BackUp),
        Kind::RepositoryDamaged | Kind::RepositoryUnchecked | Kind::ClusterRehearsalFailed => {
            backups.checks.wanted.is_none().then_some(Cure::CheckRepository)
        }
        Kind::AlertsUndelivered => {
            let failing = state.receivers().find(|receiver| receiver.outbox.trouble.is_some())?;
            Some(Cure::TestReceiver(failing.spec.name.clone()))
        }
        _ => None,
    }
}

fn of_service(state: &State, service: &Service, kind: Kind) -> Option<Cure> {
    match kind {
        Kind::JobFailed => {
            let overlap = service.spec.schedule.as_ref()?.overlap;
            (!service.runs.is_busy(overlap)).then_some(Cure::RunJob)
        }
        // The old version keeps running alongside a canary, so aborting is always possible.
        Kind::RouteFailing => service.canary().map(|_| abort(state, service)),
        Kind::UpdateStuck => can_go_back(service).then(|| abort(state, service)),
        _ => None,
    }
}

/// Whether to suggest a rollback. It is never suggested for a service with data, because the old
/// version may not understand what the new one wrote. An update that a user has paused is left
/// alone.
fn can_go_back(service: &Service) -> bool {
    let Some(status) = &service.update_status else { return false };
    let Some(last_good) = service.history.last_completed() else { return false };
    let is_unfinished = status.state.is_moving() || status.state.is_paused();
    let has_data = service.spec.task.writes_data() || last_good.spec.task.writes_data();
    is_unfinished && !status.state.is_rollback() && !status.held && !has_data
}

/// Chooses between aborting the service's update and aborting its stack's deployment. The services
/// of a running deployment are rolled back together. Once a migration has run, that applies only
/// while a canary is still undecided.
fn abort(state: &State, service: &Service) -> Cure {
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let goes_with_stack = stack.is_some_and(|stack| {
        let deployment = &stack.deployment;
        let is_released =
            |member: &Member| member.id == Some(service.id) && member.stage == Stage::Released;
        stack.current.state.is_running()
            && deployment.reversal.is_none()
            && deployment.members.iter().any(is_released)
            && (deployment.completed_job.is_none() || stack.undecided_canary().is_some())
    });
    if goes_with_stack { Cure::AbortDeployment } else { Cure::AbortUpdate }
}

/// Returns the suggested fix for a volume's condition. There is none for a backup that is too
/// small, because another backup would only bring a good one closer to expiry.
fn of_volume(state: &State, volume: &Volume, kind: Kind) -> Option<Cure> {
    let status = &volume.status;
    let is_reachable = status.operation.is_none() && backup_obstacle(state, volume).is_none();
    let can_back_up = is_reachable && status.backups.wanted.is_none();
    match kind {
        Kind::NotBackedUp => Some(Cure::SetUpBackups),
        Kind::BackupLate => {
            (can_back_up && !has_orphaned_command(state, volume)).then_some(Cure::BackUp)
        }
        Kind::BackupSplit => {
            (can_back_up && can_share_an_instant(state, volume)).then_some(Cure::BackUp)
        }
        Kind::RepositoryDamaged | Kind::RepositoryUnchecked => {
            let is_due = status.backups.checks.wanted.is_some();
            (is_reachable && !is_due).then_some(Cure::CheckRepository)
        }
        Kind::RehearsalFailed => {
            let is_due = status.restore_tests.running.is_some();
            (!is_due && restore_test::Setup::of(state, volume).is_ok()).then_some(Cure::TestRestore)
        }
        Kind::WritesSetAside => Some(Cure::AcknowledgeFailover),
        _ => None,
    }
}

/// Whether the settings allow a crash-consistent backup together with the other volumes that its
/// task writes.
fn can_share_an_instant(state: &State, volume: &Volume) -> bool {
    let mut others = volume.status.together.iter().filter_map(|id| state.volume(*id));
    volume.policy.backup.as_ref().is_some_and(|policy| !policy.pause_max.is_zero())
        && others.all(|other| other.policy.backup.is_some())
}

/// Returns the suggested fix for a certificate's condition. Only a certificate that the cluster
/// orders itself can be renewed, and renewing helps only while an order waits after a failure.
fn of_certificate(certificate: &Certificate) -> Option<Cure> {
    let is_ordered =
        matches!(certificate.source, CertificateSource::Acme(_) | CertificateSource::Local);
    (is_ordered && certificate.trouble.is_some()).then_some(Cure::RenewCertificate)
}
