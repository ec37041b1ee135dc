//! Changes to a secret or a config, and how a new revision affects the services and volumes that
//! use it.

use crate::data::volumes::changes;
use crate::{Failure, service, validate};
use shoal_model::cluster::Redacted;
use shoal_model::control::request::CreateSecret;
use shoal_model::monitoring::sentence::{Sentence, ToSentence as _};
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::{OnChange, Revision, SecretSpec};
use shoal_model::sentence;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::restore_test::RestoreTests;
use shoal_model::{Meta, Secret, Service, TaskState, Timestamp, Volume, codec};
use shoal_store::State;
use shoal_store::bounds::COMMAND_BYTES_MAX;
use std::collections::BTreeSet;

/// The maximum number of bytes of a secret and its services, which are written in one command. The
/// rest of the command is left for its framing.
const UPDATE_BYTES_MAX: usize = COMMAND_BYTES_MAX - (64 << 10);

/// Refuses the removal of a secret or config that something needs.
pub fn check_unused(state: &State, secret: &Secret) -> Result<(), Failure> {
    let id = secret.id;
    let users: Vec<_> = state.secret_users(id).map(|service| service.to_sentence()).collect();
    if !users.is_empty() {
        let kind = secret.spec.kind;
        let name = &secret.spec.name;
        let is_variable = state.secret_users(id).all(|user| user.spec.task.has_variable_of(id));
        let flag = if is_variable { "secret-env" } else { kind.as_str() };
        return Err(Failure::blocked(sentence!(
            "{kind} '{name}' is in use by the following service{plural}: {users}; remove it with \
             `--{flag}-rm` first",
            kind = Sentence::public(kind),
            name = Sentence::name(name),
            plural = if users.len() == 1 { "" } else { "s" },
            users = Sentence::join(users, ", "),
            flag
        )));
    }
    if state.is_acme_secret(secret) {
        return Err(Failure::precondition(format!(
            "secret '{}' is needed for ordering certificates or for DNS; change `shoal cert config` first",
            secret.spec.name
        )));
    }
    if let Some(address) = state.floating_secret_user(secret) {
        return Err(Failure::precondition(format!(
            "secret '{}' is needed to move the floating IP `{address}`: first set another secret \
             for that IP with `shoal ingress floating add`",
            secret.spec.name
        )));
    }
    if let Some(route) = state.route_secret_users(secret).next() {
        return Err(Failure::blocked(sentence!(
            "{kind} '{name}' is in use by route `{key}` of service `{service}`: change or remove \
             that route first",
            kind = Sentence::public(secret.spec.kind),
            name = Sentence::name(&secret.spec.name),
            key = Sentence::owned(&route.spec.key, route.service.stack()),
            service = route.service
        )));
    }
    if state.is_traefik_file(secret) {
        return Err(Failure::precondition(format!(
            "config '{}' is in use as a Traefik configuration file: change `shoal swarm update \
             --traefik-config` first",
            secret.spec.name
        )));
    }
    if let Some(user) = state.backup_secret_user(secret) {
        let name = &secret.spec.name;
        return Err(Failure::precondition(format!(
            "secret '{name}' is needed for the backups of {user}"
        )));
    }
    Ok(())
}

/// Checks a new secret or config, and creates it.
pub fn creation(state: &State, request: &CreateSecret) -> Result<Vec<StoreAction>, Failure> {
    let CreateSecret { id, spec, data } = request.clone();
    validate::secret(&spec, &data.0)?;
    let newest = Revision { number: 1, data };
    let secret = Secret {
        id,
        meta: Meta::default(),
        spec: *spec,
        newest,
        older: Vec::new(),
        stack: Default::default(),
        is_backup_key: false,
    };
    let kind = secret.spec.kind;
    let name = &request.spec.name;
    match state.secret_by_name(kind, name) {
        None => Ok(vec![StoreAction::Create(Object::Secret(Box::new(secret)))]),
        Some(holder) if holder.id == id => Ok(Vec::new()),
        Some(_) => Err(Failure::new(
            ErrorCode::AlreadyExists,
            format!("{kind} {name} already exists: use `shoal {kind} update` to change its data"),
        )),
    }
}

/// Returns the actions that update a secret's spec and add `data` as a new revision. This starts a
/// rolling update of the services that use the secret, except those that are exempted.
pub fn replacement(
    state: &State,
    stored: &Secret,
    spec: &SecretSpec,
    data: Option<&Redacted<Vec<u8>>>,
    is_spared: &dyn Fn(&Service) -> bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    validate::secret(spec, &data.unwrap_or(&stored.newest.data).0)?;
    let mut secret = Secret { spec: spec.clone(), ..Secret::clone(stored) };
    let mut services = Vec::new();
    if let Some(data) = data {
        let next = Revision { number: stored.newest.number + 1, data: data.clone() };
        secret.older.push(std::mem::replace(&mut secret.newest, next));
        if state.is_traefik_file(&secret) {
            validate::traefik_file(&secret)?;
        }
        validate::route_page(state, &secret)?;
        for user in state.secret_users(stored.id) {
            validate::task_files(state, &user.spec, Some(&secret))?;
        }
        services = rolled(state, &secret, is_spared, now);
        if spec.on_change == OnChange::Restart {
            let needed = needed_revisions(state, &secret, &services);
            secret.older.retain(|revision| needed.contains(&revision.number));
        } else {
            secret.older.clear();
        }
        trim_histories(&mut services, &secret);
    }
    // Write the services first: the store checks that none of them is left on the old revision.
    let services = services.into_iter().map(|service| Object::Service(Box::new(service)));
    let objects = services.chain([Object::Secret(Box::new(secret))]);
    let mut actions: Vec<_> = objects.map(StoreAction::Update).collect();
    if data.is_some_and(|data| state.changes_backup_password(stored, &data.0)) {
        actions.extend(without_proofs(state, &spec.name).map(changes::update));
    }
    Ok(actions)
}

/// Returns the volumes whose restore tests used this secret, with those tests cleared. They prove
/// nothing about a new password, so the next test starts immediately.
fn without_proofs<'a>(state: &'a State, secret: &'a str) -> impl Iterator<Item = Volume> + 'a {
    let verified = state.volumes().filter(move |volume| {
        let backup = volume.policy.backup.as_ref();
        backup.is_some_and(|policy| policy.repository.secret == secret)
            && volume.status.restore_tests != RestoreTests::default()
    });
    verified.map(|volume| {
        let mut volume = Volume::clone(volume);
        volume.status.restore_tests = RestoreTests::default();
        volume
    })
}

/// Returns the services that need new tasks to get the secret's newest revision, updated to that
/// revision. A job gets the revision when the user runs it again. Exempted services are written
/// back unchanged.
fn rolled(
    state: &State,
    secret: &Secret,
    is_spared: &dyn Fn(&Service) -> bool,
    now: Timestamp,
) -> Vec<Service> {
    // A secret that is used as an environment variable always needs new tasks, because a running
    // process's environment can't be changed.
    let needs_new_tasks = |user: &Service| {
        secret.spec.on_change == OnChange::Restart || user.spec.task.has_variable_of(secret.id)
    };
    let users = state.secret_users(secret.id);
    let users = users.filter(|user| user.spec.job.is_none() && needs_new_tasks(user));
    let updated = users.map(|user| {
        if is_spared(user) {
            return user.clone();
        }
        let mut spec = user.spec.clone();
        for used in spec.task.container.secrets.iter_mut().filter(|used| used.id == secret.id) {
            used.revision = secret.newest.number;
        }
        let mut changed = service::changed(user, spec, now);
        if user.update_status.as_ref().is_some_and(|status| status.held) {
            changed.update_status.clone_from(&user.update_status);
        }
        changed
    });
    updated.collect()
}

/// Drops the oldest versions from the services' histories until the update fits into one command,
/// or the histories are empty.
fn trim_histories(services: &mut [Service], secret: &Secret) {
    let taken = codec::encode(secret).map_or(0, |bytes| bytes.len());
    let capacity = UPDATE_BYTES_MAX.saturating_sub(taken);
    while !codec::encode(&*services).is_ok_and(|bytes| bytes.len() <= capacity) {
        if services.iter_mut().filter_map(|service| service.history.forget_oldest()).count() == 0 {
            break;
        }
    }
}

/// Returns the revisions that a wanted task, a service or a service's rollback still needs once
/// `updated` is stored.
fn needed_revisions(state: &State, secret: &Secret, updated: &[Service]) -> BTreeSet<u64> {
    let services = state
        .services()
        .map(|old| updated.iter().find(|service| service.id == old.id).unwrap_or(old));
    let of_services = services.flat_map(Service::specs).map(|spec| &spec.task);
    let of_tasks = state.tasks().filter(|it| it.desired <= TaskState::Running).map(|it| &*it.spec);
    let pins = of_services.chain(of_tasks).filter_map(|spec| spec.revision_of(secret.id));
    pins.map(|pin| secret.revision(pin).number).collect()
}
