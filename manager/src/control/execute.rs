//! Executes requests on the leader.

use super::answer::Answer;
use super::error::Failure;
use super::handler::{Call, Handler};
use crate::context::Context;
use crate::store::State;
use shoal_model::NodeId;
use shoal_model::control::{ControlRequest, Response as _};

impl Context {
    #[expect(clippy::too_many_lines, reason = "one flat table with an arm per request")]
    pub(super) async fn execute(
        &self,
        state: &State,
        caller: NodeId,
        request: ControlRequest,
        repeated: bool,
    ) -> Result<Answer, Failure> {
        let call = Call { context: self, state, caller, repeated };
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
            ControlRequest::ListReceivers(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AddReceiver(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveReceiver(it) => it.handle(call).await?.into_frames(),
            ControlRequest::TestReceiver(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListSilences(it) => it.handle(call).await?.into_frames(),
            ControlRequest::AddSilence(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveSilence(it) => it.handle(call).await?.into_frames(),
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
            ControlRequest::RemoveNode(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListServices(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::CreateService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::UpdateService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::ListTasks(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetTask(it) => it.handle(call).await?.into_frames(),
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
            ControlRequest::PlanDrain(it) => it.handle(call).await?.into_frames(),
            ControlRequest::PlanNodeLoss(it) => it.handle(call).await?.into_frames(),
            ControlRequest::SteerService(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetProgress(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::GetStackVersion(it) => it.handle(call).await?.into_frames(),
            ControlRequest::StageStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::DeployStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RollBackStack(it) => it.handle(call).await?.into_frames(),
            ControlRequest::RemoveStack(it) => it.handle(call).await?.into_frames(),
        };
        Ok(Answer::Local(frames.into_iter()))
    }
}
