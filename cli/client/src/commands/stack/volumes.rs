//! A volume gets its options when a node creates it, and keeps them.

use crate::client::Client;
use crate::compose::{LABEL_STACK, Service};
use crate::json::{fields, items, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The volumes of other nodes are known only by the `deployed` services that mount them.
pub(super) async fn warn_of_changes(client: &Client, services: &[Service], deployed: &[Value]) {
    let wanted: BTreeMap<_, _> = services.iter().flat_map(|it| declared(&it.spec)).collect();
    if wanted.is_empty() {
        return;
    }
    // This only feeds a warning, so errors are ignored.
    let local = client.get(&["volumes"]).json::<Value>().await.unwrap_or_default();
    let local = items(&local["Volumes"]).iter().map(|it| (text(&it["Name"]), &it["Options"]));
    let changed: BTreeSet<_> = local
        .chain(deployed.iter().flat_map(|it| declared(&it["Spec"])))
        .filter(|(name, old)| wanted.get(name).is_some_and(|new| fields(new).ne(fields(old))))
        .map(|(name, _)| name)
        .collect();
    for name in changed {
        eprintln!(
            "WARNING: volume `{name}` keeps its old `driver_opts` on the nodes that have it: give it another name, \
             or remove the stack, and then the volume and its data with `shoal volume rm {name}` on each of them"
        );
    }
}

/// The name and the driver's options of each volume that a service mounts and that is not external.
fn declared(spec: &Value) -> impl Iterator<Item = (&str, &Value)> {
    items(&spec["TaskTemplate"]["ContainerSpec"]["Mounts"])
        .iter()
        .filter(|it| it["VolumeOptions"]["Labels"][LABEL_STACK].is_string())
        .map(|it| (text(&it["Source"]), &it["VolumeOptions"]["DriverConfig"]["Options"]))
}
