//! Decides which volumes are restored together, and from which backups. Does no I/O.

use super::choice::{Candidates, Criteria, Objection, short, time};
use super::group::{self, OTHERS_MAX};
use shoal_model::control::request::RestoreVolumes;
use shoal_model::volume::feed::ListedBackup;
use shoal_model::volume::history::{Evaluated, SnapshotStatus};
use shoal_model::volume::place::is_same_place;
use shoal_model::volume::restore::{Goal, ListKey, Pick};
use shoal_model::volume::{DataSource, Repository};
use shoal_model::{Timestamp, Volume};
use shoal_store::State;
use std::collections::BTreeSet;

/// Plans the restores of one request.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    pub state: &'a State,
    pub request: &'a RestoreVolumes,
    pub now: Timestamp,
}

/// An existing volume, or the name of a volume to be created.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    pub name: &'a str,
    pub volume: Option<&'a Volume>,
}

/// Volumes that are restored onto one node, and switch to the restored data together.
#[derive(Debug)]
pub struct Plan<'a> {
    /// The volumes to restore. The first is the one that the user requested.
    pub parts: Vec<Part<'a>>,
    /// The other volumes in the requested volume's group, if they are not restored with it.
    pub(crate) left_out: Vec<Member<'a>>,
    pub notes: Vec<String>,
}

/// One volume of a [`Plan`].
#[derive(Debug)]
pub struct Part<'a> {
    pub member: Member<'a>,
    pub repository: &'a Repository,
    pub backup: &'a ListedBackup,
}

/// The reason why no [`Plan`] could be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    Needs(Vec<ListKey>),
    InDoubt(String),
    Refused(String),
}

/// Another volume of the group, with its backups.
struct Fellow<'a> {
    member: Member<'a>,
    repository: &'a Repository,
    candidates: Candidates<'a>,
}

/// A volume in a group has no backup that is crash-consistent with another volume's backup `id`.
#[derive(Debug, thiserror::Error)]
#[error("`{name}` has no backup from the same instant as {id} of {}", time(*.at))]
struct IncompleteInstant {
    name: String,
    id: String,
    at: shoal_model::Timestamp,
}

impl<'a> Fellow<'a> {
    /// Returns this volume's part in a restore that is crash-consistent with `entry`, or `None` if
    /// it has no matching backup.
    fn beside(&self, entry: &Evaluated<'_>, criteria: &Criteria<'_>) -> Option<Part<'a>> {
        let backup = self.candidates.beside(entry, criteria)?.backup;
        Some(Part { member: self.member, repository: self.repository, backup })
    }
}

impl<'a> Member<'a> {
    /// A member whose volume exists.
    pub fn of(volume: &'a Volume) -> Self {
        Self { name: &volume.name, volume: Some(volume) }
    }

    /// Whether a restore would replace no data that the cluster can reach.
    pub fn is_lost(&self, state: &State) -> bool {
        self.volume.is_none_or(|volume| {
            volume.status.awaits_data || state.ready_node(volume.node_id).is_none()
        })
    }

    /// Whether no task has used or claimed this volume yet, so that no task shows which volumes
    /// belong with it.
    fn is_unused(&self, state: &State) -> bool {
        self.volume.is_none_or(|volume| {
            volume.used_by.is_empty() && state.volume_claimants(volume).is_empty()
        })
    }
}

impl<'a> Planner<'a> {
    /// Returns the volumes that [`Goal::All`] restores: those that have backups in the repository.
    pub fn all(&self) -> Result<Vec<Member<'a>>, Obstacle> {
        let repository = &self.request.repository;
        let key = ListKey { repository: repository.clone(), volume: None };
        let list = self.request.lists.iter().find(|list| list.key == key);
        let listed = list.ok_or_else(|| Obstacle::Needs(vec![key]))?.backups.iter();
        let criteria = self.criteria();
        let in_range = listed.filter(|backup| criteria.includes(backup.at));
        let names: BTreeSet<&str> = in_range.map(|backup| backup.volume.as_str()).collect();
        let mut members = Vec::new();
        for name in names {
            let named = self.volumes_named(name);
            members.extend(named.is_empty().then_some(Member { name, volume: None }));
            for member in named.into_iter().filter(|volume| volume.has_local_data()).map(Member::of)
            {
                let goes_elsewhere = own_repository(member)
                    .is_some_and(|own| !is_same_place(&own.location, &repository.location));
                if !goes_elsewhere || self.candidates(member, repository)?.has_own() {
                    members.push(member);
                }
            }
        }
        Ok(members)
    }

    /// Restores the volume together with the rest of its group, from the newest crash-consistent
    /// set of backups that includes all of them.
    pub fn group(&self, member: Member<'a>) -> Result<Plan<'a>, Obstacle> {
        let ranked = self.ranked(member)?;
        let Some(best) = ranked.first() else { return Err(no_backup()) };
        let others = self.others(member, best.backup);
        if others.is_empty() {
            return Ok(self.single(member, best, others));
        }
        let in_use = others.iter().find(|other| !self.may_replace(member, other));
        let why = if matches!(self.request.goal, Goal::Only(_)) {
            "their data would be from different points in time".to_owned()
        } else if let Some(other) = in_use {
            format!("volume `{}` has data, which this would not replace", other.name)
        } else {
            let fellows = self.fellows(member, &others)?;
            let whole = self.whole(member, &ranked, &fellows);
            return whole.or_else(|lack| {
                let why = lack.map(|lack| lack.to_string()).unwrap_or_default();
                self.partial(member, best, &fellows, &why)
            });
        };
        self.forced(member, best, others, &why)
    }

    /// Restores a backup of `source` into `target` alone.
    pub fn copy(&self, source: Member<'a>, target: Member<'a>) -> Result<Plan<'a>, Obstacle> {
        let ranked = self.ranked(source)?;
        let Some(best) = ranked.first() else { return Err(no_backup()) };
        if !self.request.force && !target.is_unused(self.state) {
            return Err(Obstacle::Refused(format!(
                "a service uses it, and its data would be replaced by that of `{}`: choose \
                 another name for `--as`, or add `--force`",
                source.name
            )));
        }
        let others = target.volume.map(|volume| group::others(self.state, volume));
        let others: Vec<_> = others.into_iter().flatten().map(Member::of).collect();
        if others.is_empty() {
            return Ok(self.single(target, best, others));
        }
        self.forced(target, best, others, "their data would be from different points in time")
    }

    fn criteria(&self) -> Criteria<'a> {
        let RestoreVolumes { pick, until, listed_at, .. } = self.request;
        Criteria { pick, until: *until, listed_at: *listed_at, now: self.now }
    }

    fn volumes_named(&self, name: &str) -> Vec<&'a Volume> {
        self.state.volumes().map(|volume| &**volume).filter(|volume| volume.name == name).collect()
    }

    fn candidates(
        &self,
        member: Member<'a>,
        repository: &Repository,
    ) -> Result<Candidates<'a>, Obstacle> {
        let origin = member.volume.and_then(|volume| volume.status.history.origin.as_ref());
        let names: BTreeSet<&str> =
            origin.map(|origin| origin.volume.as_str()).into_iter().chain([member.name]).collect();
        let mut listed = Vec::new();
        let mut needed = Vec::new();
        for name in names {
            let covers = |key: &ListKey| {
                key.repository == *repository && key.volume.as_ref().is_none_or(|only| only == name)
            };
            match self.request.lists.iter().find(|list| covers(&list.key)) {
                Some(list) => {
                    listed.extend(list.backups.iter().filter(|backup| backup.volume == name))
                }
                None => needed.push(ListKey {
                    repository: repository.clone(),
                    volume: Some(name.to_owned()),
                }),
            }
        }
        if !needed.is_empty() {
            return Err(Obstacle::Needs(needed));
        }
        Ok(Candidates::new(member.volume, &listed))
    }

    fn ranked(&self, member: Member<'a>) -> Result<Vec<Evaluated<'a>>, Obstacle> {
        let repository = &self.request.repository;
        let candidates = self.candidates(member, repository)?;
        candidates.ranked(&self.criteria()).map_err(|objection| match objection {
            Objection::InDoubt(reason) => Obstacle::InDoubt(reason),
            Objection::NoBackup(reason) => Obstacle::Refused(format!(
                "{reason}; see `shoal volume backups --from {} {}`",
                repository.location, member.name
            )),
        })
    }

    /// Returns the other volumes in the group. Until a task has used the volume, they are
    /// determined from its backup and the services' specs.
    fn others(&self, member: Member<'a>, backup: &'a ListedBackup) -> Vec<Member<'a>> {
        let known = member.volume.map(|volume| group::others(self.state, volume));
        let mut others: Vec<_> = known.into_iter().flatten().map(Member::of).collect();
        let stands_apart =
            |member: Member<'_>| member.volume.is_some_and(|volume| volume.policy.apart);
        if !member.is_unused(self.state) || stands_apart(member) || backup.volume != member.name {
            return others;
        }
        let mut names = written_beside(self.state, member.name);
        names.extend(backup.with.iter().map(String::as_str));
        for name in names.into_iter().filter(|name| *name != member.name).take(OTHERS_MAX) {
            let holder = member.volume.map(|volume| volume.node_id);
            let named = self.volumes_named(name).into_iter();
            let volume = named.max_by_key(|volume| Some(volume.node_id) == holder);
            let other = Member { name, volume };
            let is_member = !stands_apart(other) && volume.is_none_or(Volume::has_local_data);
            if is_member && others.iter().all(|known| known.name != name) {
                others.push(other);
            }
        }
        others
    }

    /// Whether a restore of `member` may also restore `other`. A lost volume always qualifies. Data
    /// that tasks use is not replaced merely because a backup lists it in the group, and
    /// [`Goal::All`] replaces no reachable data at all.
    fn may_replace(&self, member: Member<'a>, other: &Member<'a>) -> bool {
        if other.is_lost(self.state) {
            return true;
        }
        self.request.goal != Goal::All
            && member.volume.is_some()
            && (!member.is_unused(self.state) || other.is_unused(self.state))
    }

    fn fellows(
        &self,
        member: Member<'a>,
        others: &[Member<'a>],
    ) -> Result<Vec<Fellow<'a>>, Obstacle> {
        let asked = &self.request.repository;
        // If the request specifies a repository other than the volume's own, it replaces that one
        // for the whole group. It also replaces any other volume's repository, if that volume has
        // backups in the specified one too.
        let is_replaced = |own: &Repository| {
            let places = [Some(asked), own_repository(member)];
            places.into_iter().flatten().any(|place| is_same_place(&place.location, &own.location))
        };
        let is_stand_in =
            own_repository(member).is_none_or(|own| !is_same_place(&own.location, &asked.location));
        let mut fellows = Vec::new();
        let mut needed = Vec::new();
        for other in others {
            let mut repository =
                own_repository(*other).filter(|own| !is_replaced(own)).unwrap_or(asked);
            if is_stand_in && repository != asked {
                match self.candidates(*other, asked) {
                    Ok(candidates) if candidates.has_own() => repository = asked,
                    Ok(_) => {}
                    Err(Obstacle::Needs(lists)) => {
                        needed.extend(lists);
                        continue;
                    }
                    Err(obstacle) => return Err(obstacle),
                }
            }
            match self.candidates(*other, repository) {
                Ok(candidates) => fellows.push(Fellow { member: *other, repository, candidates }),
                Err(Obstacle::Needs(lists)) => needed.extend(lists),
                Err(obstacle) => return Err(obstacle),
            }
        }
        if !needed.is_empty() {
            return Err(Obstacle::Needs(needed));
        }
        for fellow in fellows.iter().filter(|fellow| fellow.member.volume.is_some()) {
            if let Some(doubt) = fellow.candidates.doubt(&self.criteria()) {
                let name = fellow.member.name;
                return Err(Obstacle::InDoubt(format!(
                    "it is restored together with volume `{name}`, and {doubt}"
                )));
            }
        }
        Ok(fellows)
    }

    /// Returns the plan for the first of the `ranked` backups for which all other volumes in the
    /// group have a matching backup, or else what the best one lacks.
    fn whole(
        &self,
        member: Member<'a>,
        ranked: &[Evaluated<'a>],
        fellows: &[Fellow<'a>],
    ) -> Result<Plan<'a>, Option<IncompleteInstant>> {
        let criteria = self.criteria();
        let mut lack = None;
        for entry in ranked {
            let beside = fellows.iter().map(|fellow| {
                fellow.beside(entry, &criteria).ok_or_else(|| IncompleteInstant {
                    name: fellow.member.name.to_owned(),
                    id: short(&entry.backup.snapshot),
                    at: entry.at,
                })
            });
            match beside.collect::<Result<Vec<_>, _>>() {
                Ok(parts) => {
                    let mut plan = self.single(member, entry, Vec::new());
                    let names = quoted(fellows.iter().map(|fellow| fellow.member.name));
                    plan.notes.push(format!(
                        "Volume `{}` is restored together with {names}, from the same instant, \
                         because a task writes them together.",
                        member.name
                    ));
                    plan.notes
                        .extend(lack.map(|lack| format!("A newer backup is skipped: {lack}.")));
                    plan.parts.extend(parts);
                    return Ok(plan);
                }
                Err(err) => drop(lack.get_or_insert(err)),
            }
        }
        Err(lack)
    }

    /// Restores `entry` together with those volumes in the group that have a matching backup. A
    /// database must get its log back, even if a third volume has no backups.
    fn partial(
        &self,
        member: Member<'a>,
        entry: &Evaluated<'a>,
        fellows: &[Fellow<'a>],
        why: &str,
    ) -> Result<Plan<'a>, Obstacle> {
        let mut parts = Vec::new();
        let mut left_out = Vec::new();
        for fellow in fellows {
            match fellow.beside(entry, &self.criteria()) {
                Some(part) => parts.push(part),
                None => left_out.push(fellow.member),
            }
        }
        let why =
            format!("{why} (set `--apart` on a volume that contains no part of the database)");
        let mut plan = self.forced(member, entry, left_out, &why)?;
        plan.parts.extend(parts);
        Ok(plan)
    }

    fn forced(
        &self,
        member: Member<'a>,
        entry: &Evaluated<'a>,
        others: Vec<Member<'a>>,
        why: &str,
    ) -> Result<Plan<'a>, Obstacle> {
        let names = quoted(others.iter().map(|other| other.name));
        if !self.request.force {
            return Err(Obstacle::Refused(needs_force(&names, why)));
        }
        let mut plan = self.single(member, entry, others);
        let name = member.name;
        plan.notes.push(format!(
            "Volume `{name}` will not be from the same instant as {names}: check the data."
        ));
        Ok(plan)
    }

    fn single(
        &self,
        member: Member<'a>,
        entry: &Evaluated<'a>,
        left_out: Vec<Member<'a>>,
    ) -> Plan<'a> {
        let doubt = match entry.standing {
            SnapshotStatus::Known => None,
            SnapshotStatus::Older => Some("is older than the cluster's backup catalog"),
            SnapshotStatus::Unrecorded | SnapshotStatus::Foreign => {
                Some("is not in the cluster's backup catalog")
            }
        };
        let id = short(&entry.backup.snapshot);
        let note = doubt.map(|doubt| {
            format!("Snapshot {id} {doubt}: the cluster can't confirm where it came from.")
        });
        let part = Part { member, repository: &self.request.repository, backup: entry.backup };
        let notes = note.into_iter().chain(self.shrinkage_note(entry.backup));
        let notes = notes.chain(self.replaced_data_note(member, entry));
        let notes = notes.chain(self.namesake_notes(member, entry)).collect();
        Plan { parts: vec![part], left_out, notes }
    }

    /// Points out backups of other volumes with this name, which may have the data that the user
    /// wants. A service whose volume is gone creates an empty one and backs it up immediately, and
    /// a recovered cluster state may know only the earlier volume.
    fn namesake_notes(&self, member: Member<'a>, entry: &Evaluated<'a>) -> Vec<String> {
        let is_chosen = matches!(self.request.pick, Pick::Snapshot(_));
        let candidates = self.candidates(member, &self.request.repository).ok();
        let Some((volume, candidates)) = member.volume.zip(candidates) else { return Vec::new() };
        if is_chosen || entry.standing == SnapshotStatus::Foreign {
            return Vec::new();
        }
        let earlier = candidates.predecessor(volume.meta.created_at);
        let earlier = earlier.filter(|_| volume.status.history.origin.is_none());
        let newer = candidates.newest_foreign(&self.criteria()).filter(|other| other.at > entry.at);
        let note = |what: &str, other: Evaluated<'_>| {
            let name = member.name;
            let id = short(&other.backup.snapshot);
            let at = time(other.at);
            format!(
                "WARNING: the repository also has {what} volume named `{name}`. The latest is \
                 from {at}; if you want that data, run `shoal volume restore {name} --snapshot \
                 {id}`."
            )
        };
        let earlier = earlier.map(|other| note("backups of an earlier", *other));
        earlier
            .into_iter()
            .chain(newer.map(|other| note("newer backups of another", other)))
            .collect()
    }

    /// Warns if the newest backup contains exactly the data that the last restore replaced.
    fn replaced_data_note(&self, member: Member<'a>, entry: &Evaluated<'a>) -> Option<String> {
        let last =
            member.volume?.status.last_operation.as_ref().filter(|last| last.error.is_none())?;
        let DataSource::Backup { choice, .. } = &last.source else { return None };
        let restored =
            choice.snapshot.as_deref().filter(|id| !entry.backup.snapshot.starts_with(id))?;
        let is_chosen =
            matches!(self.request.pick, Pick::Snapshot(_)) || self.request.until.is_some();
        (!is_chosen && entry.at < last.at).then(|| {
            format!(
                "WARNING: snapshot {} contains the data that was replaced by the restore at {}. \
                 To get the data that was restored then, run `shoal volume restore {} --snapshot \
                 {}`.",
                short(&entry.backup.snapshot),
                time(last.at),
                member.name,
                short(restored)
            )
        })
    }

    /// Warns about a backup that the cluster found to be empty, or to have shrunk drastically.
    fn shrinkage_note(&self, backup: &ListedBackup) -> Option<String> {
        let backups = &self.state.volume(backup.volume_id?)?.status.backups;
        let last = &backups.last_success.as_ref()?.made.snapshot;
        let shrinkage = backups.shrinkage.as_ref().filter(|_| backup.snapshot.starts_with(last))?;
        let good = shrinkage.good_snapshot.as_deref().map(short);
        let advice = good.map(|id| format!(" The last good one is {id}.")).unwrap_or_default();
        Some(format!(
            "WARNING: snapshot {} is empty, or smaller than it should be.{advice}",
            short(last)
        ))
    }
}

/// A request would replace the data of one volume, but not of the volumes in `names`, which a task
/// writes together with it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SplitsGroup {
    #[error("{}", needs_force(.names, "this request restores only this volume"))]
    Restore { names: String },
    #[error(
        "a task also writes to {names}, but this request empties only this volume. That may \
         corrupt a database: add `--force` to continue, and reset each of these volumes to start \
         from scratch"
    )]
    Reset { names: String },
}

/// Refuses to fill a volume from a `source` that does not also cover the other volumes in its
/// group.
pub(crate) fn check_alone(
    state: &State,
    volume: &Volume,
    source: &DataSource,
) -> Result<(), SplitsGroup> {
    let others = group::others(state, volume);
    if others.is_empty() {
        return Ok(());
    }
    let names = quoted(others.iter().map(|other| other.name.as_str()));
    match source {
        DataSource::Backup { .. } => Err(SplitsGroup::Restore { names }),
        DataSource::Empty => Err(SplitsGroup::Reset { names }),
        DataSource::Holder | DataSource::Copy | DataSource::Local(_) => Ok(()),
    }
}

fn needs_force(names: &str, why: &str) -> String {
    format!(
        "a task also writes to {names}, but {why}. That may corrupt a database: add `--force` to \
         restore it anyway, or `--as NAME` to look at the backup"
    )
}

fn no_backup() -> Obstacle {
    Obstacle::Refused("the repository has no backup of it".to_owned())
}

fn own_repository(member: Member<'_>) -> Option<&Repository> {
    member.volume?.policy.backup.as_ref().map(|policy| &policy.repository)
}

/// Returns the names of the volumes that services are configured to write together with the volume
/// called `name`.
fn written_beside<'a>(state: &'a State, name: &str) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for spec in
        state.services().filter(|service| !service.pending_delete).map(|service| &service.spec)
    {
        let is_member = |name: &str| {
            let is_local = |mount: &shoal_model::spec::Mount| {
                mount.plugin().is_none() && !mount.is_shared(&[])
            };
            spec.task.writes(name)
                && spec.task.mount_of(name).is_some_and(is_local)
                && spec.volumes.get(name).is_none_or(|policy| !policy.apart)
                && !name.contains("{{")
        };
        if is_member(name) {
            names.extend(spec.task.named_volumes().filter(|other| is_member(other)));
        }
    }
    names
}

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.map(|name| format!("`{name}`"))).join(", ")
}
