//! Validates changes to the exceptions of stacks, and warns about risky ones.

use super::exception_users;
use crate::{Failure, validate};
use shoal_model::access::StackPattern;
use shoal_model::access::allowance::{Allowance, Allowed, WayToRoot, bind_path};
use shoal_model::control::request::ChangeAllowance;
use shoal_model::image::stack_images::check_pattern;
use shoal_model::primitives::id::AllowanceId;
use shoal_model::secret::SecretKind;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::volume::credentials::Credentials;
use shoal_model::volume::place::{RepositoryLocation, is_same_place};
use shoal_model::{Meta, Secret};
use shoal_store::State;
use std::collections::BTreeSet;
use std::path::Path;

/// The maximum number of exceptions in a cluster. Each check of a deployer's spec iterates over
/// them, and over the entries of those that match.
const ALLOWANCES_MAX: usize = 1_000;
const ENTRIES_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 1_024;

/// Returns the writes that apply the change, and warnings for the admin. `id` is used if a new
/// exception is created.
pub fn change(
    state: &State,
    request: &ChangeAllowance,
    id: AllowanceId,
    is_repeated: bool,
) -> Result<(Vec<StoreAction>, Vec<String>), Failure> {
    let ChangeAllowance { stacks, allow, disallow } = request;
    stacks.as_str().parse::<StackPattern>().map_err(Failure::invalid)?;
    let stored = state.allowance_for(stacks);
    let mut allowed = stored.map(|stored| stored.allowed.clone()).unwrap_or_default();
    let mut warnings = Vec::new();
    for entry in disallow {
        let entry = checked(entry)?;
        if !take(&mut allowed, &entry) && !is_repeated {
            return Err(Failure::precondition(format!(
                "`{entry}` is not among the exceptions of `{stacks}`: see `shoal stack allowances`"
            )));
        }
        warnings.extend(exception_users::warnings(state, stacks, &entry));
    }
    for entry in allow {
        let entry = checked(entry)?;
        take(&mut allowed, &entry);
        let others = state.allowances().filter(|other| other.stacks != *stacks);
        let others: Vec<_> = others.flat_map(|other| &other.allowed).chain(&allowed).collect();
        refuse_nested_bind(&entry, others.iter().copied())?;
        refuse_readable_keys(state, &entry, &others)?;
        if !stored.is_some_and(|stored| stored.allowed.contains(&entry)) {
            refuse_short_name(state, stacks, &entry)?;
        }
        warnings.extend(warning(state, stacks, &entry));
        warnings.extend(known_keys_warning(state, &entry));
        allowed.insert(entry);
        if allowed.len() > ENTRIES_MAX {
            return Err(Failure::precondition(format!(
                "`{stacks}` can have at most {ENTRIES_MAX} exceptions: remove some with `shoal \
                 stack disallow`"
            )));
        }
    }
    let object = |id, meta, allowed| {
        Object::Allowance(Box::new(Allowance { id, meta, stacks: stacks.clone(), allowed }))
    };
    let action = match stored {
        Some(stored) if stored.allowed == allowed => None,
        Some(stored) if allowed.is_empty() => {
            let key = ObjectKey::Allowance(stored.id);
            Some(StoreAction::Remove { key, version: Some(stored.meta.version) })
        }
        Some(stored) => Some(StoreAction::Update(object(stored.id, stored.meta, allowed))),
        None if allowed.is_empty() => None,
        None if state.allowances().count() >= ALLOWANCES_MAX => {
            return Err(Failure::precondition(format!(
                "at most {ALLOWANCES_MAX} stacks or prefixes can have exceptions: use a prefix \
                 for several"
            )));
        }
        None => Some(StoreAction::Create(object(id, Meta::default(), allowed))),
    };
    Ok((Vec::from_iter(action), warnings))
}

/// Whether the entry lets a stack use this secret for its backups, without being able to read it.
pub(crate) fn lends(entry: &Allowed, name: &str) -> bool {
    matches!(entry, Allowed::Backup { secret: Some(lent), .. } if lent == name)
}

/// Whether the secret has the same keys as the one that the entry grants.
pub(crate) fn has_lent_keys(state: &State, entry: &Allowed, secret: &Secret) -> bool {
    let Allowed::Backup { secret: Some(name), .. } = entry else { return false };
    let keys = |secret: &Secret| Credentials::parse(&secret.newest.data.0).ok();
    let lent = state.secret_by_name(SecretKind::Secret, name).and_then(keys);
    secret.spec.kind == SecretKind::Secret && lent.is_some() && lent == keys(secret)
}

/// Returns a warning if a stack has a secret from which its deployers may already know the keys
/// that the entry grants.
fn known_keys_warning(state: &State, entry: &Allowed) -> Option<String> {
    let is_readable =
        |it: &Secret| it.stack().is_some() && !crate::access::backup_keys::is_reserved(state, it);
    let mut of_stacks = state.secrets().filter(|secret| is_readable(secret));
    let name = &of_stacks.find(|secret| has_lent_keys(state, entry, secret))?.spec.name;
    Some(format!(
        "secret `{name}` contains the same keys, and deployers could read it until now. If any \
         deployer has had access, rotate the storage key. After the next deployment, run `shoal \
         secret rm {name}`"
    ))
}

/// Rejects making a secret both granted for backups and readable, because anybody who can read a
/// repository's keys can erase the repository.
fn refuse_readable_keys(
    state: &State,
    entry: &Allowed,
    others: &[&Allowed],
) -> Result<(), Failure> {
    let name = match entry {
        Allowed::Backup { secret: Some(name), .. } => name,
        Allowed::Secret(name) if others.iter().any(|other| lends(other, name)) => {
            return Err(Failure::precondition(format!(
                "`{entry}`: this secret is a `--backup-secret`, and anyone who reads it can erase \
                 those backups; use another secret for the tasks"
            )));
        }
        _ => return Ok(()),
    };
    let stored = state.secret_by_name(SecretKind::Secret, name);
    let readable = stored.filter(|stored| !crate::access::backup_keys::is_reserved(state, stored));
    let why = if let Some(stack) = readable.and_then(|stored| stored.stack()) {
        format!("it belongs to stack `{stack}`, whose deployers can read it")
    } else if let Some(user) = stored.and_then(|stored| state.secret_users(stored.id).next()) {
        format!("the tasks of service `{}` can read it", user.spec.name)
    } else if others.contains(&&Allowed::Secret(name.clone())) {
        format!("`--secret {name}` lets deployers read it")
    } else {
        return Ok(());
    };
    Err(Failure::precondition(format!(
        "`--backup-secret {name}`: {why}; store the keys in a secret outside of all stacks with \
         `shoal secret create NAME FILE`, and use that secret instead"
    )))
}

/// Rejects the name that a secret has in its stack's Compose file. An exception matches only the
/// full name, so that entry would have no effect.
fn refuse_short_name(state: &State, stacks: &StackPattern, entry: &Allowed) -> Result<(), Failure> {
    let Allowed::Secret(name) = entry else { return Ok(()) };
    let exists = |name: &str| state.secret_by_name(SecretKind::Secret, name).is_some();
    let full_name = format!("{stacks}_{name}");
    if exists(name) || !exists(&full_name) {
        return Ok(());
    }
    Err(Failure::precondition(format!(
        "`{entry}`: there is no such secret; use `--secret {full_name}` for the secret of stack \
         `{stacks}`, or create `{name}` first"
    )))
}

/// Removes the entry that covers the same thing as `entry`, and returns whether there was one.
fn take(allowed: &mut BTreeSet<Allowed>, entry: &Allowed) -> bool {
    let count = allowed.len();
    allowed.retain(|other| other.subject() != entry.subject());
    allowed.len() < count
}

/// Validates the entry, and returns it in the form in which it is stored.
fn checked(entry: &Allowed) -> Result<Allowed, Failure> {
    let (flag, text) = entry.subject();
    let refuse = |why: &dyn ToString| Failure::invalid(format!("`--{flag}`: {}", why.to_string()));
    let check_text = |text: &str| {
        if (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control) {
            return Ok(());
        }
        Err(refuse(&format!(
            "the value must be 1 to {TEXT_BYTES_MAX} bytes long, without control characters"
        )))
    };
    check_text(text)?;
    match entry {
        Allowed::Bind { path, read_only } => {
            let unclear =
                || refuse(&format!("`{path}`: use an absolute path without `..` or a placeholder"));
            let path = bind_path(path).ok_or_else(unclear)?;
            return Ok(Allowed::Bind { path, read_only: *read_only });
        }
        Allowed::Network(name) if matches!(name.as_str(), "host" | "bridge") => {
            return Err(refuse(&format!("only admins can use the network `{name}` of a node")));
        }
        Allowed::Network(name) => {
            validate::network_name(name).map_err(|invalid| refuse(&invalid.problem))?;
        }
        Allowed::Volume(name) => validate::volume_name("--volume", name)?,
        Allowed::ForwardAuth(name) => {
            validate::service_name(name).map_err(|invalid| refuse(&invalid.problem))?;
        }
        Allowed::Secret(_) | Allowed::Config(_) => {}
        Allowed::Image(pattern) => check_pattern(pattern).map_err(|why| refuse(&why))?,
        Allowed::Backup { location, secret } => {
            RepositoryLocation::parse(location).map_err(|why| refuse(&why))?;
            secret.as_deref().map_or(Ok(()), check_text)?;
        }
    }
    Ok(entry.clone())
}

/// Rejects nested binds. Anyone who can write to a directory can replace a path below it with a
/// symbolic link, which a bind mount of that path would follow.
fn refuse_nested_bind<'a>(
    entry: &Allowed,
    mut others: impl Iterator<Item = &'a Allowed>,
) -> Result<(), Failure> {
    let lies_in = |inner: &Allowed, outer: &Allowed| match (inner, outer) {
        (Allowed::Bind { path: inner, .. }, Allowed::Bind { path: outer, read_only: false }) => {
            inner != outer && Path::new(inner).starts_with(outer)
        }
        _ => false,
    };
    let Some(other) = others.find(|other| lies_in(entry, other) || lies_in(other, entry)) else {
        return Ok(());
    };
    Err(Failure::precondition(format!(
        "`{entry}` can't be allowed together with `{other}`: a deployer could replace the inner \
         path with a symbolic link to `/`; allow paths that are not nested, or make the outer \
         path read-only"
    )))
}

fn warning(state: &State, stacks: &StackPattern, entry: &Allowed) -> Option<String> {
    match entry {
        Allowed::Bind { path, read_only } => {
            let way = WayToRoot::of_bind(Path::new(path), *read_only)?;
            Some(format!(
                "`{entry}` makes the deployers of `{stacks}` as powerful as admins: {way}"
            ))
        }
        Allowed::Secret(name) => {
            Some(format!("the deployers of `{stacks}` can now read secret `{name}`"))
        }
        Allowed::Volume(name) => Some(format!(
            "the deployers of `{stacks}` can now read and write each volume `{name}`, on every node"
        )),
        Allowed::Network(name) => state.network_by_name(name)?.spec.local.as_ref().map(|_| {
            format!("network `{name}` is a node-local network, and may bypass the nodes' firewalls")
        }),
        Allowed::Backup { location, secret: None } => Some(format!(
            "the deployers of `{stacks}` have the keys of `{location}`, so they can read and \
             erase all backups in it; use `--backup-secret` to hide the keys from deployers"
        )),
        Allowed::Backup { location, .. } => {
            let is_it = |other: &Allowed| matches!(other, Allowed::Backup { location: other, .. } if is_same_place(other, location));
            let mut others = state.allowances().filter(|other| other.stacks != *stacks);
            let sharer = &others.find(|other| other.allowed.iter().any(is_it))?.stacks;
            Some(format!(
                "`{sharer}` also stores its backups in `{location}`, and anyone with the password \
                 can read all of them; use a separate location for each stack"
            ))
        }
        Allowed::Config(_) | Allowed::ForwardAuth(_) | Allowed::Image(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::cluster::{Redacted, level};
    use shoal_model::secret::{OnChange, Revision, SecretSpec};
    use shoal_model::store::command::{Command, Outcome};
    use shoal_model::{SecretId, Timestamp};

    fn bind(path: &str, read_only: bool) -> Allowed {
        Allowed::Bind { path: path.to_owned(), read_only }
    }

    fn apply(state: &mut State, actions: Vec<StoreAction>) {
        let command = Command { time: Timestamp(1), author: None, actions };
        let (outcome, _) = state.apply(state.version().0 + 1, &command);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }

    fn new_state() -> State {
        let mut state = State::new();
        apply(&mut state, vec![StoreAction::RaiseFeatureLevel(level::V0_2)]);
        state
    }

    /// Applies a change of exceptions, and returns its warnings or its error message.
    fn run(state: &mut State, stacks: &str, allow: &[Allowed], disallow: &[Allowed]) -> String {
        let stacks = stacks.parse().unwrap();
        let request =
            ChangeAllowance { stacks, allow: allow.to_vec(), disallow: disallow.to_vec() };
        let id = AllowanceId::from_bits(state.version().0.into());
        match change(state, &request, id, false) {
            Ok((actions, warnings)) => {
                apply(state, actions);
                warnings.concat()
            }
            Err(failure) => failure.error.message,
        }
    }

    #[test]
    fn the_keys_of_backups_are_either_lent_or_readable() {
        let lent = [Allowed::Backup { location: "/b".to_owned(), secret: Some("keys".to_owned()) }];
        let read = [Allowed::Secret("keys".to_owned())];
        let mut state = new_state();
        run(&mut state, "pr-*", &read, &[]);
        assert!(run(&mut state, "shop", &lent, &[]).contains("lets deployers read it"));
        run(&mut state, "pr-*", &[], &read);
        assert_eq!(run(&mut state, "shop", &lent, &[]), "");
        assert!(run(&mut state, "pr-*", &read, &[]).contains("can erase"));
    }

    #[test]
    fn a_secret_of_the_stack_is_allowed_by_its_full_name() {
        let create = |state: &mut State, name: &str| {
            let secret = Secret {
                id: SecretId::from_bits(state.version().0.into()),
                meta: Meta::default(),
                spec: SecretSpec {
                    kind: SecretKind::Secret,
                    name: name.to_owned(),
                    labels: Default::default(),
                    templated: false,
                    on_change: OnChange::Restart,
                },
                newest: Revision { number: 1, data: Redacted(b"key".to_vec()) },
                older: Vec::new(),
                stack: Default::default(),
                is_backup_key: false,
            };
            apply(state, vec![StoreAction::Create(Object::Secret(Box::new(secret)))]);
        };
        let allow = |state: &mut State, stacks: &str, name: &str| {
            run(state, stacks, &[Allowed::Secret(name.to_owned())], &[])
        };
        let mut state = new_state();
        assert!(allow(&mut state, "shop", "later").contains("can now read"));
        for name in ["shop_backup", "shop_later"] {
            create(&mut state, name);
        }
        assert!(allow(&mut state, "shop", "backup").contains("use `--secret shop_backup`"));
        for (stacks, name) in [("shop", "shop_backup"), ("shop", "later"), ("bank", "backup")] {
            assert!(allow(&mut state, stacks, name).contains("can now read"), "{stacks} {name}");
        }
        create(&mut state, "backup");
        assert!(allow(&mut state, "shop", "backup").contains("can now read"));
    }

    #[test]
    fn a_stack_has_what_its_name_and_its_prefixes_are_allowed() {
        let mut state = new_state();
        run(&mut state, "shop*", &[bind("/srv//a/", false)], &[]);
        run(&mut state, "shop", &[bind("/srv/b", false), bind("/srv/b", true)], &[]);
        assert!(state.allowed_to("shop").eq(&[bind("/srv/a", false), bind("/srv/b", true)]));
        assert!(state.allowed_to("shop-pr-1").eq(&[bind("/srv/a", false)]));
        assert_eq!(state.allowed_to("bank").count(), 0);

        assert!(run(&mut state, "shop", &[], &[bind("/srv/a", false)]).contains("is not among"));
        run(&mut state, "shop", &[], &[bind("/srv/b/", false)]);
        assert_eq!(state.allowances().count(), 1);
    }

    #[test]
    fn no_allowed_bind_lies_in_a_writable_one() {
        let mut state = new_state();
        run(&mut state, "shop", &[bind("/srv/shop", false)], &[]);
        for nested in [bind("/srv/shop/static", true), bind("/srv", false)] {
            assert!(run(&mut state, "blog", &[nested], &[]).contains("link to `/`"));
        }
        let apart = [bind("/srv", true), bind("/srv/shop2", false)];
        assert_eq!(run(&mut state, "blog", &apart, &[]), "");
    }

    #[test]
    fn an_admin_is_warned_of_what_equals_root() {
        let warning = run(&mut new_state(), "shop", &[bind("/run/docker.sock", true)], &[]);
        assert!(warning.contains("as powerful as admins"), "{warning}");
    }

    #[test]
    fn what_could_never_match_is_refused() {
        for entry in [
            bind("/srv/../etc", true),
            Allowed::Network("host".to_owned()),
            Allowed::Image("web:1".to_owned()),
            Allowed::Backup { location: "rclone:a:b".to_owned(), secret: None },
        ] {
            let mut state = new_state();
            assert!(run(&mut state, "shop", &[entry], &[]).starts_with("`--"));
            assert_eq!(state.allowances().count(), 0);
        }
    }
}
