//! Rows of containers.

use super::human::{self, short_id};
use super::list::Column;
use crate::json::{fields, items, number, text};
use crate::local_time;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use std::net::IpAddr;

pub(crate) const COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("PORTS", "Ports"),
    ("NAMES", "Names"),
];

/// Characters of a command and of a mount in a table, as docker's.
const COMMAND_WIDTH: usize = 20;
const MOUNT_WIDTH: usize = 15;

/// The template that `--format raw` stands for.
pub(crate) fn raw_format(quiet: bool, with_size: bool) -> String {
    if quiet {
        return "container_id: {{.ID}}".to_owned();
    }
    let size = if with_size { "size: {{.Size}}\n" } else { "" };
    [
        "container_id: {{.ID}}\nimage: {{.Image}}\ncommand: {{.Command}}\ncreated_at: {{.CreatedAt}}\n",
        "state: {{.State}}\nstatus: {{.Status}}\nnames: {{.Names}}\n",
        "labels:{{if .Labels}} {{.Labels}}{{end}}\nports:{{if .Ports}} {{.Ports}}{{end}}\n",
        size,
    ]
    .concat()
}

pub(crate) fn row(container: &Value, now: Timestamp, whole: bool) -> Value {
    let cut = |text: &str, width| human::ellipsis(text, if whole { usize::MAX } else { width });
    let (id, image) = (text(&container["Id"]), text(&container["Image"]));
    let image = match whole {
        true => image.to_owned(),
        false if short_id(image) == short_id(text(&container["ImageID"])) => short_id(image),
        false => {
            let name = image.split('@').next().unwrap_or(image);
            name.trim_start_matches("docker.io/").trim_start_matches("library/").to_owned()
        }
    };
    let created = Timestamp::from_seconds(number(&container["Created"]));
    // The other names are those of links.
    let names = items(&container["Names"]).iter().map(|name| text(name).trim_start_matches('/'));
    let names: Vec<_> = names.filter(|name| whole || !name.contains('/')).collect();
    let networks: Vec<_> =
        fields(&container["NetworkSettings"]["Networks"]).map(|(name, _)| name.as_str()).collect();
    let mounts = items(&container["Mounts"]);
    let source = |mount: &Value| match text(&mount["Name"]) {
        "" => cut(text(&mount["Source"]), MOUNT_WIDTH),
        name => cut(name, MOUNT_WIDTH),
    };
    let mut size = human::size(number(&container["SizeRw"]));
    if let root @ 1.. = number(&container["SizeRootFs"]) {
        size = format!("{size} (virtual {})", human::size(root));
    }
    let status = text(&container["Status"]);
    let health = ["unhealthy", "healthy", "starting"]
        .into_iter()
        .find(|word| status.strip_suffix(')').is_some_and(|rest| rest.ends_with(word)));
    json!({
        "ID": if whole { id.to_owned() } else { short_id(id) },
        "Image": image,
        "Command": format!("{:?}", cut(text(&container["Command"]), COMMAND_WIDTH)),
        "CreatedAt": local_time::absolute(created),
        "RunningFor": format!("{} ago", human::since(created, now)),
        "Status": status,
        "HealthStatus": health.unwrap_or_default(),
        "State": container["State"],
        "Platform": container["ImageManifestDescriptor"]["platform"],
        "Ports": ports(items(&container["Ports"])),
        "Names": names.join(","),
        "Labels": container["Labels"],
        "Networks": networks.join(","),
        "Mounts": mounts.iter().map(source).collect::<Vec<_>>().join(","),
        "LocalVolumes": mounts.iter().filter(|mount| mount["Driver"] == "local").count().to_string(),
        "Size": size,
    })
}

/// An address before a port: IPv6 has brackets.
pub(crate) fn host(ip: &str) -> String {
    if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() }
}

/// Neighbouring ports become a range. Those that have another number outside come last.
fn ports(ports: &[Value]) -> String {
    let mut ports: Vec<_> = ports.iter().collect();
    ports.sort_by_key(|port| {
        let ip = text(&port["IP"]).parse::<IpAddr>().ok();
        (number(&port["PrivatePort"]), ip, number(&port["PublicPort"]), text(&port["Type"]))
    });
    let (mut closed, mut open, mut mapped) = (Vec::new(), Vec::new(), Vec::new());
    for port in ports {
        let (inside, outside) = (number(&port["PrivatePort"]), number(&port["PublicPort"]));
        let place @ (ip, protocol) = (text(&port["IP"]), text(&port["Type"]));
        if !ip.is_empty() && inside != outside {
            mapped.push(format!("{}:{outside}->{inside}/{protocol}", host(ip)));
            continue;
        }
        match open.iter_mut().find(|(known, _, _)| *known == place) {
            None => open.push((place, inside, inside)),
            Some((_, _, last)) if *last + 1 == inside => *last = inside,
            Some(range) => closed.push(std::mem::replace(range, (place, inside, inside))),
        }
    }
    let ranges = closed.into_iter().chain(open).map(|((ip, protocol), first, last)| {
        let range = if first == last { first.to_string() } else { format!("{first}-{last}") };
        match ip {
            "" => format!("{range}/{protocol}"),
            _ => format!("{}:{range}->{range}/{protocol}", host(ip)),
        }
    });
    ranges.chain(mapped).collect::<Vec<_>>().join(", ")
}
