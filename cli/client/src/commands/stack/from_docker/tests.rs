//! Tests of migration plans, with fake responses from nodes.

use super::data::DataPlan;
use super::plan::{MovePlan, check_project};
use shoal_compose::{Service, Stack};
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::v1::from_docker::MountContent::{self, Directory, Empty, File, Shared, System};
use shoal_wire::v1::from_docker::{DockerContainer, DockerMount, DockerSurvey, SwarmService};
use shoal_wire::v1::volume::Volume;

#[test]
fn only_a_directory_is_copied_and_no_data_is_left_behind_unasked() {
    for (volume, content, expected) in [
        ("data", Directory, (1, 0)),
        ("data", Empty, (0, 0)),
        ("data", System, (0, 0)),
        ("data", Shared, (0, 1)),
        ("data", File, (0, 1)),
        ("", Directory, (0, 1)),
        ("data-{{.Task.Slot}}", Directory, (1, 0)),
        ("data-{{.Node.ID}}", Directory, (0, 1)),
    ] {
        let plan = DataPlan::of(&stack(volume), &[node("a", true, content)], &[]).unwrap();
        assert_eq!((plan.copies.len(), plan.left_behind.len()), expected, "{volume} {content}");
    }
}

#[test]
fn the_running_task_has_the_data_and_two_of_them_need_two_volumes() {
    let mut stack = stack("data");
    let plan =
        DataPlan::of(&stack, &[node("a", false, Directory), node("b", true, Directory)], &[])
            .unwrap();
    assert_eq!(Vec::from_iter(plan.copies.iter().map(|copy| copy.node.as_str())), ["b"]);
    assert!(plan.notes.contains("volume data: the older data on a is not copied"));
    let both = [node("a", true, Directory), node("b", true, Directory)];
    assert!(DataPlan::of(&stack, &both, &[]).is_err());
    stack.services[0].spec.mode.global = Some(Default::default());
    assert_eq!(DataPlan::of(&stack, &both, &[]).unwrap().copies.len(), 2);
}

#[test]
fn a_volume_is_replaced_only_before_the_hand_over_and_if_nothing_uses_it() {
    for (handed_over, users, copies) in [(false, 0, 1), (true, 0, 0), (false, 1, 0)] {
        let used_by = vec!["other.1".to_owned(); users];
        let volumes = [Volume { name: "data".to_owned(), used_by, ..Volume::default() }];
        let scans = [DockerSurvey { handed_over, ..node("a", false, Directory) }];
        assert_eq!(DataPlan::of(&stack("data"), &scans, &volumes).unwrap().copies.len(), copies);
    }
}

#[test]
fn a_full_disk_and_a_machine_out_of_reach_are_refused() {
    let stack = stack("data");
    let mut scans = [node("a", true, Directory)];
    scans[0].sizes.insert("/docker/data".to_owned(), 1_000);
    let data = DataPlan::of(&stack, &scans, &[]).unwrap();
    let plan = MovePlan { data, images: Vec::new(), secrets: Vec::new() };
    for (free_bytes, fits) in [(1_050, false), (2_000, true)] {
        scans[0].free_bytes = free_bytes;
        assert_eq!(plan.check_space(&scans).is_ok(), fits);
    }
    check_project(&stack, &scans).unwrap();
    let (name, nodes) = ("db".to_owned(), vec!["elsewhere".to_owned()]);
    scans[0].services.push(SwarmService { name, nodes, ..SwarmService::default() });
    assert!(check_project(&stack, &scans).unwrap_err().to_string().contains("not a node of"));
}

fn stack(volume: &str) -> Stack {
    let mut spec = ServiceSpec::default();
    let (source, target) = (volume.to_owned(), "/data/".to_owned());
    let mount = Mount { kind: Some(MountType::Volume), source, target, ..Mount::default() };
    spec.task_template.container_spec.mounts.push(mount);
    let (place, dependencies) = Default::default();
    let service = Service {
        name: "db".to_owned(),
        place,
        spec,
        dependencies,
        build: None,
        pull: None,
        is_built: false,
    };
    Stack { services: vec![service], ..Stack::default() }
}

fn node(name: &str, running: bool, content: MountContent) -> DockerSurvey {
    let mount = DockerMount {
        volume: Some("data".to_owned()),
        source: "/docker/data".to_owned(),
        target: "/data".to_owned(),
        writable: true,
        content,
        ..DockerMount::default()
    };
    let container = DockerContainer {
        service: "db".to_owned(),
        running,
        was_running: running,
        mounts: vec![mount],
        ..DockerContainer::default()
    };
    let (node, node_id) = (name.to_owned(), name.to_owned());
    DockerSurvey { node, node_id, containers: vec![container], ..DockerSurvey::default() }
}
