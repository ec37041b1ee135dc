//! The sentences about the objects of one engine: containers, images, volumes, networks and the
//! daemon itself.

use super::facts::{Facts, Told, capitalized, short};
use shoal_model::monitoring::event::{EventType, SERVICE_NAME_LABEL};
use shoal_wire::v1::event::Tone::{Bad, Good, Neutral, Warning};

pub(super) fn container(facts: &Facts<'_>) -> Option<Told> {
    // The name of a task's container ends with the task's id, so the sentence names the service
    // instead.
    let it = match facts.get(SERVICE_NAME_LABEL) {
        Some(service) => format!("a container of service {service}{}", facts.on_node()),
        None => format!("container {}{}", facts.name(), facts.on_node()),
    };
    let code = facts.with_exit_code();
    let (tone, text) = match facts.action() {
        "prune" => return object(facts),
        "create" => (Neutral, format!("{it} was created")),
        "start" => (Neutral, format!("{it} started")),
        "restart" => (Neutral, format!("{it} was restarted")),
        "stop" => (Neutral, format!("{it} was stopped")),
        "kill" => (Neutral, format!("{it} was sent signal {}", facts.get("signal").unwrap_or("?"))),
        // Exit codes 137 and 143 come from SIGKILL and SIGTERM, which a normal stop sends, so they
        // get a neutral tone.
        "die" if matches!(facts.get("exitCode"), Some("0" | "137" | "143")) => {
            (Neutral, format!("{it} ended{code}"))
        }
        "die" => (Warning, format!("{it} ended{code}")),
        "oom" => (Bad, format!("{it} ran out of memory{}", facts.with_shortage())),
        "fork_refused" => {
            let why = facts.with_shortage();
            (Bad, format!("{it} could not start a process or a thread{why}; see `--limit-pids`"))
        }
        "out_of_processes" => {
            (Bad, format!("{it} was killed, because it was exhausting the node's process limit"))
        }
        "destroy" => (Neutral, format!("{it} was removed")),
        "pause" => (Neutral, format!("{it} was paused")),
        "unpause" => (Neutral, format!("{it} was resumed")),
        "rename" => {
            let old = facts.get("oldName").unwrap_or("?").trim_start_matches('/');
            (Neutral, format!("{it} was renamed from {old}"))
        }
        "update" => (Neutral, format!("{it} got new settings")),
        "health_status: healthy" => (Good, format!("{it} passed its health check")),
        "health_status: unhealthy" => (Bad, format!("{it} failed its health check")),
        "health_status" | "health_status: starting" => {
            (Neutral, format!("{it} is waiting for its health check"))
        }
        "exec_create" => (Neutral, format!("an exec instance was created in {it}")),
        "exec_start" => (Neutral, format!("a command was run in {it}")),
        "exec_die" => (Neutral, format!("a command in {it} ended{code}")),
        "exec_detach" => (Neutral, format!("a client detached from a command in {it}")),
        "attach" => (Neutral, format!("a client attached to {it}")),
        "detach" => (Neutral, format!("a client detached from {it}")),
        "resize" => (Neutral, format!("the terminal of {it} was resized")),
        "top" => (Neutral, format!("the processes of {it} were listed")),
        "archive-path" => (Neutral, format!("files were copied out of {it}")),
        "extract-to-dir" => (Neutral, format!("files were copied into {it}")),
        "export" => (Neutral, format!("the files of {it} were exported")),
        "commit" => (Neutral, format!("an image was created from {it}")),
        "port-forward" => {
            let port = facts.get("port").unwrap_or("?");
            (Neutral, format!("a connection was forwarded to port {port} of {it}"))
        }
        _ => return None,
    };
    Some((tone, capitalized(&text) + "."))
}

/// Returns the sentence for an event about an image, a volume, a network or the builder.
pub(super) fn object(facts: &Facts<'_>) -> Option<Told> {
    let kind = facts.event.kind.as_str();
    let on_node = facts.on_node();
    let it = format!("{kind} {}", facts.name());
    let container = facts.get("container").map(|id| format!("container {}", short(id)));
    let container = container.as_deref().unwrap_or("a container");
    let text = match facts.action() {
        "prune" if facts.event.kind == EventType::Builder => {
            "the build cache was pruned".to_owned()
        }
        "prune" => format!("unused {kind}s were removed"),
        "create" => format!("{it} was created"),
        "destroy" | "delete" => format!("{it} was deleted"),
        "mount" => format!("{it} was mounted in {container}"),
        "unmount" => format!("{it} was unmounted from {container}"),
        "connect" => format!("{container} joined {it}"),
        "disconnect" => format!("{container} left {it}"),
        "pull" => format!("{it} was pulled"),
        "push" => format!("{it} was pushed"),
        "tag" => format!("{it} was tagged"),
        "untag" => format!("a tag of {it} was removed"),
        "load" => format!("{it} was loaded from an archive"),
        "save" => format!("{it} was saved to an archive"),
        "import" => format!("{it} was imported"),
        _ => return None,
    };
    Some((Neutral, format!("{}{on_node}.", capitalized(&text))))
}

pub(super) fn daemon(facts: &Facts<'_>) -> Option<Told> {
    let on_node = facts.on_node();
    Some(match facts.action() {
        "start" => (Neutral, format!("The daemon{on_node} started.")),
        "reload" => (Neutral, format!("The daemon{on_node} reloaded its settings.")),
        "events_lost" => {
            let count = facts.get("count").unwrap_or("some");
            (Warning, format!("The daemon{on_node} could not record {count} of its events."))
        }
        _ => return None,
    })
}
