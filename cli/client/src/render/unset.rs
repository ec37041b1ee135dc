//! Makes the cluster's objects look to a template as Docker's Go types do: adds the fields that the
//! API omits, and formats durations.

use super::pretty::go_duration;
use crate::json::number;
use serde_json::{Value, json};

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Switch,
    Number,
    List,
    Map,
    Pointer,
    Duration,
    DurationPointer,
}

/// The fields that may need filling in. Each entry has the names under which a parent object
/// appears (empty for the top level), a kind, and the parent's fields of that kind.
const FIELDS: &[(&str, Kind, &str)] = &[
    ("", Kind::Pointer, "PreviousSpec UpdateStatus ServiceStatus JobStatus JobIteration"),
    ("", Kind::Pointer, "ManagerStatus"),
    ("", Kind::Text, "NodeID"),
    ("", Kind::Number, "Slot"),
    ("", Kind::List, "NetworksAttachments"),
    ("Spec", Kind::Text, "Name"),
    ("Spec", Kind::Pointer, "Driver Templating"),
    ("Spec PreviousSpec", Kind::Pointer, "UpdateConfig RollbackConfig EndpointSpec"),
    ("Mode", Kind::Pointer, "Replicated Global ReplicatedJob GlobalJob"),
    ("UpdateConfig RollbackConfig", Kind::Duration, "Delay Monitor"),
    ("UpdateConfig RollbackConfig", Kind::Text, "FailureAction Order"),
    ("UpdateStatus", Kind::Pointer, "CompletedAt"),
    ("Spec TaskTemplate", Kind::List, "Networks"),
    ("Spec TaskTemplate", Kind::Pointer, "LogDriver Placement Resources RestartPolicy"),
    ("Networks", Kind::List, "Aliases"),
    ("Networks", Kind::Map, "DriverOpts"),
    ("Resources", Kind::Pointer, "SwapBytes MemorySwappiness"),
    ("Limits Reservations", Kind::Number, "NanoCPUs MemoryBytes Pids"),
    ("Resources Reservations", Kind::List, "GenericResources"),
    ("RestartPolicy", Kind::DurationPointer, "Delay Window"),
    ("RestartPolicy", Kind::Pointer, "MaxAttempts"),
    ("Placement", Kind::List, "Constraints Preferences Platforms"),
    ("Placement", Kind::Number, "MaxReplicas"),
    ("ContainerSpec", Kind::Text, "Hostname Dir User StopSignal"),
    ("ContainerSpec", Kind::Switch, "TTY OpenStdin ReadOnly"),
    ("ContainerSpec", Kind::Number, "OomScoreAdj"),
    ("ContainerSpec", Kind::List, "Command Args Env Groups Mounts Hosts Secrets Configs"),
    ("ContainerSpec", Kind::List, "CapabilityAdd CapabilityDrop Ulimits"),
    ("ContainerSpec", Kind::Map, "Labels Sysctls"),
    ("ContainerSpec", Kind::Pointer, "Privileges Init Healthcheck"),
    ("ContainerSpec", Kind::DurationPointer, "StopGracePeriod"),
    ("Healthcheck", Kind::Duration, "Interval Timeout StartPeriod StartInterval"),
    ("Healthcheck", Kind::Number, "Retries"),
    ("DNSConfig", Kind::List, "Nameservers Search Options"),
    ("Mounts", Kind::Text, "Source"),
    ("Mounts", Kind::Switch, "ReadOnly"),
    ("Spec EndpointSpec Endpoint PortStatus", Kind::List, "Ports"),
    ("Endpoint", Kind::List, "VirtualIPs"),
    ("Ports", Kind::Text, "Name"),
    ("Ports", Kind::Number, "PublishedPort"),
    ("Status", Kind::Text, "Message Err"),
    ("Status", Kind::Pointer, "ContainerStatus"),
    ("ManagerStatus", Kind::Switch, "Leader"),
    ("Engine", Kind::Map, "Labels"),
];

/// Adds to a service, task, node, secret or config the missing fields that `template` uses, as
/// listed in `named`. Other objects are left unchanged.
pub(crate) fn fill(object: &mut Value, template: &str, named: &[String]) {
    let printed: Vec<&str> = template
        .split("{{")
        .filter_map(|rest| Some(rest.split_once("}}")?.0.trim_matches([' ', '-'])))
        .filter(|action| !action.contains([' ', '|']))
        .filter_map(|path| path.rsplit('.').next())
        .collect();
    if object["Version"]["Index"].is_number() {
        fill_in(object, "", named, &printed);
    }
}

fn fill_in(value: &mut Value, holder: &str, named: &[String], printed: &[&str]) {
    if let Value::Array(items) = value {
        items.iter_mut().for_each(|item| fill_in(item, holder, named, printed));
    }
    let Value::Object(fields) = value else { return };
    for (name, field) in fields.iter_mut() {
        fill_in(field, name, named, printed);
    }
    let own = FIELDS.iter().filter(|(holders, ..)| holders.split(' ').any(|part| part == holder));
    for (_, kind, names) in own {
        for name in names.split(' ') {
            let uses = named.iter().filter(|it| *it == name).count();
            let prints = printed.iter().filter(|it| **it == name).count();
            let present = fields.get(name).filter(|field| !field.is_null());
            if let Some(seen) = in_go(*kind, present, uses, prints) {
                fields.insert(name.to_owned(), seen);
            }
        }
    }
}

/// Converts a field to the text that Go would print, but only if the template does nothing except
/// print it. `if` and `json` need the original value.
fn in_go(kind: Kind, present: Option<&Value>, uses: usize, prints: usize) -> Option<Value> {
    let is_only_printed = prints == uses;
    Some(match (kind, present) {
        _ if uses == 0 => return None,
        (Kind::Duration | Kind::DurationPointer, Some(ns)) if is_only_printed => {
            json!(go_duration(number(ns)))
        }
        (Kind::Duration, None) if is_only_printed => json!("0s"),
        (Kind::Pointer | Kind::DurationPointer, None) if is_only_printed => json!("<nil>"),
        (Kind::Text, None) => json!(""),
        (Kind::Switch, None) => json!(false),
        (Kind::Number | Kind::Duration, None) => json!(0),
        (Kind::List, None) if prints > 0 => json!([]),
        (Kind::Map, None) if prints > 0 => json!({}),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::template::Format;

    fn render(template: &str) -> Option<String> {
        let mut service = json!({
            "Version": { "Index": 1 },
            "Spec": {
                "TaskTemplate": { "ContainerSpec": { "Mounts": [{ "Target": "/a" }] } },
                "UpdateConfig": { "Monitor": 5_000_000_000_u64 },
            },
        });
        let format = Format::parse(template).unwrap();
        fill(&mut service, template, format.fields());
        format.render(&service).ok()
    }

    #[test]
    fn unset_fields_print_as_in_go() {
        let container = "{{with .Spec.TaskTemplate.ContainerSpec}}";
        for (template, expected) in [
            ("{{.Env}} {{.Labels}} <{{.User}}> {{.TTY}} {{.Init}}", "[] map[] <> false <nil>"),
            ("{{json .Env}} {{json .User}} {{json .Init}}", r#"null "" null"#),
            ("{{range .Mounts}}{{.Target}} {{ .ReadOnly }}{{end}}", "/a false"),
            ("{{$.UpdateStatus}}", "<nil>"),
            ("{{if $.UpdateStatus}}{{$.UpdateStatus}}{{end}}", ""),
            ("{{$.Spec.UpdateConfig.Delay}} {{$.Spec.UpdateConfig.Monitor}}", "0s 5s"),
            ("{{json $.Spec.UpdateConfig.Monitor}}", "5000000000"),
        ] {
            let shown = render(&[container, template, "{{end}}"].concat());
            assert_eq!(shown.as_deref(), Some(expected), "{template}");
        }
        assert_eq!(render("{{.Spec.Env}}"), None);
        assert_eq!(render("{{.UpdateStatus.State}}"), None);
    }
}
