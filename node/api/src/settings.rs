//! The daemon's configuration, as `/info` shows it.

use serde_json::{Value, json};
use shoal_image::RegistrySettings;

/// The settings in force. A reload changes them.
#[derive(Debug, Clone, Default)]
pub struct DaemonSettings {
    /// Stays the same for as long as the data root exists.
    pub id: String,
    pub debug: bool,
    pub experimental: bool,
    /// Advertise the classic builder to clients.
    pub classic_builder: bool,
    pub live_restore: bool,
    pub labels: Vec<String>,
    pub registries: RegistrySettings,
}

impl DaemonSettings {
    pub(crate) fn show(&self, info: &mut Value) {
        let [http, https, except] = self.registries.proxies.shown();
        info["ID"] = json!(self.id);
        info["Debug"] = json!(self.debug);
        info["ExperimentalBuild"] = json!(self.experimental);
        info["LiveRestoreEnabled"] = json!(self.live_restore);
        info["Labels"] = json!(self.labels);
        info["HttpProxy"] = json!(http);
        info["HttpsProxy"] = json!(https);
        info["NoProxy"] = json!(except);
        info["RegistryConfig"] = registry_config(&self.registries);
    }
}

fn registry_config(registries: &RegistrySettings) -> Value {
    let mirrors: Vec<String> = registries.mirrors.iter().map(ToString::to_string).collect();
    let mut subnets = vec!["::1/128".to_owned(), "127.0.0.0/8".to_owned()];
    subnets.extend(registries.insecure_subnets.iter().map(ToString::to_string));
    let mut indexes = json!({
        "docker.io": { "Name": "docker.io", "Mirrors": mirrors, "Secure": true, "Official": true },
    });
    for host in &registries.insecure_hosts {
        indexes[host] = json!({ "Name": host, "Mirrors": [], "Secure": false, "Official": false });
    }
    json!({ "InsecureRegistryCIDRs": subnets, "IndexConfigs": indexes, "Mirrors": mirrors })
}
