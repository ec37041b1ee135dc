//! The daemon's configuration, as `/info` shows it.

use shoal_image::RegistrySettings;
use shoal_wire::docker::system::{Info, Registry, RegistryConfig};

/// The settings in force. A reload changes them.
#[derive(Debug, Clone, Default)]
pub struct DaemonSettings {
    /// The daemon's id. It stays the same for as long as the data root exists.
    pub id: String,
    /// This node's name, as it appears in the author of an event (`USER@NODE`).
    pub hostname: String,
    pub debug: bool,
    pub experimental: bool,
    /// Advertise the classic builder to clients.
    pub classic_builder: bool,
    pub live_restore: bool,
    pub labels: Vec<String>,
    pub registries: RegistrySettings,
}

impl DaemonSettings {
    pub(crate) fn show(&self, info: &mut Info) {
        [info.http_proxy, info.https_proxy, info.no_proxy] = self.registries.proxies.shown();
        info.id = self.id.clone();
        info.debug = self.debug;
        info.experimental_build = self.experimental;
        info.live_restore_enabled = self.live_restore;
        info.labels = self.labels.clone();
        info.registry_config = registry_config(&self.registries);
    }
}

fn registry_config(registries: &RegistrySettings) -> RegistryConfig {
    let mirrors: Vec<String> = registries.mirrors.iter().map(ToString::to_string).collect();
    let mut subnets = vec!["::1/128".to_owned(), "127.0.0.0/8".to_owned()];
    subnets.extend(registries.insecure_subnets.iter().map(ToString::to_string));
    let hub = Registry {
        name: "docker.io".into(),
        mirrors: mirrors.clone(),
        secure: true,
        official: true,
    };
    let insecure = registries.insecure_hosts.iter();
    let insecure = insecure.map(|host| Registry { name: host.clone(), ..Registry::default() });
    let index_configs = [hub].into_iter().chain(insecure).map(|it| (it.name.clone(), it)).collect();
    RegistryConfig { insecure_subnets: subnets, index_configs, mirrors }
}
