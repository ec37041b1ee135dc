//! Checks a whole version before any of it takes effect, and builds the stack object that refers to
//! it.

use crate::access::images;
use crate::data::binds;
use crate::data::colocation;
use crate::data::second_writer::SpecChange;
use crate::data::volumes::writers;
use crate::deployment::order::{is_restart_due, live, note_restarts, race_warnings};
use crate::deployment::steps::{Decision, Steps, is_in_the_way, is_of};
use crate::deployment::{canary, dialect, orphans, passwords, project_paths, reversal};
use crate::ingress::traefik_labels;
use crate::orchestrator::rollback;
use crate::validate::preview;
use crate::{Failure, service};
use shoal_model::cluster::Redacted;
use shoal_model::cluster::level;
use shoal_model::control::request::DeployStack;
use shoal_model::control::{Deployed, StackChange};
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::release::{BUILD_LOG_BYTES_MAX, Release, log_tail};
use shoal_model::stack::{
    Content, Deployment, DeploymentState, Item, Member, Role, STACK_BYTES_MAX, SecretData, Stack,
    StackNetwork, StackSecret, StackVersion, Stage,
};
use shoal_model::store::command::{Rejection, StoreAction};
use shoal_model::{Author, Meta, Service, ServiceId, ServiceSpec, StackId};
use shoal_store::State;
use shoal_store::consensus::ProposeError;
use std::collections::BTreeSet;
use std::sync::Arc;

const SERVICES_MAX: usize = 1_000;
const ITEMS_MAX: usize = 20_000;

/// How many earlier versions a stack keeps. Their total size is at most [`STACK_BYTES_MAX`], but
/// the last completed version is always kept.
const EARLIER_VERSIONS_MAX: usize = 10;

/// Maximum number of errors that one refusal lists.
const ERRORS_MAX: usize = 20;

/// A copy of the store for a dry run of a version. The manager's implementation can then run the
/// control loops on it to produce a plan.
pub trait TrialStore {
    /// The copy as it is now.
    fn state(&self) -> &State;

    /// Applies the actions as one entry.
    fn apply(&mut self, actions: Vec<StoreAction>) -> Result<(), Rejection>;

    /// Includes the service in the plan, even if no action changes it.
    fn watch(&mut self, id: ServiceId);
}

/// Returns the stack as it is once the version is committed. `request` contains the deployment's id
/// and options, and identifies the previous deployment.
///
/// # Errors
/// Another deployment was committed since the caller read the stack, or the stack is being removed.
pub fn next_stack(
    state: &State,
    steps: &Steps<'_>,
    request: &DeployStack,
    author: Option<Arc<Author>>,
) -> Result<Stack, Failure> {
    let name = steps.name;
    let before = state.stack_by_name(steps.name);
    check_unchanged(name, before, request)?;
    canary::check_options(before, request)?;
    let mut current = StackVersion {
        number: 1,
        deployment_id: request.id,
        created_at: steps.now,
        author: author.clone(),
        parts: u32::try_from(steps.items.len()).unwrap_or(u32::MAX),
        bytes: steps.items.iter().map(|item| item.bytes()).sum(),
        restores: request.restores,
        is_rolled_back: false,
        failure: None,
        state: DeploymentState::Preparing,
        release: release(before, request),
    };
    let mut earlier = before.map(|stack| stack.earlier.clone()).unwrap_or_default();
    // A completed version remains a rollback target, even if a later deployment of the same version
    // does not complete. So its completed record is kept among the earlier versions, under the same
    // number.
    let last = before.map(|stack| {
        let completed = earlier.pop_if(|it| it.number == stack.current.number);
        let is_needed = stack.current.state != DeploymentState::Completed;
        completed
            .filter(|_| is_needed)
            .unwrap_or_else(|| StackVersion { failure: stack.failure(), ..stack.current.clone() })
    });
    match last {
        Some(old) if has_content_of(state, steps, &old) && !acts_otherwise(state, steps, &old) => {
            if old.state == DeploymentState::Completed {
                earlier.push(old.clone());
            }
            current = repeated(old, current);
        }
        Some(mut old) => {
            current.number = before.map_or(1, |stack| state.next_number_in(stack));
            if old.state.is_running() {
                old.state = if old.is_rolled_back {
                    DeploymentState::Failed
                } else {
                    DeploymentState::Superseded
                };
            }
            earlier.push(old);
            trim(&mut earlier);
        }
        None => {}
    }
    let mut due_restarts = before.map(|stack| stack.due_restarts.clone()).unwrap_or_default();
    due_restarts.retain(|id, _| live(state, *id).is_some());
    Ok(Stack {
        id: before.map_or(StackId::from_bits(request.id.bits()), |stack| stack.id),
        meta: before.map_or_else(Meta::default, |stack| stack.meta),
        name: name.to_owned(),
        current: StackVersion { is_rolled_back: false, failure: None, ..current },
        earlier,
        deployment: Deployment { author, ..deployment(state, steps, request) },
        due_restarts,
        expiry: preview::expiry_after(state, request, steps.now)?,
        dialect: dialect::after(state, request)?,
        is_removing: false,
    })
}

/// Rejects a deployment if the stack was redeployed or removed while the deployment was being
/// prepared.
fn check_unchanged(
    name: &str,
    before: Option<&Stack>,
    request: &DeployStack,
) -> Result<(), Failure> {
    if before.map(|stack| stack.current.deployment_id) != request.follows {
        let what = before.map_or_else(
            || "was removed".to_owned(),
            |stack| format!("got version {} from another deployment", stack.current.number),
        );
        let text =
            format!("stack `{name}` {what} while this deployment was being prepared: deploy again");
        return Err(Failure::new(ErrorCode::Conflict, text));
    }
    if before.is_some_and(|stack| stack.is_removing) {
        return Err(Failure::precondition(format!(
            "stack `{name}` is being removed: wait for that with `shoal stack rm {name}`, and deploy again"
        )));
    }
    Ok(())
}

/// Returns the release information of the new version. A rollback copies it from the version that
/// it restores.
fn release(before: Option<&Stack>, request: &DeployStack) -> Release {
    let mut versions = before.into_iter().flat_map(Stack::versions);
    let restored = versions.find(|version| Some(version.number) == request.restores);
    restored.map_or(&request.release, |version| &version.release).bounded()
}

/// Whether the same content has a different effect than it had as `old`, and so needs a version of
/// its own. For example, a deployment uses a secret revision with which an update has failed, but a
/// rollback does not.
fn acts_otherwise(state: &State, steps: &Steps<'_>, old: &StackVersion) -> bool {
    let lacks_data = |service: &Service| {
        let mut secrets = service.spec.task.container.secrets.iter();
        secrets.any(|used| rollback::lacks_doubtful_data(state, used))
    };
    steps.is_rollback != old.restores.is_some()
        && state.services_of_stack(steps.name).into_iter().any(lacks_data)
}

/// The version `old`, deployed once more by `new`, which has the same content.
fn repeated(old: StackVersion, new: StackVersion) -> StackVersion {
    let StackVersion { deployment_id, parts, bytes, state, release, .. } = new;
    let release = old.release.repeated_by(&release);
    StackVersion { deployment_id, parts, bytes, state, release, ..old }
}

/// Returns the item that stores the version's build log. A rollback needs none, because the
/// restored version already has it.
pub fn build_log(state: &State, steps: &Steps<'_>, request: &DeployStack) -> Option<Item> {
    if request.plan || request.restores.is_some() || state.feature_level() < level::V0_2 {
        return None;
    }
    // If the same content is deployed again, keep the first build log: the new one shows only cache
    // hits.
    let first_log = state.stack_by_name(steps.name).and_then(|stack| {
        let mut parts = state.parts_of(stack.current.deployment_id);
        let log = parts.find_map(|part| part.item.build_log())?;
        has_content_of(state, steps, &stack.current).then_some(log)
    });
    let log = first_log.or(request.build_log.as_ref().map(|log| log.0.as_str()))?;
    let content = Content::BuildLog(Redacted(log_tail(log, BUILD_LOG_BYTES_MAX)));
    Some(Item { place: String::new(), content })
}

fn deployment(state: &State, steps: &Steps<'_>, request: &DeployStack) -> Deployment {
    let members = steps.services().into_iter().map(|service| {
        let stored = state.service_by_name(&service.spec.name);
        let is_spared = request.spared.contains(&service.spec.name);
        Member {
            name: service.spec.name.clone(),
            id: stored.map(|service| service.id),
            earlier_specs: stored.map(|service| service.history.replaced),
            stage: if is_spared { Stage::Converged } else { Stage::Waiting },
            change: None,
            fate: None,
            role: Role::Ordinary,
        }
    });
    let services = steps.services();
    let is_renamed = |old| services.iter().any(|new| orphans::is_renamed(state, old, &new.spec));
    let mut obsolete = left_out(state, steps);
    obsolete.retain(|id| {
        live(state, *id).is_some_and(|old| {
            (request.options.prune || is_renamed(old)) && !request.spared.contains(&old.spec.name)
        })
    });
    let mut deployment = Deployment {
        options: request.options,
        is_confined: steps.is_confined,
        volume_sharers: steps.volume_sharers.to_vec(),
        image_allowances: if steps.is_confined {
            let specs: Vec<_> = steps.services().into_iter().map(|service| &service.spec).collect();
            images::allowances_used(state, steps.name, &specs)
        } else {
            Vec::new()
        },
        started_at: steps.now,
        members: members.collect(),
        obsolete,
        ..Deployment::default()
    };
    if let Some(before) = state.stack_by_name(steps.name) {
        reversal::inherit(state, before, &mut deployment);
        let Deployment { options, ignored_data_until, .. } = &before.deployment;
        deployment.ignored_data_until =
            options.ignore_existing_data.then_some(steps.now).or(*ignored_data_until);
    }
    deployment
}

/// The services of the stack that the version does not name.
fn left_out(state: &State, steps: &Steps<'_>) -> Vec<ServiceId> {
    let kept: BTreeSet<_> = steps.items.iter().filter_map(|it| orphans::declared(it)).collect();
    let own =
        state.live_services().filter(|service| steps.owns(&service.spec.labels, service.stack()));
    own.filter(|service| !kept.contains(&service.spec.name)).map(|service| service.id).collect()
}

/// Whether the new version declares the same as `old`, so that the history needs no second copy of
/// it.
fn has_content_of(state: &State, steps: &Steps<'_>, old: &StackVersion) -> bool {
    let as_stored = |item: &Item| {
        let mut item = item.clone();
        if let Content::Secret(secret) = &mut item.content
            && let Some(stored) = state.secret_by_name(secret.spec.kind, &secret.spec.name)
            && match &secret.data {
                SecretData::New(data) => stored.newest.data == *data,
                other => *other == SecretData::Unknown,
            }
        {
            secret.data = SecretData::Written { id: stored.id, revision: stored.newest.number };
        }
        if let Content::Service(service) = &mut item.content {
            service.spec.registry_auth = None;
            // Ignore this flag in the comparison. Versions from before feature level 11 lack it,
            // and it is derived from the file anyway.
            service.is_built = false;
        }
        item.content
    };
    let declares = |item: &&Item| item.build_log().is_none() && !item.is_about_variables();
    let old = state.parts_of(old.deployment_id).map(|part| &part.item).filter(declares);
    let new = steps.items.iter().copied().filter(declares);
    old.map(as_stored).eq(new.map(as_stored))
}

fn trim(earlier: &mut Vec<StackVersion>) {
    let is_completed = |version: &&StackVersion| version.state == DeploymentState::Completed;
    let needed = earlier.iter().rfind(is_completed).map(|version| version.number);
    while earlier.len() > EARLIER_VERSIONS_MAX
        || earlier.iter().map(|version| version.bytes).sum::<u64>() > STACK_BYTES_MAX
    {
        let Some(oldest) = earlier.iter().position(|version| Some(version.number) != needed) else {
            break;
        };
        earlier.remove(oldest);
    }
}

/// Runs every step of the deployment of `stack` on `copy`, without waiting for dependencies.
///
/// # Errors
/// One line for each item that the store would refuse.
pub fn trial(
    copy: &mut dyn TrialStore,
    steps: &Steps<'_>,
    mut stack: Stack,
) -> Result<Deployed, Failure> {
    check_shape(steps, &stack.current)?;
    let at_start = copy.state().clone();
    let StackVersion { number, restores, .. } = stack.current;
    let [expires_at, earlier_expires_at] =
        [Some(&stack), at_start.stack_by_name(steps.name)].map(|stack| Some(stack?.expiry?.at));
    let mut outcome =
        Deployed { number, restores, expires_at, earlier_expires_at, ..Deployed::default() };
    each(steps, |item| match &item.content {
        Content::Network(network) => try_network(copy, steps, network, item, &mut outcome),
        Content::Secret(secret) => try_secret(copy, steps, secret, &mut outcome),
        Content::File(_)
        | Content::Service(_)
        | Content::Disabled(_)
        | Content::Template(_)
        | Content::Fillings(_)
        | Content::BuildLog(_) => Ok(()),
    })?;
    outcome.warnings.extend(canary::assign_roles(copy.state(), steps, &mut stack.deployment)?);
    let services = steps.services();
    let obsolete = stack.deployment.obsolete.clone();
    let prune = |copy: &mut dyn TrialStore, before: Option<&ServiceSpec>| {
        let old = obsolete.iter().filter_map(|id| live(copy.state(), *id));
        let due = old.filter(|old| before.is_none_or(|new| is_in_the_way(copy.state(), old, new)));
        let actions = due.map(service::removal).collect();
        apply(copy, Ok(actions))
    };
    let left_out = left_out(copy.state(), steps);
    let mut seen = BTreeSet::new();
    each(steps, |item| {
        let Some(service) = item.service() else { return Ok(()) };
        let name = &service.spec.name;
        if is_spared(&stack.deployment, name) {
            outcome.unchanged.push(name.clone());
            return Ok(());
        }
        prune(copy, Some(&service.spec))?;
        let before = copy.state().clone();
        let mut warnings = check_renaming(&before, &left_out, &service.spec)?;
        warnings.extend(project_paths::check(&at_start, &service.spec, steps)?);
        let restart = is_restart_due(&stack, &before, name);
        let writes = canary::release(&before, steps, &stack, service, restart)?;
        outcome.unchanged.extend(writes.is_empty().then(|| name.clone()));
        apply(copy, Ok(writes))?;
        warnings.extend(steps.review(&before, service));
        warnings.retain(|text| seen.insert(text.clone()));
        outcome.warnings.extend(warnings.iter().map(|text| placed(item, text)));
        note_restarts(&mut stack, &services, name, &before, copy.state());
        // A plan also lists the services that stay as they are.
        if let Some(id) = copy.state().service_by_name(name).map(|service| service.id) {
            copy.watch(id);
        }
        Ok(())
    })?;
    prune(copy, None)?;
    let orphans = left_out.iter().filter_map(|id| live(copy.state(), *id));
    outcome.orphans = orphans.map(|service| service.spec.name.clone()).collect();
    check_writers(&at_start, copy.state(), &stack.deployment)?;
    outcome.together = colocation::check_stack(&at_start, copy.state(), steps.name)?;
    // Skip these warnings for a canary, because a stateful service is then not updated until the
    // promotion.
    if stack.deployment.options.canary.is_none() {
        outcome.warnings.extend(race_warnings(&services, &at_start, copy.state()));
    }
    outcome.warnings.extend(passwords::warnings(&services, &at_start, copy.state()));
    outcome.binds = binds::needed(&at_start, &steps.items);
    // Compute the Traefik warnings only after all steps, because a router may use a middleware of a
    // service that is deployed later.
    outcome
        .warnings
        .extend(traefik_labels::warnings(at_start.translation(), copy.state().translation()));
    Ok(outcome)
}

/// Whether a deployment that has not started yet will leave this member unchanged.
fn is_spared(deployment: &Deployment, name: &str) -> bool {
    deployment.members.iter().any(|member| member.name == name && member.stage == Stage::Converged)
}

/// Rejects a version that adds a second writer. `before` and `after` are the states before and
/// after its dry run.
pub fn check_writers(
    before: &State,
    after: &State,
    deployment: &Deployment,
) -> Result<(), Failure> {
    let services = deployment.members.iter().filter_map(|it| after.service_by_name(&it.name));
    let specs = services.map(|service| &service.spec).collect();
    SpecChange { state: before, specs, pruned: &deployment.obsolete }.check(true)
}

/// Rejects a spec that takes over the volume of a service that the version omits but does not
/// prune. This happens when a service is renamed, and both services would then run on the same
/// files. A host path that is not known to contain data gets only a warning.
fn check_renaming(
    state: &State,
    left_out: &[ServiceId],
    spec: &ServiceSpec,
) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    for old in left_out.iter().filter_map(|id| live(state, *id)) {
        let describe = |what: String| {
            let old_name = &old.spec.name;
            format!(
                "service `{}` would write {what} at the same time as `{old_name}`, which is no \
                 longer in this version of the stack: add `--prune` to stop `{old_name}` first, \
                 or keep both in the file",
                spec.name
            )
        };
        if let Some(volume) = writers::taken_volume(state, old, spec) {
            return Err(Failure::precondition(describe(format!("volume `{volume}`"))));
        }
        for path in writers::taken_paths(state, old, spec) {
            let text = describe(format!("the path `{path}`"));
            if spec.task.host_binds().any(|bind| bind.source == path && bind.pins()) {
                return Err(Failure::precondition(text));
            }
            warnings.push(text);
        }
    }
    Ok(warnings)
}

/// Checks what the control loop relies on: names are unique, dependencies form no cycle, and all
/// objects have the stack's label.
fn check_shape(steps: &Steps<'_>, version: &StackVersion) -> Result<(), Failure> {
    if version.bytes > STACK_BYTES_MAX
        || steps.items.len() > ITEMS_MAX
        || steps.services().len() > SERVICES_MAX
    {
        return Err(Failure::invalid(format!(
            "a stack has at most {SERVICES_MAX} services, {ITEMS_MAX} objects and {STACK_BYTES_MAX} bytes: split it"
        )));
    }
    let mut seen = BTreeSet::new();
    each(steps, |item| {
        let (kind, name, labels) = match &item.content {
            Content::Network(it) if !it.is_external => ("network", &it.spec.name, &it.spec.labels),
            Content::Secret(it) if it.data != SecretData::External => {
                (it.spec.kind.as_str(), &it.spec.name, &it.spec.labels)
            }
            Content::Service(it) => ("service", &it.spec.name, &it.spec.labels),
            _ => return Ok(()),
        };
        let mut dependencies = item.service().into_iter().flat_map(|it| &it.dependencies);
        let why = match dependencies
            .find(|dependency| !seen.contains(&("service", dependency.service.clone())))
        {
            Some(it) => format!("depends on `{}`, which must be listed before it", it.service),
            None if !seen.insert((kind, name.clone())) => "is listed twice".to_owned(),
            None if !is_of(steps.name, labels) => "lacks the label of the stack".to_owned(),
            None => return Ok(()),
        };
        Err(Failure::invalid(format!("{kind} `{name}` {why}")))
    })
}

/// Checks every item, and goes on after an error so that one run reports several.
fn each(
    steps: &Steps<'_>,
    mut check: impl FnMut(&Item) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let errors = steps.items.iter().filter_map(|item| {
        let Failure { error, .. } = check(item).err()?;
        Some((error.code, placed(item, &error.message)))
    });
    let (codes, lines): (Vec<_>, Vec<_>) = errors.take(ERRORS_MAX).unzip();
    codes.first().map_or(Ok(()), |code| Err(Failure::new(*code, lines.join("\n"))))
}

fn placed(item: &Item, text: &str) -> String {
    if item.place.is_empty() { text.to_owned() } else { format!("{}: {text}", item.place) }
}

fn apply(copy: &mut dyn TrialStore, decision: Decision) -> Result<(), Failure> {
    copy.apply(decision?).map_err(|rejection| ProposeError::Rejected(rejection).into())
}

fn try_network(
    copy: &mut dyn TrialStore,
    steps: &Steps<'_>,
    network: &StackNetwork,
    item: &Item,
    outcome: &mut Deployed,
) -> Result<(), Failure> {
    let wanted = &network.spec;
    let name = &network.spec.name;
    let actions = steps.network(copy.state(), network)?;
    let Some(found) = copy.state().network_by_name(name) else {
        outcome.changes.push(StackChange::NewNetwork(name.clone()));
        return apply(copy, Ok(actions));
    };
    if network.is_external {
        return Ok(());
    }
    let mut warn = |text: String| outcome.warnings.push(placed(item, &text));
    let has = &found.spec;
    let is_own = steps.owns(&found.spec.labels, found.stack());
    if !is_own {
        warn(format!(
            "network `{name}` does not belong to this stack, and is shared: mark it `external`"
        ));
    }
    let has_pool = |pool: &shoal_model::network::IpamConfig| {
        has.ipam.contains(pool)
            || (has.ipam.is_empty() && pool.subnet == ipnet::IpNet::V4(found.subnets.ipv4))
    };
    let settings = [
        ("internal", wanted.internal == has.internal),
        ("attachable", wanted.attachable == has.attachable),
        ("enable_ipv6", !wanted.ipv6 || has.ipv6),
        ("driver_opts", wanted.options == has.options),
        ("driver", wanted.local == has.local),
        ("ipam", wanted.ipam.iter().all(has_pool)),
        ("labels", wanted.labels == has.labels || !is_own),
    ];
    for (key, _) in settings.into_iter().filter(|(_, is_same)| !is_same) {
        warn(format!(
            "`{key}` of network `{name}` can't change, so the current value is kept: give the \
             network another name, or remove the stack"
        ));
    }
    Ok(())
}

fn try_secret(
    copy: &mut dyn TrialStore,
    steps: &Steps<'_>,
    secret: &StackSecret,
    outcome: &mut Deployed,
) -> Result<(), Failure> {
    let kind = secret.spec.kind;
    let name = secret.spec.name.clone();
    let revision =
        |state: &State| state.secret_by_name(kind, &name).map(|secret| secret.newest.number);
    let before = revision(copy.state());
    let actions = steps.secret(copy.state(), secret)?;
    if secret.data == SecretData::Unknown && steps.is_rollback {
        outcome.warnings.push(format!(
            "{kind} `{name}` can't be restored, because the cluster no longer has that data: it keeps its current data"
        ));
    }
    if let Some(stored) = copy.state().secret_by_name(kind, &name)
        && let SecretData::New(data) = &secret.data
        && *data != stored.newest.data
    {
        if steps.keeps_for_backups(copy.state(), stored) {
            outcome
                .warnings
                .push(format!("{kind} `{name}` keeps its current data, because backups need it"));
        } else if copy.state().changes_backup_password(stored, &data.0) {
            outcome.warnings.push(format!(
                "{kind} `{name}` gets a new password, but the backup repositories keep the old \
                 one: unless you have run `restic key add`, no backup can be made or restored \
                 until the old password is deployed again"
            ));
        }
    }
    if actions.is_empty() {
        return Ok(());
    }
    apply(copy, Ok(actions))?;
    outcome.changes.push(match before {
        None => StackChange::NewSecret(kind, name),
        _ if before == revision(copy.state()) => StackChange::NewLabels(kind, name),
        _ => StackChange::NewData(kind, name, secret.spec.on_change.clone()),
    });
    Ok(())
}
