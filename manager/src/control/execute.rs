//! Executes requests on the leader.

use super::handler::{Call, Handler};
use crate::context::Context;
use shoal_model::access::Access;
use shoal_model::control::{ControlRequest, ControlResponse, Response as _};
use shoal_model::{CredentialId, NodeId};
use shoal_rules::Failure;
use shoal_store::State;

impl Context {
    #[expect(clippy::too_many_lines, reason = "one flat table with an arm per request")]
    pub(super) async fn execute(
        &self,
        state: &State,
        caller: NodeId,
        access: &Access,
        credential: Option<CredentialId>,
        mut request: ControlRequest,
        repeated: bool,
    ) -> Result<Vec<ControlResponse>, Failure> {
        let measured =
            if looks_for_capacity(&request) { Some(self.gauge.measure(state).await) } else { None };
        let state = measured.as_ref().unwrap_or(state);
        let call = Call { context: self, state, caller, access, credential, repeated };
        super::images::admit(call, &mut request).await?;
        let frames = match request {
            ControlRequest::FindService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::FindNode(it) => it.handle(call).await?.into_frames(),
            ControlRequest::FindNetwork(it) => it.handle(call).await?.into_frames(),
            ControlRequest::FindTask(it) => it.handle(call).await?.into_frames(),
            ControlRequest::FindVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::FindSecret(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListRepairedTasks(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListCertificates(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetIssuers(it) => it.handle(call).await?.into_frames(),
            ControlRequest::SetAcmeSettings(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RenewCertificate(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RotateCertificateKeys(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ChangeAudit(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ReportAudit(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListIdentities(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateIdentity(it) => it.handle(call).await?.into_frames(),
            ControlRequest::InviteAgain(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ChangeGrants(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveIdentity(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RedeemInvitation(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateBrowserLink(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RedeemBrowserLink(it) => it.handle(call).await?.into_frames(),
            ControlRequest::LogOut(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveCredential(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListReceivers(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AddReceiver(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveReceiver(it) => it.handle(call).await?.into_frames(),
            ControlRequest::TestReceiver(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListAllowances(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ChangeAllowance(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListProviders(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetLoginProviders(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AddProvider(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveProvider(it) => it.handle(call).await?.into_frames(),
            ControlRequest::LogInByProvider(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListSilences(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AddSilence(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveSilence(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ReviewService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ReviewNewVolumes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ReviewChange(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListHeldVolumes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanLabelRoutes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetEntrance(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ChangeEntrance(it) => it.handle(call).await?.into_frames(),
            ControlRequest::LeaveEntrance(it) => it.handle(call).await?.into_frames(),
            ControlRequest::LeaveForShutdown(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetAccessPort(it) => it.handle(call).await?.into_frames(),
            ControlRequest::OpenAccessPort(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CloseAccessPort(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetDnsRecords(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AssignPath(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AdoptDnsName(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListRoutes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetCluster(it) => it.handle(call).await?.into_frames(),
            ControlRequest::UpdateCluster(it) => it.handle(call).await?.into_frames(),
            ControlRequest::SetClusterBackup(it) => it.handle(call).await?.into_frames(),
            ControlRequest::BackUpCluster(it) => it.handle(call).await?.into_frames(),
            ControlRequest::EndClusterBackup(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateJoinToken(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListNodes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetNode(it) => it.handle(call).await?.into_frames(),
            ControlRequest::UpdateNode(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ChooseMachine(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveNode(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListServices(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::UpdateService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListTasks(it) => it.handle(call).await?.into_frames(),
            ControlRequest::MayEnter(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetTask(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateOneOff(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveOneOff(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ExplainService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListVolumes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ReplaceVolumeData(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CancelVolumeOperation(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AcknowledgeFailover(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AdoptVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::DeclareNodeOff(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RestoreNewVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RestoreVolumes(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RehearseVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::UpdateVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::BackUpVolume(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AcceptBackups(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CheckRepository(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CheckClusterBackup(it) => it.handle(call).await?.into_frames(),
            ControlRequest::EndClusterCheck(it) => it.handle(call).await?.into_frames(),
            ControlRequest::EndClusterRehearsal(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetBackupCredentials(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListNetworks(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetNetwork(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateNetwork(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveNetwork(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AttachContainer(it) => it.handle(call).await?.into_frames(),
            ControlRequest::DetachContainer(it) => it.handle(call).await?.into_frames(),
            ControlRequest::NetworkCheck(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RotateNetworkKeys(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListSecrets(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateSecret(it) => it.handle(call).await?.into_frames(),
            ControlRequest::UpdateSecret(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveSecret(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanChanges(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RebalanceServices(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanRebalance(it) => it.handle(call).await?.into_frames(),
            ControlRequest::MayBuild(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanBuilds(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanDrain(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanNodeLoss(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanReplacement(it) => it.handle(call).await?.into_frames(),
            ControlRequest::SteerService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetProgress(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListPreviews(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListLockedStacks(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListStacks(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetVariables(it) => it.handle(call).await?.into_frames(),
            ControlRequest::EditVariables(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CompareSecrets(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetStackBasis(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetStackVersion(it) => it.handle(call).await?.into_frames(),
            ControlRequest::StageStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::DeployStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RollBackStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PromoteStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AbortStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::TearDownStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::FailDeployment(it) => it.handle(call).await?.into_frames(),
        };
        Ok(frames)
    }
}

/// Whether the request chooses a node, or predicts such a choice.
const fn looks_for_capacity(request: &ControlRequest) -> bool {
    matches!(
        request,
        ControlRequest::PlanBuilds(_)
            | ControlRequest::PlanChanges(_)
            | ControlRequest::PlanDrain(_)
            | ControlRequest::PlanNodeLoss(_)
            | ControlRequest::PlanRebalance(_)
            | ControlRequest::RebalanceServices(_)
            | ControlRequest::ReplaceVolumeData(_)
            | ControlRequest::RestoreVolumes(_)
    )
}
