//! A volume gets its options when a node creates it, and keeps them.

use crate::client::Client;
use shoal_compose::{LABEL_STACK, Service};
use shoal_wire::docker::service::{self as docker, ServiceSpec};
use shoal_wire::docker::value::Labels;
use shoal_wire::docker::volume::VolumeList;
use std::collections::{BTreeMap, BTreeSet};

/// The volumes of other nodes are known only by the `deployed` services that mount them.
pub(super) async fn warnings(
    client: &Client,
    services: &[Service],
    deployed: &[docker::Service],
) -> Vec<String> {
    let wanted: BTreeMap<_, _> = services.iter().flat_map(|it| declared(&it.spec)).collect();
    if wanted.is_empty() {
        return Vec::new();
    }
    // This only feeds a warning, so errors are ignored.
    let local = client.get(&["volumes"]).json::<VolumeList>().await.unwrap_or_default();
    let local: Vec<_> =
        local.volumes.into_iter().map(|it| (it.name, it.options.unwrap_or_default())).collect();
    let local = local.iter().map(|(name, options)| (name.as_str(), options));
    let changed: BTreeSet<_> = local
        .chain(deployed.iter().flat_map(|it| declared(&it.spec)))
        .filter(|(name, old)| wanted.get(name).is_some_and(|new| new != old))
        .map(|(name, _)| name)
        .collect();
    let warning = |name| {
        format!(
            "volume `{name}` keeps its old `driver_opts` on the nodes that have it: give it another name, \
             or remove the stack, and then the volume and its data with `shoal volume rm {name}` on each of them"
        )
    };
    changed.into_iter().map(warning).collect()
}

/// The name and the driver's options of each volume that a service mounts and that is not external.
fn declared(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &Labels)> {
    let mounts = spec.task_template.container_spec.mounts.iter();
    let own = mounts.filter(|it| it.volume_options.labels.contains_key(LABEL_STACK));
    own.map(|it| (it.source.as_str(), &it.volume_options.driver_config.options))
}
