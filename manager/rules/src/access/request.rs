//! Authorises each kind of request for callers who are not admins.

use super::sight::Sight;
use super::{objects, stacks, volumes};
use crate::Failure;
use shoal_model::access::Role;
use shoal_model::control::{ControlRequest, PlannedChange};

/// Refuses a request that the caller may not make.
///
/// The match has no wildcard, so a new request does not compile until it is classified.
#[expect(clippy::too_many_lines, reason = "one flat table with an arm per request")]
pub(super) fn admit(sight: Sight<'_>, request: &ControlRequest) -> Result<(), Failure> {
    use ControlRequest as Is;
    match request {
        // Any authenticated caller may make these requests.
        Is::GetAccessPort(_) | Is::CreateBrowserLink(_) | Is::LogOut(_) => Ok(()),

        // These requests are allowed because their responses are filtered. A search matches only
        // objects that are visible to the caller.
        Is::GetCluster(_)
        | Is::GetIssuers(_)
        | Is::ListNodes(_)
        | Is::GetNode(_)
        | Is::FindNode(_)
        | Is::ListServices(_)
        | Is::FindService(_)
        | Is::ListTasks(_)
        | Is::ListRepairedTasks(_)
        | Is::FindTask(_)
        | Is::ListVolumes(_)
        | Is::FindVolume(_)
        | Is::ListNetworks(_)
        | Is::FindNetwork(_)
        | Is::ListSecrets(_)
        | Is::FindSecret(_)
        | Is::ListRoutes(_)
        | Is::ListPreviews(_)
        | Is::ListLockedStacks(_)
        | Is::ListStacks(_)
        | Is::ListCertificates(_) => sight.require_anywhere(Role::Viewer),
        Is::ListAllowances(_) => sight.require_anywhere(Role::Deployer),

        Is::GetService(request) => sight.service(request.0).map(drop),
        Is::ExplainService(request) => sight.service(request.0).map(drop),
        Is::GetProgress(request) => sight.service(request.0).map(drop),
        Is::CreateService(request) => objects::create_service(sight, request),
        Is::UpdateService(request) => objects::update_service(sight, request),
        Is::SteerService(request) => objects::steer(sight, request),
        Is::ReviewService(request) => objects::review_service(sight, &request.spec),
        Is::ReviewNewVolumes(request) => objects::review_service(sight, &request.spec),
        Is::RemoveService(request) => objects::open_service(sight, request.0),
        Is::RebalanceServices(request) => objects::rebalance(sight, &request.0),
        Is::PlanRebalance(request) => objects::rebalance(sight, &request.0),
        Is::PlanChanges(request) => objects::plan(sight, request),
        Is::PlanBuilds(_) => sight.require_anywhere(Role::Deployer),

        Is::GetTask(request) => sight.task(request.0).map(drop),
        Is::MayEnter(request) => objects::enter(sight, request.0),
        Is::CreateOneOff(request) => objects::create_one_off(sight, request),
        // A missing task is not an error, so the handler also ignores a hidden task.
        Is::RemoveOneOff(request) => match sight.task(request.0) {
            Ok(task) => sight.open(task.stack()).map(drop),
            Err(_) => sight.require_anywhere(Role::Deployer),
        },

        Is::GetNetwork(request) => sight.network(request.0).map(drop),
        Is::CreateNetwork(request) => objects::create_network(sight, request),
        Is::RemoveNetwork(request) => sight.open(sight.network(request.0)?.stack()).map(drop),

        Is::CreateSecret(request) => objects::create_secret(sight, request),
        Is::UpdateSecret(request) => objects::update_secret(sight, request),
        Is::RemoveSecret(request) => objects::open_secret(sight, sight.secret(request.id)?).map(drop),

        Is::GetStack(request) => stacks::look(sight, &request.0, Role::Viewer),
        // A version contains the stack's file and its build log, so the viewer role is not enough.
        Is::GetStackVersion(request) => stacks::look(sight, &request.name, Role::Deployer),
        Is::GetStackBasis(request) => stacks::open(sight, &request.0),
        Is::GetVariables(request) => stacks::open(sight, &request.0),
        Is::EditVariables(request) => stacks::open(sight, &request.0.stack),
        Is::CompareSecrets(request) => stacks::open(sight, &request.stack),
        Is::StageStack(request) => stacks::deploy(sight, &request.name, request.id),
        Is::DeployStack(request) => stacks::deploy(sight, &request.name, request.id),
        Is::RollBackStack(request) => stacks::deploy(sight, &request.name, request.id),
        Is::PromoteStack(request) => stacks::steer(sight, &request.0),
        Is::AbortStack(request) => stacks::steer(sight, &request.0),
        // Building needs the right to change the stack, because its services may run any image that
        // is named as one of the stack's.
        Is::MayBuild(request) => stacks::open(sight, &request.0),
        Is::RemoveStack(request) => stacks::open(sight, &request.0),
        Is::TearDownStack(request) => stacks::open(sight, &request.0),
        Is::FailDeployment(request) => stacks::open(sight, &request.stack),

        Is::RemoveVolume(request) => volumes::remove(sight, request.id),
        Is::CancelVolumeOperation(request) => volumes::open(sight, request.0).map(drop),
        Is::AcknowledgeFailover(request) => volumes::open(sight, request.0).map(drop),
        Is::BackUpVolume(request) => volumes::back_up(sight, request),
        Is::CheckRepository(request) => volumes::open(sight, request.volume_id).map(drop),
        Is::RehearseVolume(request) => volumes::open(sight, request.volume_id).map(drop),
        Is::UpdateVolume(request) => volumes::set_policy(sight, request.id, &request.policy),
        Is::ReplaceVolumeData(request) => volumes::replace(sight, request),
        Is::RestoreVolumes(request) => volumes::restore(sight, request),
        Is::GetBackupCredentials(request) => volumes::use_repository(sight, &request.0),

        Is::ReviewChange(request) => match &request.change {
            PlannedChange::Stack { services, .. } => stacks::review(sight, services),
            PlannedChange::VolumePolicy { id, policy } => volumes::set_policy(sight, *id, policy),
            PlannedChange::Drain(_)
            | PlannedChange::RemoveNode(_)
            | PlannedChange::RemoveMachine { .. }
            | PlannedChange::TraefikLabels(_) => sight.require_admin(),
        },

        // Requests about the cluster, its nodes and their disks.
        Is::UpdateCluster(_)
        | Is::CreateJoinToken(_)
        | Is::SetClusterBackup(_)
        | Is::BackUpCluster(_)
        | Is::EndClusterBackup(_)
        | Is::CheckClusterBackup(_)
        | Is::AcceptBackups(_)
        | Is::EndClusterCheck(_)
        | Is::EndClusterRehearsal(_)
        | Is::UpdateNode(_)
        | Is::RemoveNode(_)
        | Is::ChooseMachine(_)
        | Is::DeclareNodeOff(_)
        | Is::PlanDrain(_)
        | Is::PlanNodeLoss(_)
        | Is::PlanReplacement(_)
        | Is::ListHeldVolumes(_)
        | Is::AdoptVolume(_)
        | Is::RestoreNewVolume(_)
        | Is::AttachContainer(_)
        | Is::DetachContainer(_)
        | Is::NetworkCheck(_)
        | Is::RotateNetworkKeys(_)
        // Requests about the ingress, certificates and alerts.
        | Is::GetEntrance(_)
        | Is::ChangeEntrance(_)
        | Is::LeaveEntrance(_)
        | Is::LeaveForShutdown(_)
        | Is::GetDnsRecords(_)
        | Is::AdoptDnsName(_)
        | Is::AssignPath(_)
        | Is::PlanLabelRoutes(_)
        | Is::SetAcmeSettings(_)
        | Is::RenewCertificate(_)
        | Is::RotateCertificateKeys(_)
        | Is::ListReceivers(_)
        | Is::AddReceiver(_)
        | Is::RemoveReceiver(_)
        | Is::TestReceiver(_)
        | Is::ListSilences(_)
        | Is::AddSilence(_)
        | Is::RemoveSilence(_)
        // Requests about access control.
        | Is::OpenAccessPort(_)
        | Is::CloseAccessPort(_)
        | Is::ChangeAllowance(_)
        | Is::ListIdentities(_)
        | Is::CreateIdentity(_)
        | Is::InviteAgain(_)
        | Is::ChangeGrants(_)
        | Is::RemoveIdentity(_)
        | Is::RedeemInvitation(_)
        | Is::RedeemBrowserLink(_)
        | Is::ListProviders(_)
        | Is::GetLoginProviders(_)
        | Is::AddProvider(_)
        | Is::RemoveProvider(_)
        | Is::LogInByProvider(_)
        | Is::ChangeAudit(_)
        | Is::ReportAudit(_)
        | Is::RemoveCredential(_) => sight.require_admin(),
    }
}

/// Whether the request writes only the caller's own credentials, which belong to no stack.
pub(super) const fn is_about_own_login(request: &ControlRequest) -> bool {
    matches!(request, ControlRequest::CreateBrowserLink(_) | ControlRequest::LogOut(_))
}

/// Whether the request counts as successful once its object no longer exists. On a retry, the first
/// attempt may have removed the object.
pub(super) const fn is_removal(request: &ControlRequest) -> bool {
    use ControlRequest as Is;
    matches!(
        request,
        Is::RemoveService(_) | Is::RemoveNetwork(_) | Is::RemoveSecret(_) | Is::RemoveVolume(_)
    )
}
