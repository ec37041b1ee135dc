//! Each test case lists the existing services, and the new specs in a request.

use super::step::SpecChange;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::spec::MountKind;
use shoal_model::spec::placement::Together;
use shoal_model::storage::host_path::{BindData, BindRule};
use shoal_model::volume::{CopyPolicy, Protection};
use shoal_model::{ServiceId, ServiceMode, ServiceSpec, Version, testing};
use shoal_store::{Entity, State};
use std::sync::Arc;
use std::time::Duration;

const DATA: [&str; 2] = ["data", "/srv/db"];

#[test]
fn the_step_to_a_second_writer_needs_the_users_word() {
    for (before, request) in [
        ("a_db 1", "a_db 2"),
        ("a_db 1 stopped", "a_db 2"),
        ("a_db 1", "b_db 1"),
        ("a_db 1", "other 1"),
        ("a_db 1", "a_db 1; a_other 1"),
        ("a_db 1; a_other 1 ro", "a_other 1"),
        ("a_db 1; a_other 0", "a_other 1"),
        ("a_db 1; a_dump 1", "a_db 2"),
        ("a_db 1; a_dump 1", "b_db 1; b_dump 1"),
        ("a_db 1 stopped; b_db 1", "a_db 1"),
        ("a_db 1 pruned", "a_one 1; a_two 1"),
        ("a_db 1 pruned", "a_new 2"),
        ("", "a_db 2 together"),
    ] {
        for data in DATA {
            let refusal = evaluate(data, before, request, true).unwrap_or_default();
            assert!(refusal.contains("`x-one-writer: false`"), "{data}: {before} -> {request}");
            assert_eq!(evaluate(data, before, &format!("{request} many"), true), None);
        }
    }
}

#[test]
fn replacing_a_writer_and_sharing_from_the_start_are_no_such_step() {
    for (before, request) in [
        ("", "a_web 1; a_cron 1"),
        ("a_db 1", "a_db 1; a_reader 3 ro"),
        ("a_db 1 pruned", "a_new 1"),
        ("a_web 3 pruned", "a_new 3"),
        ("a_db 1 stopped", "b_db 1"),
        ("a_web 2", "a_web 3"),
        ("a_web 2 stopped", "a_web 2"),
        ("a_web 1; a_cron 1", "a_third 1"),
        ("a_web 1; b_web 1", "b_web 1"),
        ("a_web 1 stopped; a_cron 1", "a_web 1"),
        ("a_web 1; b_web 1 stopped", "b_web 1"),
        ("a_web 1 many", "b_web 1"),
    ] {
        for data in DATA {
            assert_eq!(
                evaluate(data, before, request, true),
                None,
                "{data}: {before} -> {request}"
            );
        }
    }
    assert_eq!(evaluate("data", "", "web 3", true), None);
    assert_eq!(evaluate("data{{.Task.Slot}}", "db 1", "db 2", true), None);
}

#[test]
fn dockers_clients_are_refused_only_by_settings_that_swarm_lacks() {
    for (before, request, is_refused) in [
        ("db 1", "db 2", false),
        ("db 1", "other 1", false),
        ("db 1 copies", "db 2 copies", true),
        ("db 1 copies", "other 1", true),
        ("db 1 together", "db 2 together", true),
    ] {
        assert_eq!(evaluate("data", before, request, false).is_some(), is_refused, "{request}");
    }
}

#[test]
fn no_client_gives_a_known_database_a_second_server() {
    for (before, request, is_refused) in [
        ("db 1 mysql", "db 2 mysql", true),
        ("", "db 2 mysql", true),
        ("db 1 mysql", "other 1 mysql", true),
        ("", "a_db 1 mysql; a_other 1 mysql", true),
        ("db 1 mysql", "db 2 mysql many", false),
        ("db 2 mysql", "db 2 mysql", false),
        ("db 1 mysql; other 1 mysql", "other 1 mysql", false),
        ("db 1 mysql stopped", "other 1 mysql", false),
        ("a_db 1 mysql pruned", "a_new 1 mysql", false),
        ("db 1 mysql", "dump 1 mysql script", false),
    ] {
        for data in DATA {
            let refusal = evaluate(data, before, request, false);
            assert_eq!(refusal.is_some(), is_refused, "{data}: {before} -> {request}");
        }
    }
}

#[test]
fn an_earlier_version_does_not_bring_its_data_to_todays_replicas() {
    let restored =
        |today| shoal_model::service::history::restored(&spec("data", "db 1"), &today).mode;
    assert_eq!(restored(spec("{{.Task.Slot}}", "db 3")), ServiceMode::Replicated { replicas: 1 });
    assert_eq!(restored(spec("data", "db 3")), ServiceMode::Replicated { replicas: 3 });
}

/// Returns the refusal of the request, if any. The services in `before` are listed in the order of
/// their last change.
fn evaluate(data: &str, before: &str, request: &str, is_strict: bool) -> Option<String> {
    let (mut services, mut pruned) = (Vec::new(), Vec::new());
    for (number, line) in (1_u64..).zip(before.split_terminator(';')) {
        let mut service = testing::service(ServiceId::from_bits(number.into()), spec(data, line));
        service.meta.version = Version(number);
        if line.contains("stopped") {
            service.previous_spec = Some(Box::new(service.spec.clone()));
            service.spec.mode = ServiceMode::Replicated { replicas: 0 };
        }
        pruned.extend(line.contains("pruned").then_some(service.id));
        services.push(Entity::Service(Arc::new(service)));
    }
    let state = State::unchecked(services);
    let specs: Vec<_> = request.split(';').map(|line| spec(data, line)).collect();
    let change = SpecChange { state: &state, specs: specs.iter().collect(), pruned: &pruned };
    change.check(is_strict).err().map(|failure| failure.error.message)
}

/// Reads `[STACK_]NAME REPLICAS [WORD…]`.
fn spec(data: &str, line: &str) -> ServiceSpec {
    let words: Vec<_> = line.split_whitespace().collect();
    let has = |word| words.contains(&word);
    let mut spec = testing::mounting(words[0], &[(data, "/data")]);
    spec.mode = ServiceMode::Replicated { replicas: words[1].parse().unwrap() };
    spec.labels.extend(words[0].split_once('_').map(|it| (STACK_LABEL.into(), it.0.into())));
    spec.together = if has("together") { Together::Data } else { Together::Off };
    spec.task.container.command = Vec::from_iter(has("script").then(|| "sh".to_owned()));
    spec.task.container.args.clear();
    let mount = &mut spec.task.container.mounts[0];
    mount.read_only = has("ro");
    if has("mysql") {
        "/var/lib/mysql".clone_into(&mut mount.target);
    }
    if data.starts_with('/') {
        mount.kind = MountKind::Bind { source: data.to_owned(), propagation: Default::default() };
        let rule =
            BindRule { data: BindData::One, is_made_once: false, has_many_writers: has("many") };
        // A database gets no placement rule by default, because it is recognised without one.
        if has("many") || !has("mysql") {
            spec.task.binds.insert(mount.target.clone(), rule);
        }
        return spec;
    }
    let policy = spec.volumes.entry(data.to_owned()).or_default();
    policy.off.extend(has("many").then_some(Protection::OneWriter));
    policy.copies = has("copies").then_some(CopyPolicy {
        count: 1,
        every: Duration::from_secs(1),
        size_bytes: None,
        bytes_per_second_max: None,
        failover_within: None,
    });
    spec
}
