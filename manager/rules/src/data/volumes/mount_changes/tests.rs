//! These tests use one node, on which every path except `/empty` contains files. The cluster knows
//! the volumes `known` and `./known`. The image has a `VOLUME` at `/image`.

use super::{MountChanges, check_rollback};
use crate::data::path_reports::PathQuestions;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::spec::MountKind;
use shoal_model::spec::lifecycle::{AnonymousVolume, Lifecycle};
use shoal_model::storage::host_path::{PathKind, PathReport};
use shoal_model::storage::uploaded_mount::PATH_LABEL;
use shoal_model::task::ContainerStatus;
use shoal_model::{ContainerId, NodeId, ServiceId, ServiceSpec, TaskId, Volume, VolumeId, testing};
use shoal_store::{Entity, State};
use std::sync::Arc;

#[test]
fn nothing_empty_or_older_takes_the_place_of_data() {
    for (old, new) in [
        ("/srv/db:/d", "new:/d/"),
        ("/srv/db:/d", "new-{{.Task.Slot}}:/d"),
        ("/srv/db:/d/data", "new:/d"),
        ("/srv/db:/d", "./db:/elsewhere"),
        ("/srv/db:/d", "/empty:/d"),
        ("/srv/db:/d", ":/d"),
        ("./known:/d", "./new:/d"),
        ("./known:/d", "new:/d"),
        ("known:/d", "./new:/d"),
        ("known:/d", "/empty:/d"),
        ("known:/d", "/srv/db:/d"),
        ("", "new:/image"),
        ("", "/empty:/image"),
    ] {
        assert!(is_refused(&[old], &spec(new), false), "{old} to {new}");
    }
    let renamed = ServiceSpec { name: "shop_other".to_owned(), ..spec("new:/d") };
    assert!(is_refused(&["/srv/db:/d"], &renamed, false));
}

#[test]
fn a_change_that_loses_nothing_or_only_names_another_volume_is_taken() {
    for (old, new) in [
        ("known:/d", "new:/d"),
        ("known:/d/data", "new:/d"),
        ("known:/d", ""),
        ("known:/d /srv/db:/new", "/srv/db:/d"),
        ("/srv/db:/d", "known:/d"),
        ("/srv/db:/d", "/srv/copy:/d"),
        ("/srv/db:/d", "/srv/db:/old new:/d"),
        ("/empty:/d", "new:/d"),
        ("/var/log:/d", "new:/d"),
        ("", "new:/d"),
    ] {
        assert!(!is_refused(&[old], &spec(new), false), "{old} to {new}");
    }
}

#[test]
fn a_rollback_leaves_a_volume_only_if_the_old_version_kept_nothing_there() {
    assert!(is_refused(&["", "known:/image"], &spec(""), true));
    assert!(is_refused(&["known:/image"], &spec(""), true), "no task of it is left to tell");
    assert!(is_refused(&["known:/d"], &spec("/srv/db:/d"), true));
    assert!(!is_refused(&["", "known:/d"], &spec(""), true));
    assert!(check_rollback(&cluster(&["", "known:/image"]), &spec("")).is_err());
    assert!(check_rollback(&cluster(&["", "known:/d"]), &spec("")).is_ok());
}

fn is_refused(history: &[&str], new: &ServiceSpec, is_rollback: bool) -> bool {
    let state = cluster(history);
    let changes = MountChanges::new(&state, "shop", &[new], is_rollback);
    let mut questions = PathQuestions::new();
    changes.add_questions(&mut questions);
    let report = |path: String| {
        let content = (path != "/empty").then_some((1, 1));
        (path, PathReport { kind: PathKind::Files, content })
    };
    let answers =
        questions.into_iter().map(|(id, all)| (id, all.into_iter().map(report).collect()));
    changes.check(&[], &answers.collect()).is_err()
}

/// Builds a cluster whose service has had one task for each set of mounts in `history`. No write
/// has been reported yet.
fn cluster(history: &[&str]) -> State {
    let node_id = NodeId::from_bits(1);
    let service = |mounts: &str| testing::service(ServiceId::from_bits(1), spec(mounts));
    let mut all = vec![
        Entity::Node(Arc::new(testing::ready_node(node_id))),
        Entity::Service(Arc::new(service(history.last().unwrap()))),
    ];
    for (name, bits) in [("known", 1), ("./known", 2)] {
        let volume = Volume::new(VolumeId::from_bits(bits), name.to_owned(), node_id);
        all.push(Entity::Volume(Arc::new(volume)));
    }
    for (mounts, bits) in history.iter().zip(1..) {
        let mut task = testing::task_of(TaskId::from_bits(bits), &service(mounts));
        let container_id = ContainerId::from_bytes([1; 32]);
        task.node_id = Some(node_id);
        task.status.container =
            Some(ContainerStatus { container_id, pid: 1, exit_code: 0, has_volumes: true });
        if !mounts.contains(":/image") {
            let (target, name) = ("/image".to_owned(), "0".repeat(64));
            task.status.anonymous_volumes.push(AnonymousVolume { target, name, has_data: false });
        }
        all.push(Entity::Task(Arc::new(task)));
    }
    State::unchecked(all)
}

/// Builds a spec from space-separated mounts in Compose's short syntax.
fn spec(mounts: &str) -> ServiceSpec {
    let pairs: Vec<_> = mounts.split(' ').filter_map(|mount| mount.split_once(':')).collect();
    let mut spec = testing::mounting("shop_db", &pairs);
    spec.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    spec.task.lifecycle = Lifecycle::Compose;
    for mount in &mut spec.task.container.mounts {
        let MountKind::Volume { name, labels, .. } = &mut mount.kind else { unreachable!() };
        if name.starts_with('.') {
            labels.insert(PATH_LABEL.to_owned(), name.clone());
        } else if name.starts_with('/') {
            mount.kind = MountKind::Bind { source: name.clone(), propagation: String::new() };
        }
    }
    spec
}
