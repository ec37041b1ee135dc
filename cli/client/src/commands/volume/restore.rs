//! `volume backups` and `volume restore`. A restore names one snapshot of the list, so that the user is told which.

use super::follow::{self, find, how_to_cancel, interruptible, new_id};
use super::replace;
use crate::args::volume::{BackupsArgs, PlaceFlags, RepositoryFlags, RestoreArgs};
use crate::client::Client;
use crate::commands::converge::patiently;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use crate::render::{human, volumes};
use crate::spec::parse;
use serde_json::json;
use shoal_model::Timestamp;
use shoal_wire::docker::node::{Availability, Node, NodeState};
use shoal_wire::v1::volume::{
    BACKUPS, BackupSource, BackupsQuery, HolderState, LIST, ListedBackup, NewVolume, OperationKind,
    RESTORE_NEW, Volume,
};
use std::collections::BTreeSet;
use std::time::SystemTime;

const COLUMNS: &[Column] = &[
    ("SNAPSHOT", "Snapshot"),
    ("VOLUME", "Volume"),
    ("TIME", "Time"),
    ("AGE", "Age"),
    ("HOST", "Host"),
];

pub(super) async fn list_backups(client: &Client, args: &BackupsArgs) -> Result<()> {
    let (name, known) = match &args.volume {
        Some(name) => (Some(name.as_str()), find_if_known(client, name).await?),
        None => (None, None),
    };
    let query = query(&args.repository, name, known.as_ref(), args.node.clone())?;
    let mut listed = client.v1(&BACKUPS, &[]).query(&query).send().await?;
    if let Some(known) = &known {
        leave_out_namesakes(client, known, &mut listed).await?;
    }
    let now: Timestamp = SystemTime::now().into();
    let rows = list::rows(listed.iter().map(|it| {
        json!({
            "Snapshot": volumes::snapshot_id(&it.snapshot),
            "Volume": it.volume,
            "Time": volumes::local(&it.at),
            "Age": human::parse(&it.at).map(|at| volumes::age(now.since(at).as_secs())),
            "Host": it.host,
        })
    }));
    let style =
        ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some("Snapshot") };
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}

pub(super) async fn restore(client: &Client, args: &RestoreArgs) -> Result<()> {
    let until = args.at.as_deref().map(time).transpose()?;
    let Some(name) = &args.volume else {
        let hint = "Repeat the command to go on waiting.";
        return interruptible(restore_all(client, args, until), hint).await;
    };
    let source = find_if_known(client, name).await?;
    let query = query(&args.repository, Some(name), source.as_ref(), args.place.node.clone())?;
    let mut listed = client.v1(&BACKUPS, &[]).query(&query).send().await?;
    if let (Some(source), None) = (&source, &args.snapshot) {
        leave_out_namesakes(client, source, &mut listed).await?;
    }
    let backup = choose(&listed, args.snapshot.as_deref(), until).map_err(|why| {
        let from = &query.from;
        CliError::Refused(format!(
            "can't restore `{name}`: {why}; see `shoal volume backups --from {from} {name}`"
        ))
    })?;
    let (name, known) = match &args.new_name {
        Some(other) => (other, find_if_known(client, other).await?),
        None => (name, source),
    };
    let (volume, id) = start(client, name, known, backup, &query, &args.place).await?;
    if args.detach {
        return Ok(());
    }
    let following = follow::operation(client, &volume, &id);
    interruptible(following, &how_to_cancel(name)).await
}

/// Restores what is lost, and replaces no data that is in use. So it can be repeated until all is back.
async fn restore_all(client: &Client, args: &RestoreArgs, until: Option<Timestamp>) -> Result<()> {
    let query = query(&args.repository, None, None, args.place.node.clone())?;
    let mut listed = client.v1(&BACKUPS, &[]).query(&query).send().await?;
    listed.retain(|it| is_until(it, until));
    if listed.is_empty() {
        return Err(CliError::Refused(format!("`{}` has no such backups of volumes", query.from)));
    }
    let known = patiently(|| client.v1(&LIST, &[]).send()).await?;
    let nodes: Vec<Node> = client.get(&["nodes"]).json().await?;
    let (mut started, mut errors) = (Vec::new(), Vec::new());
    for (backup, volume) in newest_of_each(&listed, &known) {
        let name = &backup.volume;
        if volume.is_none()
            && listed.iter().any(|it| it.volume == *name && it.volume_id != backup.volume_id)
        {
            eprintln!(
                "WARNING: several volumes were called `{name}`, and only the newest backup is \
                 restored: for another, use `shoal volume restore {name} --snapshot ID --as NAME`"
            );
        }
        let begun = volume.and_then(|it| it.operation.as_ref());
        match (volume, begun.filter(|it| it.kind == OperationKind::Restore)) {
            (Some(volume), Some(begun)) => started.push((volume.clone(), begun.id.clone())),
            (Some(it), None) if !it.awaits_data && it.node_state == Some(HolderState::Ready) => {
                eprintln!(
                    "{name}: left as it is on {}; to replace its data, restore it by name",
                    it.node
                );
            }
            _ => {
                let node = args.place.node.clone().or_else(|| successor(&nodes, &backup.host));
                let place = PlaceFlags { node, ..args.place };
                match start(client, name, volume.cloned(), backup, &query, &place).await {
                    Ok(begun) => started.push(begun),
                    Err(error) => errors.extend(error.text()),
                }
            }
        }
    }
    for (volume, id) in started.iter().filter(|_| !args.detach) {
        errors.extend(follow::operation(client, volume, id).await.err().and_then(|it| it.text()));
    }
    if errors.is_empty() { Ok(()) } else { Err(CliError::Several(errors.join("\n"))) }
}

/// The newest backup of each volume, with the cluster's volume that it belongs to.
///
/// A backup of a volume that the cluster does not know counts for its name, unless that name has a better one.
fn newest_of_each<'a>(
    listed: &'a [ListedBackup],
    known: &'a [Volume],
) -> Vec<(&'a ListedBackup, Option<&'a Volume>)> {
    let own = |volume: &'a Volume| {
        let is_own = |it: &&ListedBackup| it.volume_id.as_ref() == Some(&volume.id);
        Some((listed.iter().rfind(is_own)?, Some(volume)))
    };
    let mut chosen: Vec<_> = known.iter().filter_map(own).collect();
    let mut names: BTreeSet<_> = chosen.iter().map(|(backup, _)| backup.volume.clone()).collect();
    for backup in listed.iter().rev().filter(|it| names.insert(it.volume.clone())) {
        chosen.push((backup, known.iter().find(|it| it.name == backup.volume)));
    }
    chosen
}

/// The machine that has taken over a lost one's name, which constraints may ask for.
fn successor(nodes: &[Node], host: &str) -> Option<String> {
    let fits = |it: &&Node| {
        it.description.hostname == host
            && it.status.state == NodeState::Ready
            && it.spec.availability != Some(Availability::Drain)
    };
    nodes.iter().find(fits).map(|it| it.id.clone())
}

/// Starts a restore into the `known` volume, or into a new one. Returns the volume, and the operation's id.
async fn start(
    client: &Client,
    name: &str,
    known: Option<Volume>,
    backup: &ListedBackup,
    query: &BackupsQuery,
    place: &PlaceFlags,
) -> Result<(Volume, String)> {
    let source = BackupSource {
        from: query.from.clone(),
        secret: query.secret.clone(),
        volume: backup.volume.clone(),
        snapshot: backup.snapshot.clone(),
    };
    let started = if let Some(volume) = known {
        let id =
            replace::start(client, &volume, OperationKind::Restore, place, Some(source)).await?;
        (volume, id)
    } else {
        let (id, name, node) = (new_id()?, name.to_owned(), place.node.clone());
        let request = NewVolume { id, name, node, backup: source };
        patiently(|| client.v1(&RESTORE_NEW, &[]).body(&request).send()).await?;
        (Volume { id: request.id.clone(), ..Volume::default() }, request.id)
    };
    let (id, time) = (volumes::snapshot_id(&backup.snapshot), volumes::local(&backup.at));
    eprintln!("{name}: restoring snapshot {id} of {time}, made on {}", backup.host);
    Ok(started)
}

async fn find_if_known(client: &Client, name: &str) -> Result<Option<Volume>> {
    match find(client, name).await {
        Err(CliError::Daemon { status: 404, .. }) if !name.contains('@') => Ok(None),
        found => found.map(Some),
    }
}

/// Leaves out the backups of other nodes' volumes with the same name, such as those of other replicas.
async fn leave_out_namesakes(
    client: &Client,
    volume: &Volume,
    listed: &mut Vec<ListedBackup>,
) -> Result<()> {
    let all = patiently(|| client.v1(&LIST, &[]).send()).await?;
    let others = Vec::from_iter(all.into_iter().map(|it| it.id).filter(|id| *id != volume.id));
    listed.retain(|it| it.volume_id.as_ref().is_none_or(|id| !others.contains(id)));
    Ok(())
}

fn query(
    flags: &RepositoryFlags,
    name: Option<&str>,
    known: Option<&Volume>,
    node: Option<String>,
) -> Result<BackupsQuery> {
    let policy = known.and_then(|it| it.policy.backup.as_ref());
    let from = flags.from.clone().or(policy.map(|it| it.to.clone())).ok_or_else(|| {
        let (name, rest) = (name.unwrap_or_default(), "name the repository with --from");
        CliError::Refused(match known {
            Some(_) => format!("volume `{name}` has no settings for backups: {rest}"),
            None => format!("the cluster has no volume `{name}`: {rest}"),
        })
    })?;
    let secret =
        flags.secret.clone().or(policy.filter(|it| it.to == from).and_then(|it| it.secret.clone()));
    let volume = known.map(|it| it.name.as_str()).or(name).map(str::to_owned);
    Ok(BackupsQuery { from, secret, volume, node })
}

fn time(text: &str) -> Result<Timestamp> {
    let expected = "expected a time such as 2026-03-01T14:00, or a span such as 2h";
    crate::local_time::parse(text, SystemTime::now().into())
        .ok_or_else(|| parse::invalid("--at", text, expected))
}

/// The list shows whole seconds. A time that is copied from it must choose that backup.
fn is_until(backup: &ListedBackup, until: Option<Timestamp>) -> bool {
    let is_before = |until: Timestamp| match human::parse(&backup.at) {
        Some(at) if until == Timestamp::from_seconds(until.seconds()) => {
            at.seconds() <= until.seconds()
        }
        Some(at) => at <= until,
        None => false,
    };
    until.is_none_or(is_before)
}

/// `listed` has the oldest first.
fn choose<'a>(
    listed: &'a [ListedBackup],
    snapshot: Option<&str>,
    until: Option<Timestamp>,
) -> std::result::Result<&'a ListedBackup, String> {
    let oldest = listed.first().ok_or("the repository has no backup of it")?;
    let Some(start) = snapshot else {
        let none = || format!("its oldest backup is of {}", volumes::local(&oldest.at));
        return listed.iter().rfind(|it| is_until(it, until)).ok_or_else(none);
    };
    let mut matches =
        listed.iter().filter(|it| !start.is_empty() && it.snapshot.starts_with(start));
    match (matches.next(), matches.next()) {
        (Some(backup), None) => Ok(backup),
        (None, _) => Err(format!("it has no snapshot `{start}`")),
        (Some(_), Some(_)) => Err(format!("several snapshots begin with `{start}`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed() -> Vec<ListedBackup> {
        let rows = [
            ("a1", "db", "1"),
            ("a2", "db", "2"),
            ("b1", "db", "1"),
            ("c1", "web", "3"),
            ("c2", "web", "4"),
        ];
        let backup = |(second, (snapshot, volume, id)): (i64, (&str, &str, &str))| ListedBackup {
            snapshot: snapshot.into(),
            at: Timestamp(second * 1_000_000_000 + 5).rfc3339(),
            volume: volume.into(),
            volume_id: Some(id.into()),
            host: String::new(),
        };
        (1..).zip(rows).map(backup).collect()
    }

    #[test]
    fn a_backup_is_chosen_by_its_time_or_by_a_unique_start_of_its_id() {
        let listed = listed();
        let chosen = |id, second: Option<i64>| {
            choose(&listed, id, second.map(Timestamp::from_seconds)).ok().map(|it| &*it.snapshot)
        };
        assert_eq!(
            [chosen(None, None), chosen(None, Some(2)), chosen(Some("b"), None)],
            ["c2", "a2", "b1"].map(Some)
        );
        assert_eq!(
            [chosen(None, Some(0)), chosen(Some("a"), None), chosen(Some(""), None)],
            [None; 3]
        );
    }

    #[test]
    fn each_replica_gets_its_own_backup_and_an_unknown_name_its_newest() {
        let known =
            ["1", "2"].map(|id| Volume { id: id.into(), name: "db".into(), ..Volume::default() });
        let listed = listed();
        let chosen = newest_of_each(&listed, &known).into_iter();
        let chosen: Vec<_> =
            chosen.map(|(it, volume)| (&*it.snapshot, volume.map(|it| &*it.id))).collect();
        assert_eq!(chosen, [("b1", Some("1")), ("a2", Some("2")), ("c2", None)]);
    }
}
