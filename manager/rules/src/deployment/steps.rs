//! Computes the writes that bring one network, secret or service to the state that a version
//! declares. An object that is already in that state needs no write, so steps are idempotent.

use crate::data::volumes::mount_changes::MountChanges;
use crate::data::volumes::{protection, review, writers};
use crate::ingress::access_bypass;
use crate::orchestrator::rollback;
use crate::service::{self, network, progress, secret};
use crate::task::defaults;
use crate::validate::implied_job::is_one_off;
use crate::validate::{self, implied_job, preview};
use crate::{Failure, IdSource, access};
use shoal_model::control::Phase;
use shoal_model::control::request::CreateSecret;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::secret::{OnChange, SecretRef};
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::spec::MountKind;
use shoal_model::stack::{Content, Item, SecretData, StackNetwork, StackSecret, StackService};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    Labels, NetworkId, Secret, SecretId, Service, ServiceId, ServiceSpec, StackId, Timestamp,
};
use shoal_store::State;
use std::path::Path;

/// The writes of one step, or the reason why the step is refused.
pub type Decision = Result<Vec<StoreAction>, Failure>;

/// Computes the actions that deploy one version of the stack `name`.
pub struct Steps<'a> {
    pub name: &'a str,
    pub items: Vec<&'a Item>,
    /// Whether this is a rollback. An old version contains the ids of networks that may have been
    /// removed, and an id is never reused.
    pub is_rollback: bool,
    /// The id of the stack, if it is a preview.
    pub preview: Option<StackId>,
    /// See [`shoal_model::stack::Deployment::is_confined`].
    pub is_confined: bool,
    /// See [`shoal_model::stack::Deployment::volume_sharers`].
    pub volume_sharers: &'a [String],
    pub now: Timestamp,
    pub ids: &'a dyn IdSource,
}

/// Whether the labels specify this stack.
pub(crate) fn is_of(stack: &str, labels: &Labels) -> bool {
    labels.get(STACK_LABEL).is_some_and(|name| name == stack)
}

/// Whether a deployment of `stack` may change or prune the object with these labels and this
/// recorded stack.
///
/// Only an admin can make the label and the recorded stack differ. In an admin's deployment the
/// label decides, as it does for Docker's client.
pub fn may_take(stack: &str, is_confined: bool, labels: &Labels, recorded: Option<&str>) -> bool {
    is_of(stack, labels) && (!is_confined || recorded == Some(stack))
}

impl<'a> Steps<'a> {
    /// The services among the items, in their order.
    pub fn services(&self) -> Vec<&'a StackService> {
        self.items.iter().filter_map(|item| item.service()).collect()
    }

    /// Returns the mounts that the version changes. Previews are skipped, because their data is not
    /// meant to last.
    pub fn mount_changes(&self, state: &'a State) -> MountChanges<'a> {
        let mut services = self.services();
        services.retain(|service| self.preview.is_none() && !self.spares(state, service));
        let specs: Vec<_> = services.into_iter().map(|service| &service.spec).collect();
        MountChanges::new(state, self.name, &specs, self.is_rollback)
    }

    /// Decides what to do for a network of the stack. A network that exists stays as it is.
    pub fn network(&self, state: &State, wanted: &StackNetwork) -> Decision {
        let name = &wanted.spec.name;
        let Some(found) = state.network_by_name(name) else {
            if wanted.is_external {
                return Err(absent("network", name));
            }
            let id = self.is_rollback.then(|| NetworkId::from_bits(self.ids.bits()));
            return network::creation(state, id.unwrap_or(wanted.id), &wanted.spec);
        };
        // Compose projects share a network by giving it the same `name`. A generated name is never
        // shared on purpose.
        if !wanted.is_external && name.starts_with(&format!("{}_", self.name)) {
            self.check_owner(name, &found.spec.labels, found.stack())?;
        }
        if !wanted.is_external && wanted.spec.internal && !found.spec.internal {
            return Err(Failure::precondition(format!(
                "network `{name}` exists and is not `internal`: give the network another name, or remove the stack"
            )));
        }
        Ok(Vec::new())
    }

    /// Decides what to do for a secret. New data does not trigger a rolling update of the stack's
    /// own services: each gets the data with its other changes, when it is released.
    pub fn secret(&self, state: &State, wanted: &StackSecret) -> Decision {
        let StackSecret { spec, data } = wanted;
        let kind = spec.kind;
        let name = &spec.name;
        let (stored, data) = match (state.secret_by_name(kind, name), data) {
            (None, SecretData::External) => return Err(absent(kind.as_str(), name)),
            (Some(_), SecretData::External | SecretData::Written { .. }) => return Ok(Vec::new()),
            (None, SecretData::New(data)) => {
                let id = SecretId::from_bits(self.ids.bits());
                let spec = Box::new(spec.clone());
                return secret::creation(state, &CreateSecret { id, spec, data: data.clone() });
            }
            (None, SecretData::Unknown) if !self.is_rollback => {
                return Err(Failure::precondition(format!(
                    "{kind} `{name}` does not exist, so it has no data to keep: give it `content`, or use `shoal stack deploy`"
                )));
            }
            (None, SecretData::Written { .. } | SecretData::Unknown) => {
                return Err(Failure::precondition(format!(
                    "{kind} `{name}` was removed, and its data can't be restored: deploy the files instead"
                )));
            }
            (Some(stored), SecretData::New(data)) => (stored, Some(data)),
            (Some(stored), SecretData::Unknown) => (stored, None),
        };
        self.check_owner(name, &stored.spec.labels, stored.stack())?;
        if stored.spec.templated != spec.templated {
            return Err(Failure::precondition(format!(
                "`template_driver` of {kind} `{name}` can't change: choose another name"
            )));
        }
        let data = data.filter(|data| **data != stored.newest.data);
        let data = data.filter(|_| !self.keeps_for_backups(state, stored));
        if data.is_none() && stored.spec == *spec {
            return Ok(Vec::new());
        }
        if self.is_confined {
            access::refuse_shared_secret(state, stored)?;
        }
        let is_spared = |user: &Service| is_of(self.name, &user.spec.labels);
        secret::replacement(state, stored, spec, data, &is_spared, self.now)
    }

    /// Whether the secret keeps its current data in this deployment, because an old password would
    /// no longer open the backup repository.
    pub(crate) fn keeps_for_backups(&self, state: &State, stored: &Secret) -> bool {
        self.is_rollback && state.backup_secret_user(stored).is_some()
    }

    /// The warnings about the volumes and the routes of a service that gets its new spec next.
    pub fn review(&self, state: &State, wanted: &StackService) -> Vec<String> {
        let name = &wanted.spec.name;
        let stored = state.service_by_name(name);
        let spec = self.next_spec(state, wanted);
        if self.spares(state, wanted) {
            let differs = stored.is_none_or(|stored| stored.spec.task != spec.task);
            return Vec::from_iter(differs.then(|| {
                format!("job `{name}` stays as it is: a rollback never runs a job again, and undoes no migration")
            }));
        }
        let in_file = Vec::from_iter(self.services().into_iter().map(|it| it.spec.name.as_str()));
        let mut warnings = review::warnings_in_file(state, &spec, self.is_rollback, &in_file);
        warnings.extend(access_bypass::warnings(state, &spec));
        warnings.extend(self.preview.into_iter().flat_map(|_| preview::warnings(&wanted.spec)));
        warnings.extend(rollback::withheld_data_warnings(state, &spec));
        let rolled_back = stored.filter(|_| self.is_rollback);
        if rolled_back
            .is_some_and(|stored| rollback::with_guards(state, stored, spec.clone()) != spec)
        {
            warnings.push(format!(
                "a route of service `{name}` loses its current access control, which that version \
                 did not have"
            ));
        }
        warnings
    }

    /// Whether the service is left as it is. A rollback never runs a one-off job, because an old
    /// image rarely knows the schema that a newer migration has made.
    pub fn spares(&self, state: &State, wanted: &StackService) -> bool {
        self.is_rollback
            && (is_one_off(&wanted.spec) || implied_job::remembered(state, &wanted.spec).is_some())
    }

    /// The spec that the service would get if it were released now.
    pub(crate) fn next_spec(&self, state: &State, wanted: &StackService) -> ServiceSpec {
        let spec = self.linked(state, &wanted.spec);
        match state.service_by_name(&spec.name) {
            Some(stored) => self.successor(state, stored, spec, wanted.keeps_replicas, false),
            None => spec,
        }
    }

    /// Starts a canary that sends `percent` of a service's requests to its new spec. `restart` is
    /// as in [`Self::service`].
    pub(crate) fn canary(
        &self,
        state: &State,
        wanted: &StackService,
        restart: bool,
        percent: u8,
    ) -> Decision {
        let name = &wanted.spec.name;
        let stored =
            state.service_by_name(name).ok_or_else(|| Failure::not_found("service", name))?;
        self.check_owner(name, &stored.spec.labels, stored.stack())?;
        let spec = self.linked(state, &wanted.spec);
        let spec = self.successor(state, stored, spec, wanted.keeps_replicas, restart);
        service::try_out(state, stored, spec, percent, self.now)
    }

    /// Updates a service to its new spec. If `restart` is true, its tasks are replaced even if the
    /// spec is unchanged.
    pub(crate) fn service(&self, state: &State, wanted: &StackService, restart: bool) -> Decision {
        if self.spares(state, wanted) {
            return Ok(Vec::new());
        }
        let name = &wanted.spec.name;
        let named = |Failure { error, .. }| {
            Failure::new(error.code, format!("service `{name}`: {}", error.message))
        };
        let mut spec = self.linked(state, &wanted.spec);
        if self.is_rollback {
            spec = protection::for_rollback(state, &spec);
        }
        // Check the preview's spec explicitly, because the stack is not in the store yet when its
        // first version is checked.
        if let Some(id) = self.preview {
            preview::check_spec(state, self.name, id, &spec).map_err(named)?;
        }
        let may_share_volumes = self.volume_sharers.contains(name);
        let Some(stored) = state.service_by_name(name) else {
            let id = ServiceId::from_bits(self.ids.bits());
            let mut actions = service::creation(state, id, &spec, self.now).map_err(named)?;
            for action in &mut actions {
                if let StoreAction::Create(Object::Service(service)) = action {
                    service.may_share_volumes = may_share_volumes;
                }
            }
            return Ok(actions);
        };
        self.check_owner(name, &stored.spec.labels, stored.stack())?;
        if stored.canary().is_some() {
            return Err(crate::service::canary::undecided(stored));
        }
        if stored.spec.mode_name() != spec.mode_name() {
            return Err(Failure::precondition(format!(
                "the mode of a service can't change: remove it first with `shoal svc rm {name}`"
            )));
        }
        let spec = self.successor(state, stored, spec, wanted.keeps_replicas, restart);
        // Even the same spec resumes a paused update, and clears the record of a failed one.
        let update = stored.update_status.as_ref().map(|status| status.state);
        let is_well = matches!(update, None | Some(UpdateState::Updating | UpdateState::Completed));
        // Even an unchanged spec gives a service from 0.1.0 the current defaults. That replaces no
        // task.
        let defaults =
            if self.is_rollback { stored.defaults } else { defaults::of_deployment(state, &spec) };
        let is_same = (defaults, may_share_volumes) == (stored.defaults, stored.may_share_volumes);
        let mut stored = Service { defaults, may_share_volumes, ..Service::clone(stored) };
        if spec == stored.spec && is_well {
            return Ok(Vec::from_iter((!is_same).then(|| service::written(stored))));
        }
        // The final status of an earlier rollback must not be mistaken for a failure of this
        // version.
        if let Some(status) = &mut stored.update_status
            && status.state == UpdateState::RollbackStarted
        {
            *status = UpdateStatus::updating(status.started_at);
        }
        // Record the rollback explicitly, because a stack's version history may reach further back
        // than its service's.
        if self.is_rollback {
            stored.automation.note_rollback(&stored.spec, &spec);
        }
        service::update(state, &stored, spec, false, self.now).map_err(named)
    }

    fn successor(
        &self,
        state: &State,
        stored: &Service,
        mut spec: ServiceSpec,
        keeps_replicas: bool,
        restart: bool,
    ) -> ServiceSpec {
        let old = &stored.spec;
        if keeps_replicas {
            spec.mode = old.mode.clone();
        }
        spec.inherit_login(stored.specs());
        let has_failed =
            || matches!(progress::of(state, stored, self.now.into()).phase, Phase::Failed(_));
        // Force new tasks for a restart or a failed job, but never for a scheduled job, which a
        // deployment does not run.
        let is_forced = old.schedule.is_none() && (restart || (old.job.is_some() && has_failed()));
        spec.task.force_update = old.task.force_update.saturating_add(is_forced.into());
        let mut spec = service::pinned(state, &spec, Some(old));
        keep_merged_command(&mut spec, old);
        // A rollback writes old data as a new revision. A service that still has that data needs no
        // new tasks.
        let is_stale = |used: &SecretRef| {
            state.secret(used.id).is_some_and(|secret| {
                let has_other_data = match secret.spec.on_change {
                    OnChange::Restart => secret.revision(used.revision).data != secret.newest.data,
                    // A secret file is rewritten in place, so new tasks are only needed for a
                    // secret in an environment variable, which can't be changed in a running
                    // process.
                    OnChange::Signal(_) | OnChange::Nothing => {
                        used.is_variable && used.revision < secret.newest.number
                    }
                };
                is_of(self.name, &secret.spec.labels)
                    && has_other_data
                    && !self.withholds_newest(state, used)
            })
        };
        // New secret data is no reason to run a job again. The job's next run gets the newest data
        // anyway.
        if old.job.is_none() && spec.task.container.secrets.iter().any(is_stale) {
            let secrets = spec.task.container.secrets.iter_mut();
            for used in secrets.filter(|used| !self.withholds_newest(state, used)) {
                used.revision =
                    state.secret(used.id).map_or(used.revision, |secret| secret.newest.number);
            }
        }
        spec
    }

    /// Whether a service keeps the revision of this secret that it already has. A rollback must not
    /// spread data that may have caused the previous deployment to fail.
    fn withholds_newest(&self, state: &State, used: &SecretRef) -> bool {
        self.is_rollback && rollback::lacks_doubtful_data(state, used)
    }

    /// Returns the spec with the current ids of its networks, secrets and configs. Validation later
    /// reports any that are missing.
    fn linked(&self, state: &State, spec: &ServiceSpec) -> ServiceSpec {
        let present = |id: NetworkId| {
            let declared = self.items.iter().find_map(|item| match &item.content {
                Content::Network(network) if network.id == id => Some(&network.spec.name),
                _ => None,
            });
            declared.and_then(|name| state.network_by_name(name)).map_or(id, |found| found.id)
        };
        let mut spec = self.preview.map_or_else(|| spec.clone(), |id| preview::adapted(id, spec));
        spec.job = spec.job.or(implied_job::remembered(state, &spec));
        let task = &mut spec.task;
        task.networks
            .iter_mut()
            .for_each(|network| network.network_id = present(network.network_id));
        task.local_networks
            .iter_mut()
            .for_each(|network| network.network_id = present(network.network_id));
        let options = std::mem::take(&mut task.network_options).into_iter();
        task.network_options = options.map(|(id, options)| (present(id), options)).collect();
        for used in &mut task.container.secrets {
            used.id =
                state.secret_by_name(used.kind, &used.name).map_or(used.id, |secret| secret.id);
        }
        spec
    }

    /// See [`may_take`].
    pub fn owns(&self, labels: &Labels, recorded: Option<&str>) -> bool {
        may_take(self.name, self.is_confined, labels, recorded)
    }

    /// Checks that an existing object belongs to this stack, because others are never taken over.
    fn check_owner(
        &self,
        name: &str,
        labels: &Labels,
        recorded: Option<&str>,
    ) -> Result<(), Failure> {
        if self.owns(labels, recorded) {
            return Ok(());
        }
        Err(Failure::precondition(format!(
            "`{name}` exists, but does not belong to stack `{}`: remove it, or choose another name; \
             a network, secret or config can also be `external`",
            self.name
        )))
    }
}

/// For a file with `entrypoint: []`, 0.3.0 clients stored the arguments as the entrypoint. That
/// runs the same program, so it is kept until the tasks are replaced for another reason.
fn keep_merged_command(spec: &mut ServiceSpec, old: &ServiceSpec) {
    if spec.task.container.command == [""] {
        let mut task = spec.task.clone();
        task.container.command = std::mem::take(&mut task.container.args);
        if task == old.task {
            spec.task = task;
        }
    }
}

/// Whether the obsolete service `old` must be pruned before `new` is released, because it holds a
/// port, a route or data that `new` needs.
pub fn is_in_the_way(state: &State, old: &Service, new: &ServiceSpec) -> bool {
    let is_taken = |number| number != 0 && old.ports.iter().any(|port| port.published == number);
    let shares_port = new.endpoint.ports.iter().any(|port| is_taken(port.published));
    let mut conflicts = validate::label_conflicts(state, new).into_iter();
    let is_held = |key| state.own_route(key).is_some_and(|route| route.service.id == old.id);
    let shares_route = new.routes.iter().any(|route| is_held(&route.key))
        || conflicts.any(|conflict| [conflict.holder, conflict.claimant].contains(&old.spec.name));
    shares_port
        || shares_route
        || writers::taken_volume(state, old, new).is_some()
        || written_data(new).any(|data| written_data(&old.spec).any(|it| it == data))
}

/// The names of the volumes and the paths of the host that the tasks may write to.
fn written_data(spec: &ServiceSpec) -> impl Iterator<Item = &Path> {
    let mounts = spec.task.container.mounts.iter().filter(|mount| !mount.read_only);
    let paths = mounts.filter_map(|mount| match &mount.kind {
        MountKind::Bind { source, .. } => Some(source.as_str()),
        MountKind::Volume { .. } | MountKind::Tmpfs { .. } => None,
    });
    paths.chain(spec.task.named_volumes()).map(Path::new)
}

fn absent(kind: &str, name: &str) -> Failure {
    Failure::precondition(format!(
        "the external {kind} `{name}` does not exist in the cluster: create it first"
    ))
}
