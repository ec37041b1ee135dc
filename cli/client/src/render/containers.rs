//! Rows of containers.

use super::human::{self, short_id};
use super::list::Column;
use crate::local_time;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_wire::docker::container::{ContainerSummary, MountPoint, PortSummary};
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

/// Maximum width of a command and of a mount in a table, as in Docker.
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

/// Returns a container's row, with either every field that a template may use, or only the fields
/// of [`COLUMNS`].
pub(crate) fn row(one: &ContainerSummary, now: Timestamp, whole: bool, all_fields: bool) -> Value {
    let cut = |text: &str, width| human::ellipsis(text, if whole { usize::MAX } else { width });
    let id = one.id.as_str();
    let image = one.image.as_str();
    let image = match whole {
        true => image.to_owned(),
        false if short_id(image) == short_id(&one.image_id) => short_id(image),
        false => {
            let name = image.split('@').next().unwrap_or(image);
            name.trim_start_matches("docker.io/").trim_start_matches("library/").to_owned()
        }
    };
    let created = Timestamp::from_seconds(one.created);
    // Names with a further slash are those of container links, and are shown only with `whole`.
    let names = one.names.iter().map(|name| name.trim_start_matches('/'));
    let names: Vec<_> = names.filter(|name| whole || !name.contains('/')).collect();
    let status = &one.status;
    let mut row = json!({
        "ID": if whole { id.to_owned() } else { short_id(id) },
        "Image": image,
        "Command": format!("{:?}", cut(&one.command, COMMAND_WIDTH)),
        "RunningFor": format!("{} ago", human::since(created, now)),
        "Status": status,
        "Ports": ports(&one.ports),
        "Names": names.join(","),
    });
    if !all_fields {
        return row;
    }
    let networks = one.network_settings.networks.keys();
    let mounts = &one.mounts;
    let source = |mount: &MountPoint| match mount.name.as_str() {
        "" => cut(&mount.source, MOUNT_WIDTH),
        name => cut(name, MOUNT_WIDTH),
    };
    let mut size = human::size(one.size_rw.unwrap_or(0));
    if let Some(root @ 1..) = one.size_root_fs {
        size = format!("{size} (virtual {})", human::size(root));
    }
    let health = ["unhealthy", "healthy", "starting"]
        .into_iter()
        .find(|word| status.strip_suffix(')').is_some_and(|rest| rest.ends_with(word)));
    let local = mounts.iter().filter(|mount| mount.driver == "local");
    row["CreatedAt"] = local_time::absolute(created).into();
    row["HealthStatus"] = health.unwrap_or_default().into();
    row["State"] = one.state.as_str().into();
    row["Platform"] = json!(one.image_manifest_descriptor.as_ref().map(|it| &it.platform));
    row["Labels"] = json!(one.labels);
    row["Networks"] = networks.map(String::as_str).collect::<Vec<_>>().join(",").into();
    row["Mounts"] = mounts.iter().map(source).collect::<Vec<_>>().join(",").into();
    row["LocalVolumes"] = local.count().to_string().into();
    row["Size"] = size.into();
    row
}

/// Formats an address to precede a port: an IPv6 address gets brackets.
pub(crate) fn host(ip: &str) -> String {
    if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() }
}

/// Formats ports, and merges consecutive ones into a range. Ports that are published under a
/// different number come last.
fn ports(ports: &[PortSummary]) -> String {
    let mut ports: Vec<_> = ports.iter().collect();
    ports.sort_by_key(|port| {
        let ip = port.ip.parse::<IpAddr>().ok();
        (port.private_port, ip, port.public_port, port.protocol.as_str())
    });
    let mut closed = Vec::new();
    let mut open = Vec::new();
    let mut mapped = Vec::new();
    for port in ports {
        let inside = u32::from(port.private_port);
        let outside = u32::from(port.public_port.unwrap_or(0));
        let place @ (ip, protocol) = (port.ip.as_str(), port.protocol.as_str());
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
