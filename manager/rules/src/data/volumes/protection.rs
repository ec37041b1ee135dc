//! A volume's protection settings, such as backups and copies, belong to the volume. A spec can add
//! or change them, but only an explicit "off" disables one, and a rollback leaves them unchanged.
//! Does no I/O.

use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::volume::{Protection, Snapshots, VolumePolicy, declaration};
use shoal_model::{Service, ServiceSpec, Volume};
use shoal_store::State;
use std::collections::BTreeMap;

/// Returns the combined declarations of the volume's services. Returns `None` if none of them
/// declares anything or has just removed a declaration.
pub fn declared(state: &State, volume: &Volume) -> Option<VolumePolicy> {
    let name = &volume.name;
    let claimants = state.volume_claimants(volume);
    let by_task = claimants
        .iter()
        .filter_map(|(service, task)| declaration(&service.spec.volumes, service, task, name));
    // Declarations are also looked up by the volume's name, because a service may have no task for
    // a while. A shared volume binds no slot, so for it all live services are searched.
    let users: Vec<_> = if volume.is_shared() {
        state.live_services().collect()
    } else {
        let bound = volume.bound_slots.iter().filter_map(|slot| state.service(slot.service_id));
        bound.map(|service| &**service).filter(|service| !service.pending_delete).collect()
    };
    let by_name = users.iter().filter_map(|service| service.spec.volumes.get(name));
    let all: Vec<_> = by_task.chain(by_name).collect();
    let is_withdrawn = claimants.iter().any(|(service, task)| {
        let previous = service.previous_spec.as_ref();
        previous.is_some_and(|spec| declaration(&spec.volumes, service, task, name).is_some())
    });
    (is_withdrawn || !all.is_empty()).then(|| merged(&all))
}

/// Merges declarations. Each setting comes from the first declaration that has it.
fn merged(declarations: &[&VolumePolicy]) -> VolumePolicy {
    let off = declarations.iter().flat_map(|declared| &declared.off).copied().collect();
    let mut settings = declarations.iter().map(|declared| declared.snapshots);
    let snapshots = settings.find(|snapshots| *snapshots != Snapshots::Unset).unwrap_or_default();
    let mut merged = VolumePolicy { off, snapshots, ..VolumePolicy::default() };
    for part in Protection::ALL {
        if let Some(first) = declarations.iter().find(|declared| part.is_in(declared)) {
            part.copy(first, &mut merged);
        }
    }
    merged
}

/// Returns a volume's `policy` after its declaration has changed from `before` to `now`. Only the
/// changed settings take effect, so that redeploying the same file does not undo changes made by
/// commands.
pub fn followed(policy: &VolumePolicy, before: &VolumePolicy, now: &VolumePolicy) -> VolumePolicy {
    let mut next = policy.clone();
    for part in Protection::ALL {
        if part.is_in(now) && differs(*part, before, now) {
            part.copy(now, &mut next);
        } else if now.off.contains(part) && !before.off.contains(part) {
            part.copy(&VolumePolicy::default(), &mut next);
        } else if !part.is_in(now) {
            // Keep the current value of this setting, which was just overwritten together with the
            // setting that contains it.
            part.copy(policy, &mut next);
        }
    }
    if next.one_writer {
        next.off.remove(&Protection::OneWriter);
    }
    if ![Snapshots::Unset, before.snapshots].contains(&now.snapshots) {
        next.snapshots = now.snapshots;
    }
    // Keep the old size if the new policy has none, because a volume that is stored in an image
    // can't get a new copy without its size.
    if let Some((new, old)) = next.copies.as_mut().zip(policy.copies.as_ref()) {
        new.size_bytes = new.size_bytes.or(old.size_bytes);
    }
    next
}

fn differs(part: Protection, before: &VolumePolicy, now: &VolumePolicy) -> bool {
    let mut changed = before.clone();
    part.copy(now, &mut changed);
    changed != *before
}

/// Returns the spec to use when rolling a service back to its earlier spec `old`. It keeps the
/// current volume declarations, because older ones may turn something off, keep fewer backups, or
/// refer to a repository that no longer exists. Only an "off" in the current spec is reverted.
pub(crate) fn for_rollback(state: &State, old: &ServiceSpec) -> ServiceSpec {
    let present = state.service_by_name(&old.name).map(|service| &service.spec);
    let nothing = VolumePolicy::default();
    let mut volumes = BTreeMap::new();
    for name in old.task.named_volumes() {
        let then = old.volumes.get(name).unwrap_or(&nothing);
        let has_own =
            || state.volumes().any(|volume| volume.name == name && volume.policy != nothing);
        let declared = match present.filter(|spec| spec.task.mount_of(name).is_some()) {
            Some(spec) => turned_on(spec.volumes.get(name).unwrap_or(&nothing), then),
            None if has_own() => continue,
            None => VolumePolicy { off: nothing.off.clone(), ..then.clone() },
        };
        if declared != nothing {
            volumes.insert(name.to_owned(), declared);
        }
    }
    ServiceSpec { volumes, ..old.clone() }
}

/// Returns `present`, with each setting that it turns off taken from `then` instead.
fn turned_on(present: &VolumePolicy, then: &VolumePolicy) -> VolumePolicy {
    let mut next = present.clone();
    for part in present.off.iter().filter(|part| part.is_in(then)) {
        part.copy(then, &mut next);
        next.off.remove(part);
    }
    next
}

/// Returns warnings about the ways in which the result of [`for_rollback`] differs from the earlier
/// spec `old`.
pub(crate) fn rollback_warnings(state: &State, old: &ServiceSpec) -> Vec<String> {
    let kept = for_rollback(state, old);
    let names = old.task.named_volumes();
    let differing = names.filter(|name| kept.volumes.get(*name) != old.volumes.get(*name));
    let warning = |name| {
        format!(
            "volume `{name}` keeps its current settings, such as backups and copies: a rollback \
             does not change them"
        )
    };
    differing.map(warning).collect()
}

/// Warns where a service's volumes will differ from its new `spec`, and what protection they lose
/// as a result.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let nothing = VolumePolicy::default();
    let mut warnings = Vec::new();
    for volume in state.volumes() {
        let Some(key) = mount_name(spec, volume) else { continue };
        let name = &volume.name;
        let now = spec.volumes.get(key).unwrap_or(&nothing);
        let next = followed(&volume.policy, &volume.declared, now);
        warnings.extend(conversion_warning(name, &volume.policy, &next));
        let is_left_out = |part: Protection| !part.is_in(now) && !now.off.contains(&part);
        if let Some((kept, off)) = listed(|part| part.is_in(&next) && is_left_out(part))
            && should_declare(state, spec, key)
        {
            warnings.push(format!(
                "volume `{name}` keeps settings that this deployment does not declare: {kept}. \
                 Only an explicit \"off\" disables them, such as `{off}`"
            ));
        }
        if let Some((ended, _)) = listed(|part| part.is_in(&volume.policy) && !part.is_in(&next)) {
            warnings.push(format!(
                "this deployment turns off these settings of volume `{name}`: {ended}"
            ));
        }
        if let Some((lacking, _)) = listed(|part| part.is_in(now) && !part.is_in(&next)) {
            warnings.push(format!(
                "volume `{name}` lacks settings that this deployment declares, because a command \
                 has turned them off: {lacking}. Turn them on again with `shoal volume backup` or \
                 `shoal volume update`"
            ));
        }
    }
    warnings
}

/// Lists the backup settings in which a volume will still differ from `spec`. They were changed by
/// a command, and redeploying the same file does not undo that.
pub fn differences(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let difference = |volume: &Volume| {
        let declared = spec.volumes.get(mount_name(spec, volume)?)?;
        let next = followed(&volume.policy, &volume.declared, declared);
        let (has, file) = next.backup.as_ref().zip(declared.backup.as_ref())?;
        let settings = [
            ("`to`", has.repository.location != file.repository.location),
            ("`secret`", has.repository.secret != file.repository.secret),
            ("`schedule`", file.schedule.is_some() && has.schedule != file.schedule),
            ("the retention (`keep_*`)", has.keep != file.keep),
            ("`max_pause`", has.pause_max != file.pause_max),
            ("`before`", has.before != file.before),
            ("`after`", has.after != file.after),
            ("`verify`", file.verify.is_some() && has.verify != file.verify),
            ("`verify_every`", file.verify.is_some() && has.verify_every != file.verify_every),
            ("`check_every`", has.check_every != file.check_every),
            ("`min_size`", has.size_bytes_min != file.size_bytes_min),
        ];
        let keys = Vec::from_iter(settings.into_iter().filter_map(|(key, is)| is.then_some(key)));
        let name = &volume.name;
        (!keys.is_empty()).then(|| {
            format!(
                "the backups of volume `{name}` differ from the file in {}, because a command has \
                 changed them. Deployments keep that change: view the settings with `shoal volume \
                 inspect --cluster {name}`, and change them with `shoal volume backup {name}`",
                keys.join(", ")
            )
        })
    };
    state.volumes().filter_map(|volume| difference(volume)).collect()
}

/// Warns about the cost of enabling snapshots or copies on an existing volume for the first time.
fn conversion_warning(name: &str, before: &VolumePolicy, next: &VolumePolicy) -> Option<String> {
    let capacity = if next.image_size_bytes().is_some() {
        ". The volume then uses 2.5 times its `size` on its node and on each node with a standby \
         copy, unless Shoal's data is on btrfs there"
    } else {
        ""
    };
    (next.needs_snapshots() && !before.needs_snapshots()).then(|| {
        format!("volume `{name}` will be converted for snapshots and copies, which restarts the tasks that use it{capacity}")
    })
}

/// Whether the spec is expected to declare the volume's settings. Outside of stacks, they are
/// usually set with commands instead.
fn should_declare(state: &State, spec: &ServiceSpec, key: &str) -> bool {
    let declares = |service: &Service| service.spec.volumes.contains_key(key);
    let stored = state.service_by_name(&spec.name);
    let is_from_file = spec.labels.contains_key(STACK_LABEL)
        && !stored.is_some_and(|service| only_scales_or_restarts(&service.spec, spec));
    stored.is_some_and(|service| declares(service))
        || (is_from_file && !state.live_services().any(declares))
}

fn only_scales_or_restarts(before: &ServiceSpec, spec: &ServiceSpec) -> bool {
    let mut undone =
        ServiceSpec { mode: before.mode.clone(), omitted: before.omitted, ..spec.clone() };
    undone.task.force_update = before.task.force_update;
    undone == *before && (spec.mode != before.mode || spec.task != before.task)
}

/// The name by which the spec mounts the volume. It may have placeholders.
pub(crate) fn mount_name<'a>(spec: &'a ServiceSpec, volume: &Volume) -> Option<&'a str> {
    let fills = |template: &str| {
        let ends = template.split_once("{{").zip(template.rsplit_once("}}"));
        ends.is_some_and(|((start, _), (_, end))| {
            volume.name.starts_with(start) && volume.name.ends_with(end)
        }) && volume.used_by.iter().any(|slot| slot.service == spec.name)
    };
    spec.task.named_volumes().find(|name| *name == volume.name || fills(name))
}

/// Describes the `chosen` settings, and how a stack turns the first of them off. Returns `None` if
/// there are none.
fn listed(chosen: impl Fn(Protection) -> bool) -> Option<(String, &'static str)> {
    let parts = Protection::ALL.iter().copied().filter(|part| chosen(*part));
    let (names, keys): (Vec<_>, Vec<_>) = parts.map(words).unzip();
    Some((names.join(", "), keys.first()?))
}

const fn words(part: Protection) -> (&'static str, &'static str) {
    match part {
        Protection::Backups => ("backups", "x-backup: off"),
        Protection::Schedule => ("the schedule of backups", "schedule: off"),
        Protection::RestoreTests => ("restore tests", "verify: off"),
        Protection::Copies => ("standby copies", "x-copies: off"),
        Protection::Failover => ("automatic failover", "failover_within: off"),
        Protection::Apart => ("independence from its consistency group", "x-apart: false"),
        Protection::OneWriter => ("the single-writer limit", "x-one-writer: false"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::volume::CopyPolicy;
    use std::time::Duration;

    /// Reads words such as `copies=2 failover one-writer no-apart`.
    fn policy(text: &str) -> VolumePolicy {
        let mut policy = VolumePolicy::default();
        for word in text.split_whitespace() {
            match word.split_once('=').unwrap_or((word, "")) {
                ("copies", count) => {
                    policy.copies = Some(CopyPolicy {
                        count: count.parse().unwrap(),
                        every: Duration::from_secs(1),
                        size_bytes: None,
                        bytes_per_second_max: None,
                        failover_within: None,
                    });
                }
                ("failover", _) => {
                    policy.copies.as_mut().unwrap().failover_within = Some(Duration::from_secs(60));
                }
                ("size", _) => policy.copies.as_mut().unwrap().size_bytes = Some(1 << 30),
                ("one-writer", _) => policy.one_writer = true,
                ("no-copies", _) => policy.off.extend([Protection::Copies]),
                ("no-failover", _) => policy.off.extend([Protection::Failover]),
                other => panic!("{other:?}"),
            }
        }
        policy
    }

    #[test]
    fn only_a_new_and_explicit_off_ends_a_protection() {
        let all = "copies=2 size failover one-writer";
        for (has, before, now, expected) in [
            (all, all, "", all),
            (all, all, "copies=1", "copies=1 size failover one-writer"),
            (all, all, "copies=2 no-failover", "copies=2 size one-writer"),
            (all, all, "no-copies", "one-writer"),
            (all, "", "no-copies", "one-writer"),
            // In the following cases, commands have changed the volume's policy since the last
            // deployment.
            (all, "no-copies", "no-copies", all),
            ("", "copies=1", "copies=1 one-writer", "one-writer"),
        ] {
            let next = followed(&policy(has), &policy(before), &policy(now));
            assert_eq!(next, policy(expected), "{has}: {before} -> {now}");
        }
    }

    #[test]
    fn an_old_off_of_one_service_does_not_count_when_another_stops_declaring() {
        let stale = policy("no-copies");
        let wanted = policy("copies=1");
        let both = merged(&[&stale, &wanted]);
        assert_eq!(followed(&policy(""), &stale, &both), wanted);
        assert_eq!(followed(&wanted, &both, &merged(&[&stale])), wanted);
    }

    #[test]
    fn a_rollback_undoes_an_off_and_nothing_else() {
        for (present, then, expected) in [
            ("copies=2", "no-copies", "copies=2"),
            ("copies=2", "copies=1 one-writer", "copies=2"),
            ("no-copies one-writer", "copies=1", "copies=1 one-writer"),
        ] {
            assert_eq!(turned_on(&policy(present), &policy(then)), policy(expected));
        }
    }

    #[test]
    fn only_the_first_copies_warn_of_a_restart_and_of_disk_space() {
        let warning =
            |before| conversion_warning("data", &policy(before), &policy("copies=2 size"));
        assert!(warning("").is_some_and(|it| it.contains("restarts") && it.contains("2.5 times")));
        assert_eq!(warning("copies=1 size"), None);
    }
}
