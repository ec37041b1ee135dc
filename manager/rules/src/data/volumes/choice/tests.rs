//! Tests which backup a restore chooses among known, newer, foreign and forged ones.

use super::*;
use shoal_model::volume::history::{KNOWN_BACKUPS_MAX, Origin};
use shoal_model::volume::status::{BackupRecord, MadeBackup};
use shoal_model::{NodeId, VolumeId};

const OWN: VolumeId = VolumeId::from_bits(1);
const OTHER: VolumeId = VolumeId::from_bits(2);
const NOW: Timestamp = Timestamp::from_seconds(1_000);

/// Builds a volume and a repository listing from `words`. Each word is a letter followed by the
/// snapshot's time in seconds: `k` is in the history, `u` only has the volume's id, `f` belongs to
/// another volume, and `l` is in the history but not in the repository.
fn world(words: &str) -> (Volume, Vec<ListedBackup>) {
    let mut volume = Volume::new(OWN, "db".to_owned(), NodeId::from_bits(1));
    let mut listed = Vec::new();
    for word in words.split_whitespace() {
        let backup = backup(word);
        if word.starts_with(['k', 'l']) {
            volume.status.history.add(KnownBackup::new(&backup.snapshot, backup.at.min(NOW)));
        }
        listed.extend((!word.starts_with('l')).then_some(backup));
    }
    (volume, listed)
}

fn backup(word: &str) -> ListedBackup {
    ListedBackup {
        snapshot: format!("{word:-<20}"),
        at: Timestamp(word[1..].parse::<i64>().unwrap() * 1_000_000_000 + 5),
        volume: "db".to_owned(),
        volume_id: Some(if word.starts_with('f') { OTHER } else { OWN }),
        host: "a".to_owned(),
        backup_id: None,
        with: Vec::new(),
        instant: None,
        caveat: None,
    }
}

/// Returns the word that describes the chosen snapshot, or else `ask` or `none`.
fn choose(
    volume: Option<&Volume>,
    listed: &[ListedBackup],
    pick: &Pick,
    until: Option<i64>,
) -> String {
    let until = until.map(Timestamp::from_seconds);
    let criteria = Criteria { pick, until, listed_at: NOW, now: NOW };
    match Candidates::new(volume, &Vec::from_iter(listed)).ranked(&criteria) {
        Ok(ranked) => ranked[0].backup.snapshot.trim_end_matches('-').to_owned(),
        Err(Objection::InDoubt(_)) => "ask".to_owned(),
        Err(Objection::NoBackup(_)) => "none".to_owned(),
    }
}

#[test]
fn only_a_backup_from_the_record_is_taken_without_asking() {
    let named = |start: &str| Pick::Snapshot(start.to_owned());
    for (words, pick, until, expected) in [
        ("k1 k2", Pick::Undisputed, None, "k2"),
        ("k1 u2 k3 f4 f9999", Pick::Undisputed, None, "k3"),
        ("k1 u2", Pick::Undisputed, None, "ask"),
        ("k1 u9999", Pick::Undisputed, None, "ask"),
        ("k1 l2", Pick::Undisputed, None, "ask"),
        ("u1", Pick::Undisputed, None, "ask"),
        ("f1", Pick::Undisputed, None, "ask"),
        ("", Pick::Undisputed, None, "none"),
        ("k9999 k5", Pick::Undisputed, None, "k5"),
        ("k1 k2 k3 u9999", Pick::Undisputed, Some(2), "k2"),
        ("k1 l2 f3 k5", Pick::Undisputed, Some(4), "k1"),
        ("k1 u2 k5", Pick::Undisputed, Some(4), "ask"),
        ("u1 k5", Pick::Undisputed, Some(4), "ask"),
        ("k5", Pick::Undisputed, Some(4), "none"),
        ("k1 l2 u3", Pick::Known, None, "k1"),
        ("k1 u2 f3 u9999", Pick::Newest, None, "u2"),
        ("f3", Pick::Newest, None, "ask"),
        ("k1 f2", named("f"), None, "f2"),
        ("k1 k2", named("k"), None, "none"),
    ] {
        let (volume, listed) = world(words);
        assert_eq!(choose(Some(&volume), &listed, &pick, until), expected, "{words} {pick:?}");
    }
}

#[test]
fn a_cluster_without_the_volume_asks_unless_the_name_is_clear() {
    for (words, pick, expected) in [
        ("u1 u2", Pick::Undisputed, "u2"),
        ("u1 f2", Pick::Undisputed, "ask"),
        ("u1 u9999", Pick::Undisputed, "ask"),
        ("u1 f2 f9999", Pick::Newest, "f2"),
    ] {
        assert_eq!(choose(None, &world(words).1, &pick, None), expected, "{words}");
    }
}

#[test]
fn backups_from_before_the_record_are_taken_by_their_time() {
    let (mut volume, listed) = world("u1 f2 u3");
    let made = MadeBackup { snapshot: "u3------".to_owned(), ..MadeBackup::default() };
    let at = Timestamp::from_seconds(4);
    volume.status.backups.last_success =
        Some(BackupRecord { id: OperationId::from_bits(1), at, made });
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, None), "u3");
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, Some(2)), "u1");

    let words = Vec::from_iter((1..=KNOWN_BACKUPS_MAX + 5).map(|second| format!("k{second}")));
    let (volume, listed) = world(&words.join(" "));
    assert_eq!(volume.status.history.known.len(), KNOWN_BACKUPS_MAX);
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, Some(2)), "k2");
}

#[test]
fn a_restored_volume_inherits_the_backups_up_to_its_origin() {
    let (mut volume, mut listed) = world("f1 f2");
    let first = KnownBackup::new(&listed[1].snapshot, listed[1].at);
    let origin = Origin { volume: "db".to_owned(), volume_id: Some(OTHER), backup: first.clone() };
    volume.status.history =
        BackupHistory { known: vec![first], is_partial: true, origin: Some(origin) };
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, None), "f2");
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, Some(1)), "f1");
    listed.extend([backup("f9"), backup("k5")]);
    assert_eq!(choose(Some(&volume), &listed[..3], &Pick::Undisputed, None), "ask");
    volume.status.history.add(KnownBackup::new(&listed[3].snapshot, listed[3].at));
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, None), "k5");
}

#[test]
fn a_backup_that_is_running_or_has_just_ended_raises_no_doubt() {
    let (mut volume, mut listed) = world("k1 u2");
    volume.status.backups.wanted = Some(OperationId::from_bits(7));
    listed[1].backup_id = volume.status.backups.wanted;
    volume.status.history.add(KnownBackup::new("later---", NOW.plus(Duration::from_secs(1))));
    assert_eq!(choose(Some(&volume), &listed, &Pick::Undisputed, None), "k1");
}

#[test]
fn the_backup_of_a_server_that_was_reverted_does_not_hide_those_that_it_forgot() {
    let (mut volume, mut listed) = world("k1 u2 k3");
    listed[1].snapshot = "abcdef01".to_owned();
    listed[2].caveat = Some(Caveat::Disputed);
    let picks = [Pick::Undisputed, Pick::Newest, Pick::Known];
    let chosen =
        |volume: Option<&Volume>| picks.each_ref().map(|pick| choose(volume, &listed, pick, None));
    volume.status.backups.catalog = Some(Box::default());
    assert_eq!(chosen(Some(&volume)), ["ask", "ask", "k3"]);
    assert_eq!(chosen(None), ["ask"; 3]);
    volume.status.backups.catalog_mut().accept(NOW);
    assert_eq!(chosen(Some(&volume)), ["k3"; 3]);
}

#[test]
fn only_the_restored_cluster_itself_takes_its_backups_without_asking() {
    for (words, pick, expected) in [
        ("k1 u2", Pick::Newest, "ask"),
        ("k1 u2", Pick::Known, "k1"),
        ("k1 u2 k3", Pick::Undisputed, "k3"),
        ("k1 k2", Pick::Newest, "k2"),
    ] {
        let (volume, mut listed) = world(words);
        listed[1].caveat = Some(Caveat::Restored(NOW));
        assert_eq!(choose(Some(&volume), &listed, &pick, None), expected, "{words} {pick:?}");
    }
}

#[test]
fn a_forged_snapshot_does_not_complete_an_instant() {
    let (volume, mut listed) = world("k1 u1");
    listed.iter_mut().for_each(|backup| backup.instant = Some(OperationId::from_bits(7)));
    let criteria = Criteria { pick: &Pick::Undisputed, until: None, listed_at: NOW, now: NOW };
    let other = Evaluated { standing: SnapshotStatus::Known, ..Evaluated::foreign(&listed[0]) };
    let beside = |listed: &[ListedBackup]| {
        let candidates = Candidates::new(Some(&volume), &Vec::from_iter(listed));
        candidates.beside(&other, &criteria).map(|entry| entry.standing)
    };
    assert_eq!(beside(&listed), Some(SnapshotStatus::Known));
    assert_eq!(beside(&listed[1..]), None);
}
