//! Keeps the fields of a service that an older Docker client does not know.
//!
//! `docker service update` reads the spec into the client's own types, changes it, and sends all of
//! it back. A field that is newer than the client is lost in this round trip. Without this module,
//! adding a label would remove a database's `Subpath`, or a task's `NoNewPrivileges`.
//!
//! The version of each field is from the history of Docker's API. Fields from before 1.40, which is
//! Docker 19.03, are not listed.

use super::task_spec;
use crate::version::ApiVersion;
use shoal_model::TaskSpec;
use shoal_wire::docker::mount::Mount;
use shoal_wire::docker::task_spec as wire;
use shoal_wire::go::is_default;

/// Fills in each field of `sent` that is empty and newer than `client` with its stored value.
pub(crate) fn keep_unknown_fields(
    sent: &mut wire::TaskSpec,
    stored: &TaskSpec,
    client: ApiVersion,
) {
    let stored = task_spec::write(stored);
    keep_in_container(&mut sent.container_spec, stored.container_spec, client);

    let placement = sent.placement.get_or_insert_default();
    let max_replicas = stored.placement.unwrap_or_default().max_replicas;
    keep(client, 40, &mut placement.max_replicas, max_replicas);

    let resources = sent.resources.get_or_insert_default();
    let stored = stored.resources.unwrap_or_default();
    keep(client, 41, &mut resources.limits.pids, stored.limits.pids);
    keep(client, 52, &mut resources.memory_swappiness, stored.memory_swappiness);
    // A swap limit is valid only together with a memory limit.
    if resources.limits.memory_bytes != 0 {
        keep(client, 52, &mut resources.swap_bytes, stored.swap_bytes);
    }
}

fn keep_in_container(
    sent: &mut wire::ContainerSpec,
    stored: wire::ContainerSpec,
    client: ApiVersion,
) {
    keep(client, 40, &mut sent.sysctls, stored.sysctls);
    keep(client, 41, &mut sent.capability_add, stored.capability_add);
    keep(client, 41, &mut sent.capability_drop, stored.capability_drop);
    keep(client, 41, &mut sent.ulimits, stored.ulimits);
    keep(client, 46, &mut sent.oom_score_adj, stored.oom_score_adj);
    if let Some(stored) = stored.privileges {
        let sent = sent.privileges.get_or_insert_default();
        keep(client, 44, &mut sent.no_new_privileges, stored.no_new_privileges);
        keep(client, 44, &mut sent.seccomp, stored.seccomp);
        keep(client, 44, &mut sent.app_armor, stored.app_armor);
    }
    if let Some(stored) = stored.healthcheck {
        for sent in sent.healthcheck.iter_mut().chain(&mut sent.healthcheck_alias) {
            keep(client, 44, &mut sent.start_interval, stored.start_interval);
        }
    }
    for stored in stored.mounts {
        let is_same = |sent: &&mut Mount| {
            (sent.kind, &sent.source, &sent.target) == (stored.kind, &stored.source, &stored.target)
        };
        if let Some(sent) = sent.mounts.iter_mut().find(is_same) {
            keep_in_mount(sent, stored, client);
        }
    }
}

fn keep_in_mount(sent: &mut Mount, stored: Mount, client: ApiVersion) {
    let (bind, before) = (&mut sent.bind_options, stored.bind_options);
    keep(client, 40, &mut bind.non_recursive, before.non_recursive);
    keep(client, 42, &mut bind.create_mountpoint, before.create_mountpoint);
    if sent.read_only {
        keep(client, 44, &mut bind.read_only_non_recursive, before.read_only_non_recursive);
        keep(client, 44, &mut bind.read_only_force_recursive, before.read_only_force_recursive);
    }
    keep(client, 45, &mut sent.volume_options.subpath, stored.volume_options.subpath);
    keep(client, 46, &mut sent.tmpfs_options.options, stored.tmpfs_options.options);
    keep(client, 48, &mut sent.image_options.subpath, stored.image_options.subpath);
}

/// Restores an empty field to its stored value if the client predates API version `1.<minor>`,
/// which introduced that field.
fn keep<T: Default + PartialEq>(client: ApiVersion, minor: u32, sent: &mut T, stored: T) {
    if client.before(minor) && is_default(sent) {
        *sent = stored;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::tests::read;
    use serde_json::{Value, json};

    fn stored() -> TaskSpec {
        let spec = json!({
            "ContainerSpec": {
                "Image": "db",
                "Sysctls": { "net.core.somaxconn": "512" },
                "CapabilityAdd": ["CAP_CHOWN"],
                "CapabilityDrop": ["ALL"],
                "Ulimits": [{ "Name": "nofile", "Soft": 1, "Hard": 2 }],
                "OomScoreAdj": 5,
                "Privileges": {
                    "NoNewPrivileges": true,
                    "Seccomp": { "Mode": "unconfined" },
                    "AppArmor": { "Mode": "disabled" },
                },
                "Healthcheck": { "Test": ["CMD", "true"], "StartInterval": 1_000_000_000 },
                "Mounts": [
                    { "Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": { "Subpath": "pg" } },
                    { "Type": "bind", "Source": "/a", "Target": "/a", "ReadOnly": true,
                      "BindOptions": { "CreateMountpoint": true, "ReadOnlyForceRecursive": true } },
                    { "Type": "tmpfs", "Target": "/t", "TmpfsOptions": { "Options": [["exec"]] } },
                    { "Type": "image", "Source": "site", "Target": "/s", "ReadOnly": true, "ImageOptions": { "Subpath": "www" } },
                ],
            },
            "Placement": { "MaxReplicas": 1 },
            "Resources": { "Limits": { "MemoryBytes": 1 << 30, "Pids": 9 }, "SwapBytes": 0, "MemorySwappiness": 1 },
        });
        read(&spec, task_spec::read).unwrap().0
    }

    /// Returns [`stored`] as it is sent back by an old client that drops all of the listed fields.
    fn echo() -> Value {
        json!({
            "ContainerSpec": {
                "Image": "db",
                "Healthcheck": { "Test": ["CMD", "true"] },
                "Mounts": [
                    { "Type": "volume", "Source": "data", "Target": "/data" },
                    { "Type": "bind", "Source": "/a", "Target": "/a", "ReadOnly": true },
                    { "Type": "tmpfs", "Target": "/t" },
                    { "Type": "image", "Source": "site", "Target": "/s", "ReadOnly": true },
                ],
            },
            "Resources": { "Limits": { "MemoryBytes": 1 << 30 } },
        })
    }

    fn update(sent: &Value, client: ApiVersion) -> TaskSpec {
        let updated = read(sent, |mut sent, at| {
            keep_unknown_fields(&mut sent, &stored(), client);
            task_spec::read(sent, at)
        });
        updated.unwrap().0
    }

    #[test]
    fn an_old_client_changes_nothing_that_it_does_not_know() {
        assert_eq!(update(&echo(), ApiVersion(39)), stored());
    }

    #[test]
    fn a_client_removes_the_fields_that_it_knows() {
        let as_sent = read(&echo(), task_spec::read).unwrap().0;
        assert_eq!(update(&echo(), ApiVersion::default()), as_sent);
        let container = update(&echo(), ApiVersion(41)).container;
        assert!(container.cap_drop.is_empty() && container.no_new_privileges);
    }

    #[test]
    fn a_field_goes_with_the_mount_or_the_limit_that_it_belongs_to() {
        let mut sent = echo();
        sent["ContainerSpec"]["Mounts"][0]["Source"] = json!("other");
        sent["ContainerSpec"]["Mounts"][1]["ReadOnly"] = json!(false);
        sent["Resources"] = json!({});
        let updated = task_spec::write(&update(&sent, ApiVersion(41)));
        assert_eq!(updated.resources.unwrap().swap_bytes, None);
        let mounts = updated.container_spec.mounts;
        assert_eq!(mounts[0].volume_options.subpath, "");
        assert!(!mounts[1].bind_options.read_only_force_recursive);
    }
}
