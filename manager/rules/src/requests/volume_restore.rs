//! Starting restores and restore tests.

use super::volume::local_volume;
use super::volume_data::{check_markers, creation, replacement};
use crate::data::volumes::changes::update;
use crate::data::volumes::restore::{Member, Obstacle, Part, Plan, Planner};
use crate::data::volumes::{restore_target, restore_test};
use crate::{Failure, IdSource, validate};
use shoal_model::control::request::{
    RehearseVolume, ReplaceVolumeData, RestoreNewVolume, RestoreVolumes,
};
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::DataSource;
use shoal_model::volume::restore::{
    Decision, Goal, LISTED_BACKUPS_MAX, ListKey, NamedVolume, Pick,
};
use shoal_model::volume::restore_test::RestoreTest;
use shoal_model::volume::status::BackupChoice;
use shoal_model::{NodeId, OperationId, Timestamp, Volume, VolumeId};
use shoal_store::State;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// The leader's in-memory information that a restore needs in addition to the store.
#[derive(Clone, Copy)]
pub struct Leader<'a> {
    pub now: Timestamp,
    pub ids: &'a dyn IdSource,
    /// Whether the primary node reports that it does not have the volume's data.
    pub is_missing: &'a dyn Fn(&Volume) -> bool,
}

/// The result of a restore request for one volume and its group.
#[derive(Default)]
pub struct Outcome {
    pub decisions: Vec<Decision>,
    pub notes: Vec<String>,
}

/// Checks the repository, the snapshot and the size of the request.
pub fn check(state: &State, request: &RestoreVolumes) -> Result<(), Failure> {
    state.volume_credentials(&request.repository).map_err(Failure::invalid)?;
    if let Pick::Snapshot(start) = &request.pick {
        validate::snapshot(start)?;
    }
    if request.lists.iter().map(|list| list.backups.len()).sum::<usize>() > LISTED_BACKUPS_MAX {
        let message =
            format!("the repositories have more than {LISTED_BACKUPS_MAX} backups: keep fewer");
        return Err(Failure::new(ErrorCode::ResourceExhausted, message));
    }
    Ok(())
}

/// Returns the volumes that the request covers, or else the listings that are still needed to plan
/// their restores. No restore starts until all listings are available.
pub fn wanted(planner: Planner<'_>) -> Result<Result<Vec<NamedVolume>, Vec<ListKey>>, Failure> {
    let Planner { state, request, .. } = planner;
    let members = match &request.goal {
        Goal::Group(named) | Goal::Only(named) | Goal::Choice(named) => vec![member(state, named)?],
        Goal::Into { target, .. } => vec![member(state, target)?],
        Goal::All => match planner.all() {
            Ok(members) => members,
            Err(Obstacle::Needs(lists)) => return Ok(Err(lists)),
            Err(Obstacle::InDoubt(why) | Obstacle::Refused(why)) => {
                return Err(Failure::precondition(why));
            }
        },
    };
    if members.is_empty() {
        let location = &request.repository.location;
        return Err(Failure::precondition(format!("`{location}` has no matching volume backups")));
    }
    let mut needed = Vec::new();
    for member in members.iter().filter(|member| request.goal != Goal::All || member.is_lost(state))
    {
        if let Err(Obstacle::Needs(lists)) = plan(planner, *member)? {
            let new: Vec<_> = lists.into_iter().filter(|list| !needed.contains(list)).collect();
            needed.extend(new);
        }
    }
    let named = |member: &Member<'_>| NamedVolume {
        name: member.name.to_owned(),
        id: member.volume.map(|volume| volume.id),
    };
    Ok(if needed.is_empty() { Ok(members.iter().map(named).collect()) } else { Err(needed) })
}

fn member<'a>(state: &'a State, named: &'a NamedVolume) -> Result<Member<'a>, Failure> {
    let Some(id) = named.id else {
        validate::volume_name("Volume", &named.name)?;
        return Ok(Member { name: &named.name, volume: None });
    };
    local_volume(state, id).map(Member::of)
}

fn plan<'a>(
    planner: Planner<'a>,
    target: Member<'a>,
) -> Result<Result<Plan<'a>, Obstacle>, Failure> {
    Ok(match &planner.request.goal {
        Goal::Into { source, target: named } if source != named => {
            planner.copy(member(planner.state, source)?, target)
        }
        Goal::Choice(_) => planner.copy(target, Member { volume: None, ..target }),
        Goal::Group(_) | Goal::Only(_) | Goal::Into { .. } | Goal::All => planner.group(target),
    })
}

/// Plans the restore of one volume and its group. A rejection doesn't affect the request's other
/// volumes.
pub fn decide(
    leader: Leader<'_>,
    state: &State,
    request: &RestoreVolumes,
    named: &NamedVolume,
) -> (Vec<StoreAction>, Outcome) {
    let planner = Planner { state, request, now: leader.now };
    attempt(leader, planner, named).unwrap_or_else(|failure| {
        let refused = Decision::Refused { volume: named.name.clone(), error: failure.error };
        (Vec::new(), Outcome { decisions: vec![refused], notes: Vec::new() })
    })
}

fn attempt(
    leader: Leader<'_>,
    planner: Planner<'_>,
    named: &NamedVolume,
) -> Result<(Vec<StoreAction>, Outcome), Failure> {
    let Planner { state, request, .. } = planner;
    let target = member(state, named)?;
    if let Some(outcome) = settled(state, request, target) {
        return Ok((Vec::new(), outcome));
    }
    let name = target.name;
    let verb =
        if matches!(request.goal, Goal::Choice(_)) { "choose a backup of" } else { "restore" };
    let explain = |why: String| format!("can't {verb} volume `{name}`: {why}");
    let plan = match plan(planner, target)? {
        Ok(plan) => plan,
        Err(Obstacle::InDoubt(why)) => {
            let doubt = Decision::InDoubt { volume: name.to_owned(), reason: explain(why) };
            return Ok((Vec::new(), Outcome { decisions: vec![doubt], notes: Vec::new() }));
        }
        Err(Obstacle::Refused(why)) => return Err(Failure::precondition(explain(why))),
        Err(Obstacle::Needs(_)) => return Err(Failure::out_of_date("volume", name)),
    };
    if matches!(request.goal, Goal::Choice(_)) {
        let decisions =
            plan.parts.iter().map(|part| Decision::Chosen(part.backup.clone())).collect();
        return Ok((Vec::new(), Outcome { decisions, notes: plan.notes }));
    }
    let node_id = request.node_id.map_or_else(|| restore_target::choose(state, &plan), Ok);
    let node_id = node_id.map_err(|why| Failure::precondition(explain(why.to_string())))?;
    if request.node_id.is_some() && !request.force {
        let restored: Vec<_> = plan.parts.iter().filter_map(|part| part.member.volume).collect();
        restore_target::check_company(state, &restored, node_id)
            .map_err(|why| Failure::precondition(explain(why.to_string())))?;
    }
    let mut actions = Vec::new();
    let mut decisions = Vec::new();
    for part in &plan.parts {
        actions.extend(begin(leader, planner, &plan, part, node_id)?);
        let (id, volume_id) = ids(request, &plan, part);
        let volume = part.member.name.to_owned();
        decisions.push(Decision::Begun {
            volume,
            volume_id,
            id,
            backup: Some(part.backup.clone()),
        });
    }
    Ok((actions, Outcome { decisions, notes: plan.notes }))
}

/// The outcome for a volume that needs no plan: an earlier attempt has begun its restore, or
/// [`Goal::All`] leaves it alone.
fn settled(state: &State, request: &RestoreVolumes, target: Member<'_>) -> Option<Outcome> {
    let begun = |volume: &Volume, id| Decision::Begun {
        volume: volume.name.clone(),
        volume_id: volume.id,
        id,
        backup: None,
    };
    if request.goal != Goal::All {
        let earlier = state.volumes().filter_map(|volume| {
            let running = volume.status.operation.as_ref().map(|operation| operation.id);
            let ended = volume.status.last_operation.as_ref().map(|outcome| outcome.id);
            let is_ours =
                |id: &OperationId| [request.id, derived_id(request, &volume.name)].contains(id);
            running.into_iter().chain(ended).find(is_ours).map(|id| begun(volume, id))
        });
        let decisions: Vec<_> = earlier.collect();
        return (!decisions.is_empty()).then(|| Outcome { decisions, notes: Vec::new() });
    }
    let volume = target.volume?;
    let running = volume.status.operation.as_ref();
    if let Some(operation) =
        running.filter(|operation| matches!(operation.source, DataSource::Backup { .. }))
    {
        return Some(Outcome { decisions: vec![begun(volume, operation.id)], notes: Vec::new() });
    }
    let note = format!(
        "Volume `{}` is left as it is on {}: to replace its data, restore it by name.",
        volume.name,
        state.node_name(volume.node_id)
    );
    (!target.is_lost(state)).then(|| Outcome { decisions: Vec::new(), notes: vec![note] })
}

/// Returns the operation id and the volume id. Both are derived from the request, so that it can be
/// retried.
fn ids(request: &RestoreVolumes, plan: &Plan<'_>, part: &Part<'_>) -> (OperationId, VolumeId) {
    let name = part.member.name;
    let is_asked_for = request.goal != Goal::All
        && plan.parts.first().is_some_and(|first| first.member.name == name);
    let id = if is_asked_for { request.id } else { derived_id(request, name) };
    (id, part.member.volume.map_or(VolumeId::from_bits(id.bits()), |volume| volume.id))
}

fn derived_id(request: &RestoreVolumes, name: &str) -> OperationId {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    OperationId::from_bits(request.id.bits() ^ u128::from(hasher.finish()))
}

/// The actions that begin the restore of one part.
fn begin(
    leader: Leader<'_>,
    planner: Planner<'_>,
    plan: &Plan<'_>,
    part: &Part<'_>,
    node_id: NodeId,
) -> Result<Vec<StoreAction>, Failure> {
    let Planner { state, request, now } = planner;
    let (id, volume_id) = ids(request, plan, part);
    let repository = part.repository.clone();
    let choice = BackupChoice {
        volume: part.backup.volume.clone(),
        volume_id: part.backup.volume_id,
        snapshot: Some(part.backup.snapshot.clone()),
        at: Some(part.backup.at),
    };
    if let Some(volume) = part.member.volume {
        let restore = ReplaceVolumeData {
            volume_id,
            id,
            source: DataSource::Backup { repository, choice },
            target: Some(node_id),
            holder_is_off: request.holder_is_off,
            force: request.force,
        };
        let refusal =
            |why| Failure::precondition(format!("can't restore volume `{}`: {why}", volume.name));
        check_markers(state, volume, &restore).map_err(refusal)?;
        // The restore is forced, because the plan covers the volume's whole group, or the user has
        // agreed that it does not.
        let restore = ReplaceVolumeData { force: true, ..restore };
        let is_missing = (leader.is_missing)(volume);
        return replacement(state, &restore, is_missing, now, leader.ids);
    }
    let name = part.member.name.to_owned();
    let restore =
        RestoreNewVolume { volume_id, id, name, node_id: Some(node_id), repository, choice };
    let mut actions = creation(state, &restore, now)?;
    if let Some(StoreAction::Create(Object::Volume(volume))) = actions.last_mut() {
        let all = plan.parts.iter().map(|other| ids(request, plan, other).1);
        volume.status.together = all.filter(|other| *other != volume_id).collect();
        volume.status.together.sort();
    }
    Ok(actions)
}

/// Returns notes about tasks that have no eligible node because of the restores that were started.
pub fn stranded(state: &State, decisions: &[Decision]) -> Vec<String> {
    let begun = decisions.iter().filter_map(|decision| match decision {
        Decision::Begun { volume_id, .. } => state.volume(*volume_id),
        Decision::Chosen(_) | Decision::InDoubt { .. } | Decision::Refused { .. } => None,
    });
    begun.flat_map(|volume| restore_target::stranded(state, volume)).collect()
}

/// Asks for a restore test.
/// A running restore test is replaced: it may be stuck, or be of an older backup.
pub fn test_restore(
    state: &State,
    request: &RehearseVolume,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let mut volume = local_volume(state, request.volume_id)?.clone();
    let restore_tests = &volume.status.restore_tests;
    let known = [
        restore_tests.running.as_ref().map(|running| running.id),
        restore_tests.last_success.as_ref().map(|proof| proof.id),
        restore_tests.last_failure.as_ref().map(|failure| failure.id),
    ];
    if known.contains(&Some(request.id)) {
        return Ok(Vec::new());
    }
    if let Err(why) = restore_test::Setup::of(state, &volume) {
        return Err(Failure::precondition(format!(
            "can't run a restore test of volume `{}`: {why}",
            volume.name
        )));
    }
    volume.status.restore_tests.running = Some(RestoreTest::new(request.id, now));
    Ok(vec![update(volume)])
}
