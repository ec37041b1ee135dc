//! Tests of the sentences.

use super::tell;
use shoal_model::monitoring::condition::ConditionKind;
use shoal_model::monitoring::event::{Event, EventType, SERVICE_NAME_LABEL, Scope};
use shoal_model::{NodeId, Timestamp};
use shoal_wire::v1::event::Tone;
use std::collections::BTreeSet;

const UNKNOWN: &str = "The event";

fn node_id() -> NodeId {
    NodeId::from_bits(u128::MAX / 3)
}

/// `attributes` are pairs such as `name=web`, with commas between them.
fn event(kind: EventType, scope: Scope, action: &str, attributes: &str) -> Event {
    let event = Event { scope, ..Event::new(kind, action, "id", Timestamp(1)) };
    let pairs = attributes.split(',').filter_map(|pair| pair.split_once('='));
    pairs.fold(event, |event, (key, value)| event.with(key, value))
}

fn told(event: &Event) -> (Tone, String) {
    let name = |id: NodeId| (id == node_id()).then(|| "worker2".to_owned());
    let sentence = tell(event, Some("worker1"), &name);
    (sentence.tone, sentence.text)
}

fn of_cluster(kind: EventType, action: &str, attributes: &str) -> (Tone, String) {
    told(&event(kind, Scope::Swarm, action, attributes))
}

#[test]
fn every_condition_has_its_own_sentences_for_its_beginning_and_its_end() {
    let mut seen = BTreeSet::new();
    for kind in ConditionKind::ALL {
        for action in ["begin", "end"] {
            let (_, text) =
                of_cluster(EventType::Condition, action, &format!("kind={kind},name=x"));
            assert!(!text.starts_with(UNKNOWN) && text.ends_with('.'), "{kind} {action}: {text}");
            assert!(seen.insert(text), "{kind} {action} repeats a sentence");
        }
    }
}

#[test]
fn a_late_backup_names_its_volume_or_the_cluster() {
    let late = "kind=backup_late,name=shop_pgdata,severity=warning";
    let mut event = event(EventType::Condition, Scope::Swarm, "begin", late);
    let text = "The backup of volume shop_pgdata is late or has failed.";
    assert_eq!(told(&event), (Tone::Warning, text.to_owned()));
    event.actor_id = "backup_late/cluster".to_owned();
    assert_eq!(told(&event).1, "The backup of the cluster's state is late or has failed.");
}

#[test]
fn every_action_that_is_recorded_has_a_sentence() {
    let container = "create start restart stop kill die oom destroy pause unpause rename update \
        health_status exec_create exec_start exec_die exec_detach attach detach resize top \
        archive-path extract-to-dir export commit port-forward prune";
    let task = "run assigned running crashed stopping complete shutdown failed rejected orphaned";
    let stack = "deploy rollback promote rolling_back completed failed remove";
    let local = [
        (EventType::Container, container),
        (EventType::Image, "create pull push tag untag delete load save import prune"),
        (EventType::Volume, "create destroy mount unmount prune"),
        (EventType::Network, "create destroy connect disconnect prune"),
        (EventType::Builder, "prune"),
        (EventType::Daemon, "start reload events_lost"),
    ];
    let objects = [
        EventType::Service,
        EventType::Node,
        EventType::Network,
        EventType::Volume,
        EventType::Secret,
        EventType::Config,
    ];
    let mut cluster = vec![(EventType::Task, task), (EventType::Stack, stack)];
    cluster.extend(objects.map(|kind| (kind, "create update remove")));
    for (scope, rows) in [(Scope::Local, local.to_vec()), (Scope::Swarm, cluster)] {
        for (kind, actions) in rows {
            for action in actions.split_whitespace() {
                let (_, text) = told(&event(kind, scope, action, "name=x,restores=1"));
                assert!(!text.starts_with(UNKNOWN) && text.ends_with('.'), "{text}");
            }
        }
    }
}

#[test]
fn an_event_of_a_newer_version_is_still_readable() {
    let (_, text) = of_cluster(EventType::Condition, "begin", "kind=too_warm,name=shop");
    assert_eq!(text, "The event \"too warm begin\" happened to shop on node worker1.");
}

#[test]
fn an_update_tells_each_change_and_has_the_gravest_tone() {
    let changes =
        "name=web,image.old=shop:2@sha256:ab,image.new=shop:1,updatestate.new=rollback_started";
    let text = "The image of service web changed from shop:2 to shop:1. \
        The update of service web is being rolled back.";
    assert_eq!(of_cluster(EventType::Service, "update", changes), (Tone::Warning, text.to_owned()));
    let (_, text) = of_cluster(EventType::Service, "update", &changes.replace("shop:2", "shop:1"));
    assert!(text.starts_with("Service web is reverting to the previous build"), "{text}");
}

#[test]
fn a_restore_names_its_backup() {
    let facts = "name=data,operation=restore,snapshot=0123456789abcdef";
    let (_, text) = of_cluster(EventType::Volume, "update", facts);
    assert!(text.starts_with("Volume data was restored from the backup 01234567"), "{text}");
}

#[test]
fn a_canary_is_no_paused_update() {
    let changes = "name=web,canary.new=10,updatestate.new=paused,routes.old=0,routes.new=1";
    let text = "Service web now has 1 route. The canary of service web gets 10 % of the requests.";
    assert_eq!(of_cluster(EventType::Service, "update", changes), (Tone::Neutral, text.to_owned()));
}

#[test]
fn names_stand_in_place_of_the_ids_of_nodes() {
    let id = node_id();
    let global = format!("name=agent.{id},{SERVICE_NAME_LABEL}=agent,exitCode=3");
    let text = "The task of service agent crashed on node worker1 with exit code 3.";
    assert_eq!(of_cluster(EventType::Task, "crashed", &global), (Tone::Bad, text.to_owned()));
    let moved = format!("name=web,reason=a task is moving to node `{id}`");
    let (_, text) = of_cluster(EventType::Service, "update", &moved);
    assert_eq!(text, "Service web was updated. The reason: a task is moving to node `worker2`.");
}

#[test]
fn the_command_of_an_exec_is_not_told() {
    let exec =
        event(EventType::Container, Scope::Local, "exec_start", "name=db").running("hunter2");
    assert_eq!(told(&exec).1, "A command was run in container db on node worker1.");
}
