//! Table-driven tests of name resolution, download plans and image directives. Nodes 1 and 2 are
//! managers, 3 to 5 are workers.

use super::catalogue::Catalogue;
use super::downloads::Downloads;
use super::{names, orders};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    BUILDER_LABEL, DownloadState, HeldImage, IndexPin, MANAGERS_ONLY_LABEL, Need, Pin, Priority,
    Provenance, RegistryUse,
};
use shoal_model::service::history::{Rollout, SpecVersion};
use shoal_model::spec::Platform;
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{
    ClusterSpec, NodeDescription, NodeId, NodeRole, Service, ServiceId, ServiceSpec, Task, TaskId,
    Timestamp, testing,
};
use shoal_store::State;

fn node(number: u8) -> NodeId {
    NodeId::from_bits(number.into())
}

fn digest(letter: u8) -> Digest {
    Digest::from_sha256([letter; 32])
}

fn web() -> Reference {
    Reference::parse("web").unwrap()
}

/// Service `web` runs image `p` on node 3, and ran image `o` before. Its history also has image
/// `h`.
fn cluster(label: &str) -> State {
    let mut objects = vec![Object::Cluster(Box::new(testing::cluster(ClusterSpec::default())))];
    for number in 1..=5 {
        let mut node = testing::ready_node(node(number));
        let bulk_addr = Some(([10, 0, 0, number], 2378).into());
        let hostname = number.to_string();
        node.description = Some(NodeDescription { hostname, bulk_addr, ..Default::default() });
        node.public_key_digest = [number; 32];
        node.spec.role = if number <= 2 { NodeRole::Manager } else { NodeRole::Worker };
        node.spec.labels.insert(label.to_owned(), String::new());
        objects.push(Object::Node(Box::new(node)));
    }
    let spec = |letter| {
        let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
        spec.task.container.image = format!("web@{}", digest(letter));
        spec
    };
    let service = testing::service(ServiceId::from_bits(1), spec(b'p'));
    let task = Task {
        node_id: Some(node(3)),
        slot: 0,
        ..testing::task_of(TaskId::from_bits(1), &service)
    };
    let mut service = Service { previous_spec: Some(Box::new(spec(b'o'))), ..service };
    let (created_at, rollout) = (Timestamp(0), Rollout::Completed);
    let first = SpecVersion {
        number: 1,
        number_in_stack: None,
        created_at,
        author: None,
        rollout,
        spec: spec(b'h').into(),
    };
    service.history.push(first, created_at);
    objects.extend([Object::Service(Box::new(service)), Object::Task(Box::new(task))]);
    let mut state = State::new();
    let actions = objects.into_iter().map(StoreAction::Create).collect();
    let (outcome, _) = state.apply(1, &Command { time: Timestamp(1), author: None, actions });
    assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    state
}

/// Builds a catalogue from codes such as `3aM`: node 3 has image `a` under the name `web`. The
/// third character is the image's origin: `M` (built), `P` (pulled) or `C` (copied). With a
/// lowercase `p` or `c` the image is borrowed, and has no tag. An optional digit is the time at
/// which it was tagged. The images `a` and `A` differ only in their age. The image `x` is for
/// another platform than the nodes'. The image `z` has a name that no service uses.
fn catalogue(holdings: &str) -> Catalogue {
    let mut catalogue = Catalogue::default();
    for number in 1..=5 {
        let own =
            holdings.split_whitespace().map(str::as_bytes).filter(|it| it[0] == b'0' + number);
        let list = own.map(|word| {
            let digest = digest(word[1]);
            let borrowed = word[2].is_ascii_lowercase();
            let how = match word[2].to_ascii_uppercase() {
                b'M' => Provenance::Made,
                b'P' => Provenance::Pulled,
                _ => Provenance::Copied,
            };
            let name = if word[1] == b'z' { Reference::parse("tool").unwrap() } else { web() };
            let name = if borrowed { name.with_digest(digest.clone()) } else { name };
            HeldImage {
                pin: Pin {
                    digest,
                    media_type: String::new(),
                    bytes: 1,
                    platform: Platform::new("", if word[1] == b'x' { "s390x" } else { "" }, ""),
                },
                aliases: Vec::new(),
                names: vec![(name, how)],
                home_made: how != Provenance::Pulled,
                borrowed,
                named_at: word.get(3).map(|time| Timestamp(i64::from(*time))).into_iter().collect(),
                essence: Some(Digest::from_sha256([word[1].to_ascii_lowercase(); 32])),
                index: None,
            }
        });
        catalogue.put(node(number), 0, list.collect());
    }
    catalogue
}

#[test]
fn name_goes_to_the_most_trusted_claim() {
    let check = |label, holdings, expected: Option<(Priority, &str)>| {
        let found = names::resolve(&cluster(label), &catalogue(holdings), node(1), &web());
        let found = found.map(|it| (it.rank, it.claims.into_iter().map(|it| it.0).collect()));
        assert_eq!(found, expected.map(|(rank, nodes)| (rank, nodes.to_owned())), "{holdings}");
    };
    check("", "", None);
    check("", "3aM 4aM", Some((Priority::MadeOnWorker, "3")));
    check("", "3aM 4bM", Some((Priority::MadeOnWorker, "34")));
    check("", "3aM 2bM", Some((Priority::MadeOnManager, "2")));
    check("", "3aM 1bC 4bC", Some((Priority::MadeOnWorker, "3")));
    check("", "1bC 4aC", Some((Priority::Copy, "1")));
    check("", "3aM 1bP", Some((Priority::PulledOnManager, "1")));
    check("", "3aM 4bp", None);
    check(MANAGERS_ONLY_LABEL, "3aM", None);
    check("", "1aM1 2bM2", Some((Priority::MadeOnManager, "2")));
    check("", "1aM3 2bM2 3cM1", Some((Priority::MadeOnManager, "1")));
    check(BUILDER_LABEL, "1aM1 3bM3 4cM2", Some((Priority::MadeOnManager, "3")));
    check(BUILDER_LABEL, "3bM1 4cM2", Some((Priority::MadeOnWorker, "4")));
    // A newer image on a worker that is not a builder is listed as a candidate, but does not
    // supersede the manager's image.
    check("", "1aM1 3bM2", Some((Priority::MadeOnManager, "13")));
    check("", "1aM1 3AM2", Some((Priority::MadeOnManager, "1")));
    check("", "1aM1 3bM2 4cp", Some((Priority::MadeOnManager, "1")));
    check(MANAGERS_ONLY_LABEL, "1aM1 3bM2", Some((Priority::MadeOnManager, "1")));
}

#[test]
fn a_plain_worker_can_not_put_the_builders_image_out_of_the_running() {
    let mut state = cluster("");
    let mut builder = shoal_model::Node::clone(state.node(node(3)).unwrap());
    builder.spec.labels.insert(BUILDER_LABEL.to_owned(), String::new());
    let actions = vec![StoreAction::Update(Object::Node(Box::new(builder)))];
    state.apply(2, &Command { time: Timestamp(2), author: None, actions });
    for (holdings, expected) in [
        ("1aM1 3bM2 4cp", "3"),
        ("1aM1 3bM2 4cP", "3"),
        ("1aC 3bM2 4cp", "3"),
        ("1aM1 3bM2 2cp", "1"),
    ] {
        let found = names::resolve(&state, &catalogue(holdings), node(1), &web()).unwrap();
        let names: String = found.claims.into_iter().map(|it| it.0).collect();
        assert_eq!(names, expected, "{holdings}");
    }
}

#[test]
fn a_plain_worker_can_not_pass_a_trusted_image_off_as_pulled_or_as_newer() {
    let state = cluster("");
    let registry = RegistryUse::Unable;
    let want = DownloadState {
        image: digest(b'p'),
        name: web(),
        registry,
        starved: false,
        dropped: vec![],
    };
    for (holdings, expected) in [("2pM 4pp", true), ("4pM", true), ("4pp", false), ("2pP", false)] {
        let known = (&state, &catalogue(holdings));
        let guide = Downloads::default().guide(known, node(1), &want, true, 0).unwrap();
        assert_eq!(guide.home_made, expected, "{holdings}");
    }
    let mut catalogue = catalogue("2aM1");
    let held = HeldImage::clone(&catalogue.list(node(2))[0]);
    let lie = HeldImage { named_at: vec![Timestamp(i64::MAX)], essence: None, ..held.clone() };
    catalogue.put(node(4), 0, vec![lie]);
    let naming = names::resolve(&state, &catalogue, node(1), &web()).unwrap();
    assert_eq!(naming.newest, held.named_at[0]);
}

#[test]
fn the_callers_platform_comes_first_but_never_before_trust() {
    for (holdings, nodes) in [("1xM2 2aM1", "21"), ("1xM1 3aM2", "13"), ("1xM", "1")] {
        let found = names::resolve(&cluster(""), &catalogue(holdings), node(5), &web()).unwrap();
        let names: String = found.claims.into_iter().map(|it| it.0).collect();
        assert_eq!((found.rank, names.as_str()), (Priority::MadeOnManager, nodes), "{holdings}");
    }
}

#[test]
fn build_steps_are_shared_among_managers_and_labelled_workers() {
    let count = |label, number| {
        super::downloads::builders(&cluster(label), &catalogue(""), node(number)).len()
    };
    assert_eq!([count("", 1), count("", 3), count(BUILDER_LABEL, 3)], [1, 0, 4]);
}

#[test]
fn worker_may_have_only_what_it_runs_or_what_was_released() {
    let state = cluster("");
    let mut downloads = Downloads::default();
    downloads.release(digest(b'r'), 0);
    for (number, letter, now_ms, expected) in [
        (3, b'p', 0, true),
        (3, b'o', 0, false),
        (4, b'p', 0, false),
        (1, b'o', 0, true),
        (4, b'r', 59_999, true),
        (4, b'r', 60_000, false),
        (9, b'r', 0, false),
    ] {
        let found = downloads.permits(&state, node(number), &digest(letter), &[web()], now_ms);
        assert_eq!(found, expected, "{number} {} {now_ms}", letter as char);
    }
}

#[test]
fn one_node_at_a_time_is_sent_to_the_registry() {
    use RegistryUse::{Able, Fetching, Unable};
    let play = |holdings, steps: &[(u64, u8, RegistryUse, &str, bool)]| {
        let state = cluster("");
        let catalogue = catalogue(holdings);
        let mut downloads = Downloads::default();
        for (now_ms, number, registry, fault, expected) in steps.iter().copied() {
            let dropped = Vec::from_iter((fault == "dropped 1").then(|| node(1)));
            let starved = fault == "starved";
            let want =
                DownloadState { image: digest(b'p'), name: web(), registry, starved, dropped };
            let settled = fault != "new leader";
            let guide = downloads.guide((&state, &catalogue), node(number), &want, settled, now_ms);
            assert_eq!(guide.unwrap().fetch, expected, "{holdings}: node {number} at {now_ms}");
        }
    };
    play("", &[(0, 3, Able, "", true), (1, 4, Able, "", false), (2, 3, Able, "", true)]);
    play(
        "",
        &[(0, 3, Able, "new leader", false), (1, 4, Fetching, "", true), (2, 3, Able, "", false)],
    );
    // The node that pulls from the registry fails, or stops responding, and another node takes
    // over.
    play("", &[(0, 3, Able, "", true), (1, 3, Unable, "", false), (2, 4, Able, "", true)]);
    play("", &[(0, 3, Able, "", true), (2_999, 4, Able, "", false), (3_000, 4, Able, "", true)]);
    play("1pP", &[(0, 3, Able, "", false), (1, 3, Able, "dropped 1", true)]);
    play(
        "1pP",
        &[
            (0, 3, Able, "starved", true),
            (9, 4, Able, "starved", false),
            (5_000, 4, Able, "starved", true),
        ],
    );
}

#[test]
fn cluster_keeps_two_copies_for_a_service_and_the_last_of_a_home_made_image() {
    let check = |holdings, idle: &[(u8, Need)], spares: &[u8]| {
        let state = cluster("");
        let catalogue = catalogue(holdings);
        let downloads = Downloads::default();
        let all = [1, 2, 3, 4, 5]
            .map(|it| (it, orders::orders(&state, &catalogue, &downloads, node(it))));
        let found =
            all.iter().flat_map(|(it, orders)| orders.idle.iter().map(|idle| (*it, idle.1)));
        assert_eq!(found.collect::<Vec<_>>(), idle, "{holdings}");
        let found = all.iter().filter(|(_, orders)| !orders.spares.is_empty()).map(|it| it.0);
        assert_eq!(found.collect::<Vec<_>>(), spares, "{holdings}");
    };
    check("3pp", &[], &[1]);
    check("1pp", &[], &[2]);
    check("3pp 4pp", &[], &[]);
    // Node 3 runs image `p`, so it keeps its copy.
    check("1pp 2pp 3pp 4pp", &[(4, Need::Present)], &[]);
    check("3op 4op 5op", &[(5, Need::Previous)], &[]);
    check("3op", &[], &[]);
    check("3xp 4xP", &[(3, Need::Nothing)], &[]);
    check("1xc 4xM", &[(1, Need::Nothing)], &[]);
    check("3zc 4zc", &[(4, Need::Nothing)], &[]);
    // An old release keeps its last copy only while a rollback can bring it back.
    check("3hc 4hc", &[(4, Need::Nothing)], &[]);
    check("3ac 4ac", &[(3, Need::Nothing), (4, Need::Nothing)], &[]);
}

#[test]
fn a_node_hears_which_of_its_images_services_need_and_of_no_others() {
    let state = cluster("");
    let catalogue = catalogue("3pp 4oM 4ap 5aM");
    let needed = |number| {
        let held = catalogue.list(node(number)).iter().map(|held| &**held);
        let images = super::needs::needs(&state, node(number), held).images.into_keys();
        images.map(|image| image.digest().unwrap().clone()).collect::<Vec<_>>()
    };
    assert_eq!([3, 4, 5].map(needed), [vec![digest(b'p')], vec![digest(b'o')], vec![]]);
}

#[test]
fn a_second_copy_is_awaited_only_for_a_home_made_image_that_can_get_one() {
    use shoal_model::messages::images::{CopyProgress, SecondCopy};
    let state = cluster("");
    let check = |catalogue: &Catalogue| {
        let service = state.services().next().unwrap();
        match orders::second_copy(&state, catalogue, &Downloads::default(), service) {
            SecondCopy::Missing { progress, .. } => Some(progress),
            SecondCopy::Done | SecondCopy::Unknown => None,
        }
    };
    for holdings in ["", "3pp", "3pM 1pc", "3pM 4pc", "3oM"] {
        assert_eq!(check(&catalogue(holdings)), None, "{holdings}");
    }
    assert_eq!(check(&catalogue("3pM")), Some(CopyProgress::Ordered));
    let mut alone = catalogue("1pM");
    assert_eq!(check(&alone), Some(CopyProgress::Ordered));
    alone.forget(node(2), 0);
    assert_eq!(check(&alone), Some(CopyProgress::Impossible));
}

/// Returns a catalogue in which node 1 built image `x` at time 5, for a platform that the nodes
/// can't run. The index `p` of that image also contains image `a`, which the nodes can run.
fn with_index(holdings: &str) -> Catalogue {
    let foreign = HeldImage::clone(&catalogue("1xM5").list(node(1))[0]);
    let native = catalogue("1aM").list(node(1))[0].pin.clone();
    let index = IndexPin {
        digest: digest(b'p'),
        media_type: String::new(),
        bytes: 1,
        manifests: vec![native, foreign.pin.clone()],
    };
    let mut all = catalogue(holdings);
    all.put(
        node(1),
        0,
        vec![HeldImage { aliases: vec![digest(b'p')], index: Some(index), ..foreign }],
    );
    all
}

#[test]
fn an_image_for_several_platforms_replaces_an_older_one_for_any_of_them() {
    let found = names::resolve(&cluster(""), &with_index("2bM3"), node(2), &web()).unwrap();
    assert_eq!(found.claims.len(), 1);
    assert_eq!(found.index.unwrap().digest, digest(b'p'));
    let pinned = web().with_digest(digest(b'p'));
    let found = names::resolve(&cluster(""), &with_index(""), node(2), &pinned).unwrap();
    assert_eq!(found.index.unwrap().manifests.len(), 2);
}

#[test]
fn a_node_is_a_source_for_each_platform_that_it_keeps_until_it_is_forgotten() {
    let state = cluster("");
    let mut catalogue = with_index("");
    let want = DownloadState {
        image: digest(b'p'),
        name: web(),
        registry: RegistryUse::Unable,
        starved: false,
        dropped: Vec::new(),
    };
    let plan = Downloads::default().guide((&state, &catalogue), node(3), &want, true, 0).unwrap();
    assert_eq!(plan.sources.iter().map(|source| source.node_id).collect::<Vec<_>>(), [node(1)]);
    let spares = orders::orders(&state, &catalogue, &Downloads::default(), node(2)).spares;
    assert_eq!(spares.len(), 1);
    catalogue.forget(node(1), 0);
    assert!(b"pax".iter().all(|letter| catalogue.holders(&digest(*letter)).next().is_none()));
}
