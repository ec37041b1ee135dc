//! Tests for when tasks may use a volume, which slot a volume belongs to, and which tasks must be
//! fenced because of it.

use super::found::Doubt;
use super::status::{BackupRecord, FormerData, MadeBackup, StandbyCopy};
use super::{
    BackupPolicy, Claim, CopyPolicy, DataSource, Fate, Layout, Operation, Repository, Retention,
    SlotKey, SlotName, Snapshots, Step, Volume, VolumePlugin, claimed, restore_test, sharing,
};
use crate::spec::{MountKind, OnPartition};
use crate::{
    NodeId, OperationId, RecordedStack, Service, ServiceId, ServiceMode, ServiceSpec, Timestamp,
    VolumeId, testing,
};
use std::time::Duration;

const STEPS: [Step; 4] = [Step::Staging, Step::Stopping, Step::Finishing, Step::Activating];
const DB: ServiceId = ServiceId::from_bits(1);
const OTHER: ServiceId = ServiceId::from_bits(2);

#[test]
fn an_operation_closes_a_volume_once_its_tasks_must_stop() {
    assert!(!volume(|_| {}).is_closed());
    assert_eq!(STEPS.map(|step| moving(step, |_| {}).is_closed()), [false, true, true, true]);
}

#[test]
fn a_volume_is_closed_at_once_if_its_holder_has_no_data_to_offer() {
    assert!(moving(Step::Staging, |operation| operation.is_holder_off = true).is_closed());
    assert!(Volume { materialized: false, ..moving(Step::Staging, |_| {}) }.is_closed());
    assert!(volume(|volume| volume.status.awaits_data = true).is_closed());
    assert!(volume(|volume| volume.status.doubt = Some(Doubt::Recovered)).is_closed());
}

#[test]
fn the_tasks_of_a_doubtful_volume_stand_still_until_an_operation_stops_them() {
    let doubted = |mut volume: Volume| {
        volume.status.doubt = Some(Doubt::Unknown);
        volume.stands_still()
    };
    assert!(!volume(|_| {}).stands_still());
    assert!(doubted(volume(|_| {})) && doubted(moving(Step::Staging, |_| {})));
    assert!(!doubted(moving(Step::Stopping, |_| {})));
}

#[test]
fn the_next_epoch_is_above_the_present_one_whatever_the_operation_names() {
    let next = |named| {
        let volume = moving(Step::Staging, |operation| operation.next_epoch = named);
        Volume { epoch: 5, ..volume }.next_epoch()
    };
    assert_eq!([None, Some(2), Some(9)].map(next), [6, 6, 9]);
}

#[test]
fn only_a_whole_copy_counts_for_a_failover_and_every_node_with_data_is_a_guest() {
    let mut volume = moving(Step::Staging, |_| {});
    let copy = |id, as_of| StandbyCopy {
        node_id: node(id),
        as_of,
        problem: None,
        snapshots: Vec::new(),
        serial: None,
        images: Vec::new(),
    };
    volume.status.copies = vec![copy(3, None), copy(4, Some(Timestamp(7)))];
    let (node_id, fate) = (node(5), Fate::Keep);
    volume.status.former = vec![FormerData {
        node_id,
        epoch: 1,
        fate,
        retained_as: None,
        replaced_at: None,
        copy_snapshot: None,
    }];
    assert_eq!(Vec::from_iter(volume.whole_copies()), [(node(4), Timestamp(7))]);
    assert_eq!([2, 3, 4].map(|id| volume.whole_copy_on(node(id)).is_some()), [false, false, true]);
    assert_eq!(Vec::from_iter(volume.guests()), [2, 3, 4, 5].map(node));
}

#[test]
fn a_sound_copy_ranks_above_a_damaged_one_and_then_the_newer_wins() {
    let mut volume = moving(Step::Staging, |_| {});
    let copy = |(id, at)| StandbyCopy {
        node_id: node(id),
        as_of: Some(Timestamp(at)),
        problem: None,
        snapshots: Vec::new(),
        serial: None,
        images: Vec::new(),
    };
    volume.status.copies = [(3, 9), (4, 7), (5, 8)].map(copy).to_vec();
    volume.status.damaged_copies = vec![node(3)];
    let [none, damaged, older, newer] = [2, 3, 4, 5].map(|id| volume.copy_rank(node(id)));
    assert!(none < damaged && damaged < older && older < newer);
}

#[test]
fn a_volume_fails_over_by_itself_only_if_its_copies_say_so() {
    let within = |failover_within| {
        let copies = CopyPolicy {
            count: 1,
            every: Duration::from_secs(1),
            size_bytes: None,
            bytes_per_second_max: None,
            failover_within,
        };
        volume(|volume| volume.policy.copies = Some(copies)).failover_within()
    };
    let minute = Some(Duration::from_secs(60));
    assert_eq!(
        [volume(|_| {}).failover_within(), within(None), within(minute)],
        [None, None, minute]
    );
}

#[test]
fn data_is_local_unless_it_is_shared_or_on_a_plugin_or_a_device() {
    let made = |spec: &ServiceSpec| {
        let volume = Volume::for_task(VolumeId::MIN, "data", node(1), &spec.task, &plugins());
        (volume.has_local_data(), volume.is_shared())
    };
    assert_eq!(made(&mounting("data", "", &[], None)), (true, false));
    assert_eq!(made(&mounting("data", "local", &[("type", "ext4")], None)), (true, false));
    assert_eq!(made(&mounting("data", "", &[("device", "/dev/sdb")], None)), (false, false));
    assert_eq!(made(&mounting("data", "", &[("type", "nfs")], None)), (false, true));
    assert_eq!(made(&mounting("data", "", &[], Some("true"))), (false, true));
    assert_eq!(made(&mounting("data", "lvm", &[], None)), (false, false));
    assert_eq!(made(&mounting("data", "ceph", &[], None)), (false, true));
}

#[test]
fn the_one_writer_of_a_shared_volume_is_fenced_unless_its_service_says_otherwise() {
    let is_fenced = |name, label, replicas| {
        let mode = ServiceMode::Replicated { replicas };
        let spec = ServiceSpec { mode, ..mounting(name, "", &[], label) };
        spec.on_partition_with(&[]) == OnPartition::Stop
    };
    assert!(is_fenced("data", Some("true"), 1) && !is_fenced("data", Some("true"), 2));
    assert!(
        is_fenced("data", Some("one-writer"), 2) && !is_fenced("data", Some("many-writers"), 1)
    );
    assert!(is_fenced("data-{{.Task.Slot}}", Some("true"), 2));
    assert!(!is_fenced("data", None, 1) && !is_fenced("", Some("true"), 1));

    let writer = mounting("data", "ceph", &[], None);
    assert_eq!(writer.on_partition_with(&plugins()), OnPartition::Stop);
    let mut reader = writer.clone();
    reader.task.container.mounts[0].read_only = true;
    let global = ServiceSpec { mode: ServiceMode::Global, ..writer.clone() };
    let unfenced = ServiceSpec { on_partition: Some(OnPartition::Keep), ..writer };
    for spec in [reader, global, unfenced] {
        assert_eq!(spec.on_partition_with(&plugins()), OnPartition::Keep, "{spec:?}");
    }
}

#[test]
fn a_slot_claims_a_volume_by_who_has_used_it() {
    let claim_of = |volume: Volume| claim(&[volume]).map(|(claim, _)| claim);
    assert_eq!(claim_of(used_by("db", 1)), Some(Claim::SameSlot));
    assert_eq!(claim_of(bound_to(OTHER)), Some(Claim::InUse));
    assert_eq!(claim_of(volume(|_| {})), Some(Claim::SameName));
    for left in [
        used_by("db", 2),
        used_by("other", 1),
        volume(|volume| volume.epoch = 2),
        volume(|volume| volume.status.awaits_data = true),
    ] {
        assert_eq!(claim_of(left), Some(Claim::LeftBehind));
    }
}

#[test]
fn a_slot_claims_no_volume_of_its_sibling_and_none_that_holds_no_data_of_its_own() {
    let of_kind =
        |kind: &str| volume(|it| it.options.extend([("type".to_owned(), kind.to_owned())]));
    for volume in [bound_to(DB), volume(|volume| volume.shared = true), of_kind("tmpfs")] {
        assert_eq!(claim(&[volume]), None);
    }
    assert_eq!(claim(&[of_kind("ext4")]), Some((Claim::SameName, 1)));
}

#[test]
fn only_the_strongest_claim_counts_and_a_mere_name_keeps_no_service_from_growing() {
    let unused = || volume(|_| {});
    let all = [unused(), used_by("db", 1), bound_to(DB), unused()];
    assert_eq!(claim(&all), Some((Claim::SameSlot, 1)));
    assert_eq!(claim(&[unused(), unused()]), Some((Claim::SameName, 2)));
    assert_eq!(claim(&[unused(), bound_to(DB)]), None);
}

#[test]
fn the_users_of_a_volume_are_its_bound_slots_and_the_services_that_bind_none() {
    let db = testing::service(DB, mounting("data", "local", &[], None));
    assert_eq!(bound_to(DB).users([&db]), ["db.2"]);
    assert!(bound_to(OTHER).users([&db]).is_empty());
    assert!(used_by("db", 1).users([&db]).is_empty());
    assert_eq!(Volume { shared: true, ..used_by("db", 1) }.users([&db]), ["db"]);
    assert!(Volume { shared: true, ..used_by("web", 1) }.users([&db]).is_empty());

    let mut global = db.clone();
    global.spec.mode = ServiceMode::Global;
    let on_node =
        volume(|volume| volume.bound_slots = [SlotKey { service_id: DB, slot: 0 }].into());
    assert_eq!(on_node.users([&global]), ["db"]);

    let unmounted = testing::service(DB, mounting("logs", "local", &[], None));
    let removed = Service { pending_delete: true, ..db };
    assert!(bound_to(DB).users([&unmounted, &removed]).is_empty());
}

#[test]
fn a_volume_belongs_to_its_recorded_stack() {
    let of_shop = volume(|volume| volume.stack = RecordedStack::In("shop".into()));
    assert_eq!(of_shop.stack(), Some("shop"));
}

#[test]
fn a_backup_from_before_histories_were_kept_makes_the_history_partial() {
    let made = MadeBackup { snapshot: "0123456789abcdef".to_owned(), ..MadeBackup::default() };
    let last = BackupRecord { id: OperationId::from_bits(1), at: Timestamp(0), made };
    let history = volume(|volume| volume.status.backups.last_success = Some(last)).backup_history();
    assert!(history.is_partial);
    assert_eq!(history.known.len(), 1);
}

#[test]
fn only_a_volume_with_snapshots_wants_btrfs() {
    let layout = |snapshots| volume(|volume| volume.policy.snapshots = snapshots).wanted_layout();
    let settings = [Snapshots::Off, Snapshots::On { size_bytes: None }];
    assert_eq!(settings.map(layout), [Layout::Directory, Layout::Btrfs]);
}

#[test]
fn a_volume_is_verified_only_if_it_has_a_command_for_that() {
    let period = |verify: Option<&str>| {
        let backup = BackupPolicy {
            repository: Repository { location: "/backups".to_owned(), secret: "key".to_owned() },
            schedule: None,
            keep: Retention::default(),
            pause_max: Duration::ZERO,
            before: None,
            after: None,
            verify: verify.map(str::to_owned),
            verify_every: None,
            check_every: None,
            size_bytes_min: None,
        };
        volume(|volume| volume.policy.backup = Some(backup)).restore_test_period()
    };
    assert_eq!([None, Some("true")].map(period), [None, Some(restore_test::VERIFY_EVERY_DEFAULT)]);
}

fn node(id: u128) -> NodeId {
    NodeId::from_bits(id)
}

/// The volume `data`, which exists on node 1.
fn volume(change: impl FnOnce(&mut Volume)) -> Volume {
    let mut volume = Volume::new(VolumeId::MIN, "data".to_owned(), node(1));
    volume.materialized = true;
    change(&mut volume);
    volume
}

/// Returns a volume that is being moved to node 2, with the operation at `step`.
fn moving(step: Step, change: impl FnOnce(&mut Operation)) -> Volume {
    let mut operation = Operation {
        id: OperationId::from_bits(1),
        source: DataSource::Holder,
        target: node(2),
        step,
        started_at: Timestamp(0),
        stopped_at: None,
        is_holder_off: false,
        snapshot: None,
        next_epoch: None,
    };
    change(&mut operation);
    volume(|volume| volume.status.operation = Some(operation))
}

fn used_by(service: &str, slot: u64) -> Volume {
    volume(|volume| volume.used_by = vec![SlotName { service: service.to_owned(), slot }])
}

fn bound_to(service_id: ServiceId) -> Volume {
    volume(|volume| volume.bound_slots = [SlotKey { service_id, slot: 2 }].into())
}

/// Returns the claim that slot `db.1` has on `volumes`, and the number of volumes that the claim
/// covers.
fn claim(volumes: &[Volume]) -> Option<(Claim, usize)> {
    let found = claimed(volumes.iter(), SlotKey { service_id: DB, slot: 1 }, "db");
    found.map(|(claim, volumes)| (claim, volumes.len()))
}

fn plugins() -> [VolumePlugin; 2] {
    [("lvm", false), ("ceph", true)]
        .map(|(name, is_global)| VolumePlugin { name: name.to_owned(), is_global })
}

/// A service of one replica that writes a volume. `shared` is the value of the volume's label.
fn mounting(name: &str, plugin: &str, with: &[(&str, &str)], shared: Option<&str>) -> ServiceSpec {
    let mut spec = testing::mounting("db", &[(name, "/data")]);
    spec.mode = ServiceMode::Replicated { replicas: 1 };
    if let MountKind::Volume { driver, options, labels, .. } =
        &mut spec.task.container.mounts[0].kind
    {
        plugin.clone_into(driver);
        options.extend(with.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        labels.extend(shared.map(|value| (sharing::LABEL.to_owned(), value.to_owned())));
    }
    spec
}
