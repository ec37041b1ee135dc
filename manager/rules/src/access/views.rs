//! Filters an object for a caller: it is hidden, shown without passwords to a viewer, or shown in
//! full to a deployer.

use super::texts::Censor;
use shoal_model::access::Role;
use shoal_model::control::redact::Redact as _;
use shoal_model::control::{
    Deployed, Explanation, NetworkView, NodeView, Phase, RouteView, ServicePlan, ServiceProgress,
    ServiceView, StackView,
};
use shoal_model::ingress::certificate::Certificate;
use shoal_model::service::history::{History, SpecVersion};
use shoal_model::stack::{Fate, Stage, StayReason};
use shoal_model::volume::earlier::Halt;
use shoal_model::{Cluster, RecordedStack, Secret, Task, Volume};

impl Censor<'_> {
    pub(super) fn service(self, mut view: ServiceView) -> Option<ServiceView> {
        if self.sight.access.role_in(view.service.stack())? < Role::Deployer {
            let history = std::mem::take(&mut view.service.history);
            let redact =
                |version: SpecVersion| SpecVersion { spec: version.spec.redacted(), ..version };
            let earlier = history.earlier.into_iter().map(redact).collect();
            view = view.redacted();
            view.service.history = History { earlier, ..history };
            return Some(view);
        }
        let service = &mut view.service;
        self.texts(service.update_status.as_mut().map(|status| &mut status.message));
        self.texts(service.rebalance.failure.as_mut().map(|failure| &mut failure.reason));
        Some(view)
    }

    pub(super) fn task(self, mut task: Task) -> Option<Task> {
        let role = self.sight.access.role_in(task.stack())?;
        self.refusals(&mut task.status.refusals);
        if role < Role::Deployer {
            return Some(task.redacted());
        }
        self.texts([&mut task.status.err, &mut task.status.message]);
        Some(task)
    }

    pub(super) fn volume(self, mut volume: Volume) -> Option<Volume> {
        let sight = self.sight;
        if !sight.sees(volume.stack()) {
            return None;
        }
        volume.bound_slots.retain(|slot| sight.service(slot.service_id).is_ok());
        let own = volume.stack().map(str::to_owned);
        volume.used_by.retain(|slot| match sight.state.service_by_name(&slot.service) {
            Some(user) => sight.sees(user.stack()),
            None => own.as_ref().is_none_or(|own| shoal_model::is_named_after(&slot.service, own)),
        });
        volume.status.together.retain(|id| sight.volume(*id).is_ok());
        if !sight.deploys(volume.stack()) {
            return Some(volume.redacted());
        }
        self.texts(volume.status.problem.as_mut());
        Some(volume)
    }

    pub(super) fn secret(self, secret: Secret) -> Option<Secret> {
        if self.sight.deploys(secret.stack()) {
            return Some(secret);
        }
        self.sight.sees_secret(&secret).then(|| secret.redacted())
    }

    /// Filters a network for the caller. A shared network shows only the caller's own members.
    pub(super) fn network(self, mut view: NetworkView) -> Option<NetworkView> {
        let sight = self.sight;
        view.services.retain(|(id, ..)| sight.service(*id).is_ok());
        view.endpoints.retain(|endpoint| match endpoint.service {
            Some((id, _)) => sight.service(id).is_ok(),
            None => sight.sees(None),
        });
        sight.sees_network(&view.network).then_some(view)
    }

    pub(super) fn route(self, mut view: RouteView) -> Option<RouteView> {
        let service = self.sight.service(view.service_id).ok()?;
        if !self.sight.deploys(service.stack()) {
            return Some(view.redacted());
        }
        self.texts(&mut view.problems);
        view.certificate = view.certificate.map(certificate);
        Some(view)
    }

    /// Filters a plan for the caller, because a change may also move or update other people's
    /// services.
    pub(super) fn plan(self, mut plan: ServicePlan) -> Option<ServicePlan> {
        let sight = self.sight;
        let spec = plan.before.as_ref().or(plan.after.as_ref())?;
        let stored = sight.state.service_by_name(&spec.name);
        let stack = stored.map_or(RecordedStack::asked_by(&spec.labels), |stored| stored.stack());
        if !sight.deploys(stack) {
            return None;
        }
        let own = spec.name.clone();
        let is_own = |source: &str| {
            let service = sight.state.service_by_name(source);
            source == own || service.is_some_and(|service| sight.deploys(service.stack()))
        };
        plan.label_routes.retain(|change| {
            change.before.iter().chain(&change.after).all(|route| is_own(&route.source))
        });
        let changes = plan.label_routes.iter_mut();
        let routes = changes.flat_map(|change| change.before.iter_mut().chain(&mut change.after));
        self.texts(routes.map(|route| &mut route.detail));
        self.texts(plan.warnings.iter_mut().chain(&mut plan.obstacle));
        plan.tasks.iter_mut().for_each(|task| self.refusals(&mut task.refusals));
        Some(plan)
    }

    pub(super) fn deployed(self, mut deployed: Deployed) -> Deployed {
        deployed.plans = deployed.plans.into_iter().filter_map(|plan| self.plan(plan)).collect();
        self.texts(&mut deployed.warnings);
        self.texts(&mut deployed.together);
        self.texts(&mut deployed.restored_volumes);
        deployed.losses.iter_mut().for_each(|loss| self.text(&mut loss.text));
        if let Some(Halt::Choice(lines)) = &mut deployed.halt {
            self.texts(lines);
        }
        deployed
    }

    pub(super) fn explanation(self, explanation: &mut Explanation) {
        self.text(&mut explanation.summary);
        for task in &mut explanation.tasks {
            self.texts([&mut task.reason, &mut task.fix]);
            task.nodes.iter_mut().for_each(|node| self.refusals(&mut node.refusals));
        }
    }

    pub(super) fn progress(self, progress: &mut ServiceProgress) {
        if let Phase::Paused(why) | Phase::Failed(why) = &mut progress.phase {
            self.text(why);
        }
        self.texts(progress.warnings.iter_mut().chain(&mut progress.rolled_back));
        self.texts(progress.last_failure.as_mut().map(|failure| &mut failure.error));
    }

    pub(super) fn stack(self, stack: &mut StackView) {
        let sight = self.sight;
        // An admin's deployment adopts whatever has the stack's label, so a member may be hidden
        // from the caller.
        stack.members.retain(|view| {
            let service = view.member.id.and_then(|id| sight.state.service(id));
            service.is_none_or(|service| sight.sees(service.stack()))
        });
        self.texts(&mut stack.error);
        self.texts(stack.versions.iter_mut().filter_map(|version| version.failure.as_mut()));
        for view in &mut stack.members {
            self.text(&mut view.status);
            if let Stage::Failed(why) | Stage::Skipped(why) = &mut view.member.stage {
                self.text(why);
            }
            if let Some(Fate::Stays(StayReason::Refused(why))) = &mut view.member.fate {
                self.text(why);
            }
            self.texts(view.standing.as_mut().map(|standing| &mut standing.note));
            view.progress.iter_mut().for_each(|progress| self.progress(progress));
        }
    }
}

/// Returns a certificate as a non-admin may see it. Its errors are hidden, because they can quote
/// the cluster's account details and hooks.
pub fn certificate(whole: Certificate) -> Certificate {
    let mut shown = whole.redacted();
    if let Some(trouble) = &mut shown.trouble {
        "only an admin can see the reason, so ask one to run `shoal cert ls`"
            .clone_into(&mut trouble.message);
    }
    shown
}

/// Filters a node for a non-admin. Labels are kept, because placement constraints refer to them.
/// The list of stray data on the node's disk is cleared, because it reveals other people's volumes.
pub(super) fn node(mut view: NodeView) -> NodeView {
    view.node.data.strays.clear();
    view
}

/// Filters the cluster for a non-admin: keeps the settings that affect tasks, and removes tokens,
/// keys, labels and backups.
pub(super) fn cluster(cluster: Cluster) -> Cluster {
    let mut cluster = cluster.redacted();
    cluster.spec.labels.clear();
    cluster.former_managers.clear();
    cluster.backup_policy = None;
    (cluster.backups, cluster.restore_tests) = Default::default();
    cluster
}
