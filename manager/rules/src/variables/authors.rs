//! Tracks who set each stored value. If an admin deploys a version that uses a deployer's value,
//! the version is checked against that deployer's permissions, because values are not reviewed as
//! commits are.

use crate::Failure;
use crate::access::{self, images};
use shoal_model::IdentityId;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::DeployStack;
use shoal_model::image::reference::split_tag;
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::Item;
use shoal_model::stack::variables::{Filling, StackVariables, TakenVariables, VariableKey};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The kind of user who set a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setter {
    Admin,
    /// A deployer. `None`: it may have been any deployer.
    Deployer(Option<IdentityId>),
}

impl Setter {
    /// Returns who set `value`. If it is not the value currently stored for `key`, anybody who
    /// could change the stack may have set it.
    pub(super) fn of(
        stored: Option<&StackVariables>,
        (key, value): &(VariableKey, Option<Redacted<String>>),
        has_deployers: bool,
    ) -> Self {
        match stored.filter(|stored| stored.values.get(key) == Some(value)) {
            Some(stored) => stored.deployers.get(key).copied().map_or(Self::Admin, Self::Deployer),
            None if has_deployers => Self::Deployer(None),
            None => Self::Admin,
        }
    }

    pub(super) fn sign(self, draft: &mut StackVariables, key: &VariableKey) {
        match self {
            Self::Admin => draft.deployers.remove(key),
            Self::Deployer(id) => draft.deployers.insert(key.clone(), id),
        };
    }

    /// Updates [`StackVariables::displaced`] for this setter's change from `stored` to `draft`.
    pub(super) fn note_displaced(self, stored: &StackVariables, draft: &mut StackVariables) {
        let StackVariables { values, deployers, displaced, .. } = draft;
        let of_admins = stored.values.keys().filter(|key| !stored.deployers.contains_key(*key));
        for key in of_admins.chain(stored.displaced.keys()) {
            let author = if values.contains_key(key) {
                deployers.get(key).copied().map_or(Self::Admin, Self::Deployer)
            } else if stored.values.contains_key(key) {
                self
            } else {
                continue;
            };
            match author {
                Self::Admin => displaced.remove(key),
                Self::Deployer(id) => displaced.insert(key.clone(), id),
            };
        }
    }
}

/// The variables of a version that deployers have chosen, each with its deployer.
pub(super) type Chosen<'a> = BTreeMap<&'a VariableKey, Option<IdentityId>>;

/// Checks a version that an admin deploys against the permissions of the deployers whose values it
/// uses. `items` is the version's content.
pub(super) fn check<'a>(
    state: &State,
    request: &'a DeployStack,
    items: &[&Item],
) -> Result<Chosen<'a>, Failure> {
    let stack = request.name.as_str();
    let mut chosen = Chosen::new();
    let Some(taken) = request.variables.as_ref() else { return Ok(chosen) };
    if let Some(stored) = state.variables_of(stack).filter(|_| request.restores.is_none()) {
        check_removals(state, stored, taken, items)?;
    }
    chosen.extend(state.variables_of(stack).into_iter().flat_map(|it| in_due_secrets(it, taken)));
    if chosen.is_empty() && taken.used.is_empty() {
        return Ok(chosen);
    }
    let is_locked = access::is_locked(state, stack);
    let has_deployers = !is_locked && access::has_deployers(state, stack);
    for used in &taken.used {
        if let Setter::Deployer(id) = Setter::of(state.variables_of(stack), used, has_deployers) {
            chosen.insert(&used.0, id);
        }
    }
    let is_rollback = request.restores.is_some();
    // A rollback uses only values that are already running, and doesn't use them for any new route,
    // port or image.
    if chosen.is_empty() || (is_rollback && is_locked) {
        return Ok(chosen);
    }
    let mut own = taken.used.iter().filter(|(key, _)| chosen.contains_key(key));
    let excess =
        if is_rollback || own.all(|(key, value)| is_only_in_env(items, key, value.as_ref())) {
            access::privileged(state, stack, items).into_iter().next().map(|(_, why)| why)
        } else {
            let mut ids = chosen.values().copied().collect::<BTreeSet<_>>().into_iter();
            let excess = ids.find_map(|id| access::beyond_deployer(state, stack, id, items));
            excess
                .or_else(|| foreign_image(state, stack, items, &chosen))
                .or_else(|| changed_backups(state, items, &chosen))
        };
    let way_out = if is_rollback {
        "use `--restore-secrets` to restore the earlier version's values"
    } else {
        "set your own values in `.env` or with `shoal env set`"
    };
    let Some(excess) = excess else { return Ok(chosen) };
    let names = Vec::from_iter(chosen.keys().map(ToString::to_string)).join(", ");
    let text = format!(
        "a deployer may have set {names}, and this version needs more permissions than that \
         deployer has. Review the values with `shoal env accept -p {stack}`, or {way_out}. What \
         needs an admin:\n{excess}"
    );
    Err(Failure::new(ErrorCode::PermissionDenied, text))
}

/// Removing an admin's value amounts to choosing the file's default. The recorded interpolations
/// don't show where a default is used, so this checks every version that supplies no other value.
fn check_removals(
    state: &State,
    stored: &StackVariables,
    taken: &TakenVariables,
    items: &[&Item],
) -> Result<(), Failure> {
    let stack = stored.stack.as_str();
    let mut missing: Chosen<'_> = stored.displaced.iter().map(|(key, id)| (key, *id)).collect();
    // Trust the stored values only if they are unchanged since the client read the files. Otherwise
    // a value that is stored now may have been missing then.
    if taken.revision == stored.meta.version.0 {
        missing.retain(|key, _| !stored.values.contains_key(*key));
    }
    let fillings = items.iter().filter_map(|item| item.fillings()).flatten();
    let filled = fillings.flat_map(Filling::variables).map(|(key, _)| key);
    for key in filled.chain(taken.values.iter().chain(&taken.used).map(|(key, _)| key)) {
        missing.remove(key);
    }
    // Check the variables of env files separately, because they are used only in `environment`.
    let cases: BTreeSet<_> = missing.iter().map(|(key, id)| (!key.file.is_empty(), *id)).collect();
    let excess = cases.into_iter().find_map(|(is_in_env, id)| {
        if is_in_env {
            return access::privileged(state, stack, items).into_iter().next().map(|(_, why)| why);
        }
        access::beyond_deployer(state, stack, id, items).or_else(|| {
            let name = with_changed_volumes(state, items)?;
            Some(format!(
                "service `{name}`: a default value may change its backup settings with an admin's \
                 permissions"
            ))
        })
    });
    let Some(excess) = excess else { return Ok(()) };
    let names = Vec::from_iter(missing.keys().map(ToString::to_string)).join(", ");
    let file = if missing.keys().all(|key| key.file.is_empty()) { ".env" } else { "FILE" };
    let text = format!(
        "a deployer has removed an admin's value of {names}, so a default value may apply. This \
         version needs more permissions than that deployer has. Set a value in `.env` or with \
         `shoal env set`, or confirm the removal with `shoal env rm -p {stack} --file {file} \
         NAME`. What needs an admin:\n{excess}"
    );
    Err(Failure::new(ErrorCode::PermissionDenied, text))
}

/// Whether the variable's value is used only in `environment`. There it can control what the
/// containers do, but can't choose a route, port or image. Other uses are found by searching for
/// the value's text, because another variable may contain it.
fn is_only_in_env(items: &[&Item], key: &VariableKey, value: Option<&Redacted<String>>) -> bool {
    let Some(value) = value else { return false };
    let fillings = items.iter().filter_map(|item| item.fillings()).flatten();
    let (env, others): (Vec<&Filling>, Vec<&Filling>) =
        fillings.partition(|it| it.path.first().is_some_and(|first| first == "environment"));
    let mut elsewhere = others.into_iter().flat_map(Filling::variables);
    env.into_iter().flat_map(Filling::variables).any(|(used, _)| used == key)
        && !elsewhere.any(|(_, piece)| piece.text.0.contains(value.0.as_str()))
}

/// Returns the deployer-set variables whose values the leader itself has inserted into the
/// version's secrets.
fn in_due_secrets<'a>(stored: &StackVariables, taken: &'a TakenVariables) -> Chosen<'a> {
    let due = taken.secrets.iter().filter(|(name, pieces)| {
        stored.due_secrets.contains(*name) && stored.secrets.get(*name) == Some(*pieces)
    });
    let keys = due.flat_map(|(_, pieces)| pieces).filter_map(|piece| piece.variable.as_ref());
    keys.filter_map(|key| Some((key, *stored.deployers.get(key)?))).collect()
}

/// Finds a change to backup settings in an admin's version that a deployer's value may have caused.
/// Admins are warned if a deployer reduces backups, but not if their own deployment does.
fn changed_backups(state: &State, items: &[&Item], chosen: &Chosen<'_>) -> Option<String> {
    let fillings = items.iter().filter_map(|item| item.fillings()).flatten();
    let of_backups = fillings.filter(|filling| filling.path.iter().any(|key| key == "x-backup"));
    let (key, _) =
        of_backups.flat_map(Filling::variables).find(|(key, _)| chosen.contains_key(*key))?;
    let name = with_changed_volumes(state, items)?;
    Some(format!(
        "service `{name}`: {key} would change its backup settings with an admin's permissions"
    ))
}

/// Returns the name of a service whose volume settings these `items` change.
fn with_changed_volumes(state: &State, items: &[&Item]) -> Option<String> {
    let mut specs = items.iter().filter_map(|item| Some(&item.service()?.spec));
    let changed = specs.find(|spec| {
        let present = state.service_by_name(&spec.name);
        present.map_or(!spec.volumes.is_empty(), |present| present.spec.volumes != spec.volumes)
    })?;
    Some(changed.name.clone())
}

/// Finds an image from outside the stack that a deployer's value selects. An admin's deployment can
/// run and overwrite any image in the cluster, including another stack's.
fn foreign_image(
    state: &State,
    stack: &str,
    items: &[&Item],
    chosen: &Chosen<'_>,
) -> Option<String> {
    let present = state.services_of_stack(stack);
    let fillings = items.iter().filter_map(|item| item.fillings()).flatten();
    fillings.filter(|filling| chooses_image(filling, chosen)).find_map(|filling| {
        let mut services = items.iter().filter_map(|item| item.service());
        let image = &services.find(|it| it.spec.name == filling.service)?.spec.task.container.image;
        // A node finds an image by its digest, and ignores the name before the digest.
        let name = if filling.text().contains('@') { image.as_str() } else { repository(image) };
        let is_known = present.iter().any(|it| repository(&it.spec.task.container.image) == name);
        let is_allowed = matches!(images::proof(state, stack, name), Ok(None));
        (!is_known && !is_allowed).then(|| {
            format!("service `{}`: the stack has no exception for image `{name}`", filling.service)
        })
    })
}

/// Whether a deployer's value determines more of an image reference than just its tag.
fn chooses_image(filling: &Filling, chosen: &Chosen<'_>) -> bool {
    if filling.path != ["image"] {
        return false;
    }
    let text = filling.text();
    let end = if text.contains('@') { text.len() } else { repository(&text).len() };
    let mut start = 0;
    filling.pieces.iter().any(|piece| {
        let is_in_name = start < end;
        start += piece.text.0.len();
        is_in_name && piece.variable.as_ref().is_some_and(|key| chosen.contains_key(key))
    })
}

fn repository(image: &str) -> &str {
    split_tag(image.split('@').next().unwrap_or_default()).0
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::stack::variables::TextPiece;

    #[test]
    fn a_tag_is_the_only_part_of_an_image_that_needs_no_look() {
        let key = VariableKey::default();
        for (before, value, expected) in [
            ("shop:", "2", false),
            ("host:5000/shop:", "2", false),
            ("shop@", "sha256:ab", true),
            ("shop:", "2@sha256:ab", true),
            ("", "bank:2", true),
            ("shop", "-admin", true),
            ("host:", "5000/bank", true),
        ] {
            let pieces = [(before, None), (value, Some(key.clone()))].map(|(text, variable)| {
                let text = Redacted(text.to_owned());
                TextPiece { text, variable, placeholder: String::new(), is_stored: true }
            });
            let path = vec!["image".to_owned()];
            let filling = Filling { service: String::new(), path, pieces: pieces.into() };
            assert_eq!(chooses_image(&filling, &[(&key, None)].into()), expected, "{value}");
        }
    }
}
