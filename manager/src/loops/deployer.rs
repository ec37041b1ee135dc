//! Carries out the deployments of stacks, and deletes what stacks no longer need.
//!
//! Each pass writes one Raft entry, which contains some steps of one deployment together with the
//! stack's record of those steps. So a new leader continues where the last one stopped, and a newer
//! deployment makes the older one's steps stale.

use crate::netfeed::NetFeeds;
use crate::runner::Reconciler;
use shoal_model::control::Phase;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::stack::{
    CanaryStage, Content, Deployment, DeploymentState, Fate, Member, Role, SecretData, Stack,
    StackPart, Stage, StayReason,
};
use shoal_model::store::command::{
    ACTIONS_PER_COMMAND_MAX, Command, Object, ObjectKey, Outcome, StoreAction,
};
use shoal_model::store::object::StoreObject as _;
use shoal_model::{Author, Labels, Meta, ServiceSpec, Timestamp, codec};
use shoal_rules::access::Later;
use shoal_rules::access::backup_keys;
use shoal_rules::deployment::order::{Order, is_deferred, is_restart_due, live, note_restarts};
use shoal_rules::deployment::reversal::{self, has_rolled_itself_back};
use shoal_rules::deployment::steps::{Steps, is_in_the_way, may_take};
use shoal_rules::deployment::{canary, new_volumes, taken_ports};
use shoal_rules::requests::stack::EXPIRY;
use shoal_rules::{Failure, IdSource, Moment, Pass, service};
use shoal_store::bounds::COMMAND_BYTES_MAX;
use shoal_store::consensus::ProposeError;
use shoal_store::{Change, Entity, State};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// An entry that has reached these limits gets no further step. Its remaining space is for the
/// stack's record.
const BATCH_BYTES_MAX: usize = 1 << 20;
const BATCH_ACTIONS_MAX: usize = 500;

/// Space in an entry for its framing.
const FRAMING_BYTES: usize = 16 << 10;

/// The maximum number of bytes of a reason in a stack's record, which holds one for each of up to
/// 1,000 services.
const REASON_BYTES_MAX: usize = 1 << 10;

/// How often a service is checked while the deployment waits for it to stay stable.
const SETTLING_PERIOD: Duration = Duration::from_millis(100);

/// How often a service is checked while a task waits for its port. The end of that wait changes
/// nothing in the store.
const PORT_PERIOD: Duration = Duration::from_secs(1);

/// The leader's loop that deploys stacks.
#[derive(Debug, Default)]
pub struct Deployer {
    needs_cleanup: bool,
    /// A service has rolled back automatically, so a deployment that has already ended may have to
    /// be rolled back too.
    has_seen_rollback: bool,
    author: Option<Arc<Author>>,
    netfeeds: NetFeeds,
}

impl Deployer {
    /// A service counts as converged only once `netfeeds` have delivered it to the nodes.
    pub(crate) fn new(netfeeds: NetFeeds) -> Self {
        Self { netfeeds, ..Self::default() }
    }
}

impl Reconciler for Deployer {
    const NAME: &'static str = "deployer";
    const IS_ATOMIC: bool = true;

    fn author(&self) -> Option<Arc<Author>> {
        self.author.clone()
    }

    fn reset(&mut self, _: &State) {
        self.needs_cleanup = true;
        self.has_seen_rollback = true;
    }

    fn note(&mut self, change: &Change, _: &State) {
        self.needs_cleanup |= matches!(change.key, ObjectKey::Stack(_) | ObjectKey::StackPart(..));
        // A secret can become a backup key when a volume's policy or the feature level changes.
        self.needs_cleanup |= match (&change.before, &change.after) {
            (Some(Entity::Volume(old)), Some(Entity::Volume(new))) => old.policy != new.policy,
            (_, after) => matches!(after, Some(Entity::Cluster(_))),
        };
        if let Some(Entity::Service(service)) = &change.after {
            self.has_seen_rollback |= has_rolled_itself_back(service);
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        let mut pass = Pass::default();
        for stack in state.stacks() {
            let has_work = stack.current.state.is_running()
                || (self.has_seen_rollback && reversal::leading_member(state, stack).is_some());
            if !has_work || stack.is_removing {
                continue;
            }
            self.author = advance(state, stack, now.in_this_term(), ids, &self.netfeeds, &mut pass);
            if !pass.actions.is_empty() {
                return pass;
            }
        }
        self.has_seen_rollback = false;
        self.author = None;
        if std::mem::take(&mut self.needs_cleanup) {
            pass.actions = backup_keys::marks(state);
            pass.actions.truncate(1);
            self.needs_cleanup = !pass.actions.is_empty();
            if pass.actions.is_empty() {
                pass.actions = cleanup(state, now);
            }
        }
        pass
    }
}

/// The Raft entry that is being built, and the state that would result from applying it.
struct Entry {
    state: State,
    stack: Stack,
    now: Timestamp,
    actions: Vec<StoreAction>,
    touched: BTreeSet<ObjectKey>,
    bytes: usize,
}

/// Why a deployment step was not added to the entry.
enum NotTaken {
    /// The step has to wait for the next entry.
    Later,
    Refused(String),
}

impl From<Failure> for NotTaken {
    fn from(failure: Failure) -> Self {
        Self::Refused(failure.error.message)
    }
}

/// Plans the next log entry of a deployment, and returns the user on whose behalf it is written.
fn advance(
    state: &State,
    stack: &Stack,
    moment: Moment,
    ids: &dyn IdSource,
    netfeeds: &NetFeeds,
    pass: &mut Pass,
) -> Option<Arc<Author>> {
    let now = moment.wall;
    let items = state.parts_of(stack.current.deployment_id).map(|part| &part.item).collect();
    let is_rollback = stack.current.restores.is_some();
    let preview = stack.expiry.map(|_| stack.id);
    let is_confined = stack.deployment.is_confined;
    let (name, volume_sharers) = (&stack.name, &stack.deployment.volume_sharers);
    let steps = Steps { name, items, is_rollback, preview, is_confined, volume_sharers, now, ids };
    let (actions, touched) = Default::default();
    let mut entry =
        Entry { state: state.clone(), stack: stack.clone(), now, actions, touched, bytes: 0 };
    let taken = if stack.current.state == DeploymentState::Preparing {
        entry.prepare(state, &steps)
    } else {
        let mut order = Order::new(state, stack, moment);
        order.amend(state, stack, |service, progress| netfeeds.hold_back(state, service, progress));
        entry.carry_on(state, &steps, &order, moment, pass)
    };
    if let Err(NotTaken::Refused(why)) = taken {
        entry.stack.deployment.error = Some(clipped(why));
        entry.stack.current.state = DeploymentState::Failed;
    }
    // The reversal of a deployment is the cluster's own work, so its entries have no author.
    let author =
        stack.deployment.author.clone().filter(|_| entry.stack.deployment.reversal.is_none());
    if !entry.actions.is_empty() || entry.stack != *stack {
        pass.actions = entry.actions;
        pass.actions.push(StoreAction::Update(Object::Stack(Box::new(entry.stack))));
    }
    author
}

fn awaits_port(state: &State, member: &Member) -> bool {
    let mut tasks = member.id.into_iter().flat_map(|id| state.tasks_by_service(id));
    tasks.any(|task| task.status.awaits_port && !task.status.state.is_terminal())
}

impl Entry {
    fn owns(&self, labels: &Labels, recorded: Option<&str>) -> bool {
        may_take(&self.stack.name, self.stack.deployment.is_confined, labels, recorded)
    }

    /// Adds the actions of one step to the entry: either all of them, or none.
    fn take(&mut self, actions: Vec<StoreAction>) -> Result<(), NotTaken> {
        if actions.is_empty() {
            return Ok(());
        }
        let keys: Vec<_> = actions.iter().filter_map(written_key).collect();
        let bytes = self.bytes + encoded_len(&actions);
        let count = self.actions.len() + actions.len();
        let is_large = bytes > BATCH_BYTES_MAX || count > BATCH_ACTIONS_MAX;
        // An entry can't write an object twice, because the second write would need the object's
        // new version, which this same entry assigns.
        let is_repeated = keys.iter().any(|key| self.touched.contains(key));
        if !self.actions.is_empty() && (is_large || is_repeated) {
            return Err(NotTaken::Later);
        }
        if count >= ACTIONS_PER_COMMAND_MAX
            || (is_large && bytes + encoded_len(&self.stack) + FRAMING_BYTES > COMMAND_BYTES_MAX)
        {
            return Err(NotTaken::Refused("the change is too large for one write".to_owned()));
        }
        let command = Command { time: self.now, author: None, actions };
        let index = self.state.version().0 + 1;
        if let (Outcome::Rejected(rejection), _) = self.state.apply(index, &command) {
            return Err(Failure::from(ProposeError::Rejected(rejection)).into());
        }
        self.touched.extend(keys);
        self.actions.extend(command.actions);
        self.bytes = bytes;
        Ok(())
    }

    /// Writes the networks, secrets and configs.
    fn prepare(&mut self, state: &State, steps: &Steps<'_>) -> Result<(), NotTaken> {
        for part in state.parts_of(self.stack.current.deployment_id) {
            match &part.item.content {
                Content::Network(network) => self.take(steps.network(&self.state, network)?)?,
                Content::Secret(secret) => {
                    self.take(steps.secret(&self.state, secret)?)?;
                    let stored = self.state.secret_by_name(secret.spec.kind, &secret.spec.name);
                    let is_open = matches!(secret.data, SecretData::New(_) | SecretData::Unknown);
                    let Some(stored) = stored.filter(|_| is_open) else { continue };
                    let mut part = StackPart::clone(part);
                    let mut secret = secret.clone();
                    secret.data =
                        SecretData::Written { id: stored.id, revision: stored.newest.number };
                    part.item.content = Content::Secret(secret);
                    self.take(vec![StoreAction::Update(Object::StackPart(Box::new(part)))])?;
                }
                Content::File(_)
                | Content::Service(_)
                | Content::Disabled(_)
                | Content::Template(_)
                | Content::Fillings(_)
                | Content::BuildLog(_) => {}
            }
        }
        canary::assign_roles(&self.state, steps, &mut self.stack.deployment)?;
        self.stack.current.state = DeploymentState::Releasing;
        Ok(())
    }

    /// Adds the next steps of a prepared deployment, or of its rollback, to the entry.
    fn carry_on(
        &mut self,
        state: &State,
        steps: &Steps<'_>,
        order: &Order<'_>,
        moment: Moment,
        pass: &mut Pass,
    ) -> Result<(), NotTaken> {
        canary::follow_members(state, &mut self.stack, self.now);
        let deployment = &self.stack.deployment;
        if deployment.canary_stage == CanaryStage::Promoting && deployment.reversal.is_none() {
            return self.promote(state);
        }
        // Permissions are checked against `state`, from before this entry. In that state, a route
        // that the entry moves between two services still belongs to the stack.
        let later = Later::new(state);
        if let Err(refusal) = later.deployment(&self.stack) {
            reversal::stop(&mut self.stack, &refusal.error.message, self.now);
        }
        self.observe(order, moment, pass);
        reversal::note_completed_job(state, &mut self.stack.deployment, order);
        if let Some(cause) = reversal::cause(state, &self.stack, order) {
            reversal::begin(&mut self.stack, Some(cause), self.now);
        }
        if self.stack.deployment.reversal.is_some() {
            return self.go_back(state, order, &later);
        }
        new_volumes::check(state, &self.stack, &order.services)?;
        if order.awaited_volume.is_none() {
            self.release_all(steps, order, &later)?;
        }
        canary::note_readiness(&mut self.stack, order);
        self.finish(state)
    }

    /// Promotes the canaries of the members. The others are released in later entries, which see
    /// these updates.
    fn promote(&mut self, state: &State) -> Result<(), NotTaken> {
        for member in self.stack.deployment.members.clone() {
            self.take(canary::promotion(state, &member, self.now))?;
        }
        canary::note_promotion(state, &mut self.stack.deployment, self.now);
        Ok(())
    }

    /// Rolls the members back in the reverse order of their release, and ends the deployment once
    /// none is still in progress.
    fn go_back(
        &mut self,
        state: &State,
        order: &Order<'_>,
        later: &Later<'_>,
    ) -> Result<(), NotTaken> {
        reversal::skip_waiting(&mut self.stack, order);
        for index in (0..self.stack.deployment.members.len()).rev() {
            let deployment = &self.stack.deployment;
            let Some(member) = deployment.members.get(index) else { continue };
            let Some(mut fate) = reversal::decide(state, deployment, member, self.now) else {
                continue;
            };
            if fate == Fate::Returns {
                let actions = reversal::way_back(&self.state, deployment, member, later, self.now);
                match actions.map_err(NotTaken::from).and_then(|actions| self.take(actions)) {
                    Ok(()) => {}
                    Err(NotTaken::Refused(why)) => {
                        fate = Fate::Stays(StayReason::Refused(clipped(why)))
                    }
                    Err(NotTaken::Later) => return Err(NotTaken::Later),
                }
            }
            if let Some(member) = self.stack.deployment.members.get_mut(index) {
                if fate == Fate::Returns {
                    // A rollback is monitored like any other release.
                    member.stage = Stage::Released;
                }
                member.fate = Some(fate);
            }
        }
        if !self.stack.deployment.members.iter().any(reversal::is_awaited) {
            self.stack.current.state = DeploymentState::Failed;
        }
        Ok(())
    }

    /// Advances the stage of the members that have converged, failed, timed out, or were changed
    /// outside this deployment.
    fn observe(&mut self, order: &Order<'_>, moment: Moment, pass: &mut Pass) {
        let state = &self.state;
        let deployment = &self.stack.deployment;
        let left = time_left(deployment, moment);
        let is_undecided = self.stack.undecided_canary().is_some();
        left.into_iter().for_each(|left| pass.wake_after(left));
        // `docker stack rm` only removes services. Releasing the others would bring half of the
        // stack back.
        let is_gone = |member: &Member| member.id.is_some_and(|id| live(state, id).is_none());
        let gone = deployment.members.iter().find(|member| is_gone(member));
        let stages = deployment.members.iter().enumerate().map(|(index, member)| {
            let late = (left == Some(Duration::ZERO))
                .then(|| format!("timed out: {}", order.status(&self.stack, index, &member.stage)));
            match (&member.stage, order.progress(index)) {
                (Stage::Waiting, _) => {
                    let removed =
                        gone.map(|member| format!("not deployed: {} was removed", member.name));
                    let why = removed.or_else(|| interference(state, member)).or(late);
                    why.map(|why| Stage::Skipped(clipped(why)))
                }
                (Stage::Released, None) => Some(Stage::Failed("it was removed meanwhile".into())),
                (Stage::Released, Some(progress)) => match (&progress.rolled_back, &progress.phase)
                {
                    (Some(why), _) | (_, Phase::Paused(why) | Phase::Failed(why)) => {
                        Some(Stage::Failed(clipped(why.clone())))
                    }
                    (None, Phase::Converged) if is_undecided && member.role == Role::Canary => None,
                    (None, Phase::Converged) => {
                        let service = member.id.and_then(|id| live(state, id));
                        let why =
                            service.and_then(|it| taken_ports::failure(state, &self.stack, it));
                        Some(why.map_or(Stage::Converged, |why| Stage::Failed(clipped(why))))
                    }
                    (None, phase) => {
                        if *phase == Phase::Settling {
                            pass.wake_after(SETTLING_PERIOD);
                        } else if awaits_port(state, member) {
                            pass.wake_after(PORT_PERIOD);
                        }
                        late.map(|why| Stage::Failed(clipped(why)))
                    }
                },
                (Stage::Converged | Stage::Failed(_) | Stage::Skipped(_), _) => None,
            }
        });
        let stages: Vec<_> = stages.collect();
        for (member, stage) in self.stack.deployment.members.iter_mut().zip(stages) {
            if let Some(stage) = stage {
                member.stage = stage;
            }
        }
    }

    /// Releases the members whose turn has come.
    fn release_all(
        &mut self,
        steps: &Steps<'_>,
        order: &Order<'_>,
        later: &Later<'_>,
    ) -> Result<(), NotTaken> {
        for (index, service) in order.services.iter().enumerate() {
            let member = self.stack.deployment.members.get(index);
            if member.is_none_or(|member| {
                member.stage != Stage::Waiting || is_deferred(&self.stack, member)
            }) {
                continue;
            }
            if self.bytes > BATCH_BYTES_MAX {
                return Err(NotTaken::Later);
            }
            let obstacles = order.obstacles(&self.stack, index);
            let stage = match obstacles.iter().find(|(on, never)| on.required && *never) {
                Some((on, _)) => {
                    Stage::Skipped(format!("not deployed: it depends on {}", on.service))
                }
                None if obstacles.iter().any(|(_, never)| !never) => continue,
                None if steps.spares(&self.state, service) => Stage::Converged,
                None => match self.release(steps, order, later, index) {
                    Ok(()) => Stage::Released,
                    Err(NotTaken::Refused(why)) => Stage::Skipped(clipped(why)),
                    Err(NotTaken::Later) => return Err(NotTaken::Later),
                },
            };
            if let Some(member) = self.stack.deployment.members.get_mut(index) {
                member.id =
                    self.state.service_by_name(&service.spec.name).map(|service| service.id);
                member.stage = stage;
            }
        }
        Ok(())
    }

    /// Releases one member. If that is rejected, the obsolete services that conflicted with it are
    /// kept.
    fn release(
        &mut self,
        steps: &Steps<'_>,
        order: &Order<'_>,
        later: &Later<'_>,
        at: usize,
    ) -> Result<(), NotTaken> {
        let Deployment { obsolete, pruned, .. } = &self.stack.deployment;
        let state = self.state.clone();
        let obsolete = obsolete.clone();
        let actions = self.actions.len();
        let pruned = pruned.len();
        let outcome = self.replace(steps, order, later, at);
        if matches!(outcome, Err(NotTaken::Refused(_))) {
            (self.state, self.stack.deployment.obsolete) = (state, obsolete);
            self.actions.truncate(actions);
            self.stack.deployment.pruned.truncate(pruned);
        }
        outcome
    }

    /// Prunes the obsolete services that conflict with a member, and gives the member its new spec.
    fn replace(
        &mut self,
        steps: &Steps<'_>,
        order: &Order<'_>,
        later: &Later<'_>,
        at: usize,
    ) -> Result<(), NotTaken> {
        let Some(service) = order.services.get(at) else { return Ok(()) };
        self.prune_services(Some(&service.spec))?;
        let name = &service.spec.name;
        let before = self.state.clone();
        let restart = is_restart_due(&self.stack, &before, name);
        let actions = canary::release(&before, steps, &self.stack, service, restart)?;
        service::written_specs(&actions).try_for_each(|spec| later.release(&self.stack, spec))?;
        self.take(actions)?;
        if let Some(member) = self.stack.deployment.members.get_mut(at) {
            reversal::note_change(member, &before, &self.state);
        }
        note_restarts(&mut self.stack, &order.services, name, &before, &self.state);
        Ok(())
    }

    /// Removes the obsolete services that conflict with `before`, or all of them if it is `None`.
    fn prune_services(&mut self, before: Option<&ServiceSpec>) -> Result<(), NotTaken> {
        for id in self.stack.deployment.obsolete.clone() {
            let old = live(&self.state, id);
            let old =
                old.filter(|old| before.is_none_or(|new| is_in_the_way(&self.state, old, new)));
            let Some(old) = old else { continue };
            // A service that somebody has updated since the commit is evidently still wanted, so it
            // is not pruned.
            let is_changed = old.history.changed_at > Some(self.stack.deployment.started_at);
            if (is_changed && !has_rolled_itself_back(old))
                || !self.owns(&old.spec.labels, old.stack())
            {
                return Err(NotTaken::Refused(format!(
                    "service `{}` is not pruned, because another command has changed it meanwhile: deploy again",
                    old.spec.name
                )));
            }
            let removal = service::removal(old);
            let what = format!("service {}", old.spec.name);
            self.take(vec![removal])?;
            self.stack.deployment.obsolete.retain(|other| *other != id);
            self.stack.deployment.pruned.push(what);
        }
        Ok(())
    }

    /// Prunes once every member has its new spec and none can still cause a rollback. Ends the
    /// deployment once no member is still in progress.
    fn finish(&mut self, state: &State) -> Result<(), NotTaken> {
        let members = &self.stack.deployment.members;
        let any = |is: fn(&Stage) -> bool| members.iter().any(|member| is(&member.stage));
        let has_failed = any(|stage| matches!(stage, Stage::Failed(_) | Stage::Skipped(_)));
        let is_waiting = any(|stage| *stage == Stage::Waiting);
        let is_open = is_waiting || any(|stage| *stage == Stage::Released);
        let may_go_back = members.iter().any(|member| reversal::may_lead_back(&self.state, member));
        if !is_waiting && !has_failed && !may_go_back {
            self.prune_services(None)?;
        }
        if !is_open && has_failed {
            self.stack.current.state = DeploymentState::Failed;
        } else if !is_open {
            self.prune_secrets(state)?;
            self.stack.current.state = DeploymentState::Completed;
        }
        Ok(())
    }

    /// Removes the secrets and configs that only earlier versions define, unless a service, its
    /// rollback or a backup needs them.
    fn prune_secrets(&mut self, state: &State) -> Result<(), NotTaken> {
        if !self.stack.deployment.options.prune {
            return Ok(());
        }
        let written = |deployment_id| {
            state.parts_of(deployment_id).filter_map(|part| match &part.item.content {
                Content::Secret(it) => {
                    let id = state.secret_by_name(it.spec.kind, &it.spec.name)?.id;
                    let is_its =
                        matches!(it.data, SecretData::Written { id: own, .. } if own == id);
                    Some((id, is_its))
                }
                _ => None,
            })
        };
        let earlier = self.stack.earlier.iter().flat_map(|it| written(it.deployment_id));
        let mut unused: BTreeSet<_> = earlier.filter(|it| it.1).map(|it| it.0).collect();
        let services = self.state.services().filter(|service| !service.pending_delete);
        let used = services
            .flat_map(|service| service.specs())
            .flat_map(|spec| &spec.task.container.secrets);
        let declared = written(self.stack.current.deployment_id).map(|it| it.0);
        for id in used.map(|used| used.id).chain(declared) {
            unused.remove(&id);
        }
        for secret in unused.into_iter().filter_map(|id| state.secret(id)) {
            let is_needed = self.state.backup_secret_user(secret).is_some()
                || self.state.is_acme_secret(secret)
                || self.state.floating_secret_user(secret).is_some()
                || self.state.is_traefik_file(secret);
            if self.owns(&secret.spec.labels, secret.stack()) && !is_needed {
                let key = secret.key();
                let version = Some(secret.meta.version);
                self.take(vec![StoreAction::Remove { key, version }])?;
                let what = format!("{} {}", secret.spec.kind, secret.spec.name);
                self.stack.deployment.pruned.push(what);
            }
        }
        Ok(())
    }
}

/// Returns why a waiting member is skipped: it was changed outside this deployment since the
/// commit, and the later write wins. Scaling and the automatic rollback of an earlier update don't
/// count.
fn interference(state: &State, member: &Member) -> Option<String> {
    let service = state.service_by_name(&member.name)?;
    (member.earlier_specs != Some(service.history.replaced) && !has_rolled_itself_back(service))
        .then(|| "not deployed: it was changed by another command meanwhile".to_owned())
}

/// Returns how much of the deployment's timeout remains. The timeout restarts for a promotion and
/// for a rollback, and doesn't run while a canary waits for a decision.
fn time_left(deployment: &Deployment, now: Moment) -> Option<Duration> {
    let began = match (&deployment.reversal, deployment.canary_stage) {
        (Some(reversal), _) => reversal.started_at,
        (None, CanaryStage::Starting) => deployment.started_at,
        (None, CanaryStage::Ready | CanaryStage::Promoting) => return None,
        (None, CanaryStage::Promoted(at)) => at,
    };
    let timeout = Duration::from_millis(deployment.options.timeout_ms?);
    Some(timeout.saturating_sub(now.age(began)))
}

/// Deletes abandoned parts and stacks, and the secret data in the versions that are no longer being
/// deployed.
fn cleanup(state: &State, now: Moment) -> Vec<StoreAction> {
    let has_expired = |meta: &Meta| now.age(meta.updated_at) >= EXPIRY;
    let removal = |key, meta: &Meta| StoreAction::Remove { key, version: Some(meta.version) };
    let in_use = stacks_in_use(state);
    let stacks = state.stacks().filter(|stack| {
        let is_empty = !in_use.contains(&stack.name);
        // A preview may still have volumes, so it is removed only when it expires.
        let is_idle = !stack.current.state.is_running() && stack.expiry.is_none();
        is_idle && has_expired(&stack.meta) && is_empty
    });
    let parts = state.stack_parts().filter_map(|part| match state.version_of(part) {
        None => has_expired(&part.meta).then(|| removal(part.key(), &part.meta)),
        Some(version) if version.state.is_running() || !part.item.has_secret_data() => None,
        Some(_) => {
            let mut part = StackPart::clone(part);
            part.item.forget_secret_data();
            Some(StoreAction::Update(Object::StackPart(Box::new(part))))
        }
    });
    let mut bytes = 0;
    let stacks = stacks.flat_map(|stack| {
        let variables = state.variables_of(&stack.name).map(|own| removal(own.key(), &own.meta));
        variables.into_iter().chain([removal(stack.key(), &stack.meta)])
    });
    let actions = stacks.chain(parts);
    let fitting = actions.take(BATCH_ACTIONS_MAX).take_while(|action| {
        let has_space = bytes < BATCH_BYTES_MAX;
        bytes += encoded_len(action);
        has_space
    });
    fitting.collect()
}

/// The names of the stacks that have a service, a network, a secret or a config.
fn stacks_in_use(state: &State) -> BTreeSet<&String> {
    let services = state.services().map(|it| &it.spec.labels);
    let networks = state.networks().map(|it| &it.spec.labels);
    let secrets = state.secrets().map(|it| &it.spec.labels);
    services.chain(networks).chain(secrets).filter_map(|labels| labels.get(STACK_LABEL)).collect()
}

fn written_key(action: &StoreAction) -> Option<ObjectKey> {
    match action {
        StoreAction::Create(object) | StoreAction::Update(object) => Some(object.key()),
        StoreAction::Remove { key, .. } => Some(*key),
        _ => None,
    }
}

fn encoded_len(value: &impl serde::Serialize) -> usize {
    codec::encode(value).map_or(codec::VALUE_BYTES_MAX, |bytes| bytes.len())
}

fn clipped(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(REASON_BYTES_MAX));
    text
}
