//! The bodies of the requests to Docker. They contain only the fields that a migration sets,
//! because Docker treats some empty values as explicit settings.

use super::objects::RestartPolicy;
use serde::Serialize;

macro_rules! requests {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        pub(super) struct $name { $($(#[$meta])* pub(super) $field: $type),* }
    )*};
}

requests! {
    NewContainer { image: String, entrypoint: [&'static str; 1], host_config: NewHostConfig }
    NewHostConfig { binds: Vec<String>, network_mode: &'static str }
    ContainerUpdate { restart_policy: RestartPolicy }
    NewService { name: &'static str, task_template: NewTask }
    NewTask {
        container_spec: NewContainerSpec,
        placement: NewPlacement,
        restart_policy: NewRestartPolicy,
    }
    NewContainerSpec {
        image: String,
        command: [&'static str; 2],
        stop_signal: &'static str,
        mounts: Vec<NewMount>,
        secrets: [NewSecretFile; 1],
    }
    NewPlacement { constraints: [String; 1] }
    NewRestartPolicy { condition: &'static str }
    NewMount {
        #[serde(rename = "Type")]
        kind: &'static str,
        source: &'static str,
        target: &'static str,
        read_only: bool,
    }
    NewSecretFile {
        #[serde(rename = "SecretID")]
        secret_id: String,
        secret_name: String,
        file: NewFile,
    }
    NewFile {
        name: &'static str,
        #[serde(rename = "UID")]
        uid: &'static str,
        #[serde(rename = "GID")]
        gid: &'static str,
        mode: u32,
    }
}
