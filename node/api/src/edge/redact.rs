//! Removes everything that may contain a password from the values returned to a read-only caller.
//!
//! Each function builds a new value from the fields that are known to be harmless. A field that is
//! added later is therefore either hidden until it is listed here, or causes a compile error.
//! Labels are shown, because service discovery needs them. Task and container errors are hidden,
//! because they can include commands, mount options and probe output.

use crate::caller::Caller;
use shoal_engine::info::{Health, VolumeInfo};
use shoal_engine::{ContainerConfig, ContainerInfo, Event, EventType, HostConfig, LogConfig};
use shoal_model::Labels;
use shoal_model::control::redact::{Redact as _, hidden};
use shoal_model::control::{ControlResponse, WatchEvent};
use shoal_wire::docker::system::SwarmInfo;
use shoal_wire::v1::status::Status;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The service event attribute that contains the reason why the leader changed the service.
const REASON_ATTRIBUTE: &str = "reason";

/// A value of this node that has a redacted form for read-only callers.
/// [`shoal_model::control::redact`] redacts the values that come from the managers.
pub(crate) trait Redact {
    fn redacted(self) -> Self;
}

impl Caller {
    /// The value as this caller may see it.
    pub(crate) fn visible<T: Redact>(&self, value: T) -> T {
        if self.is_reader() { value.redacted() } else { value }
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redacted(self) -> Self {
        self.into_iter().map(T::redacted).collect()
    }
}

impl<T: Redact + Clone> Redact for Arc<T> {
    fn redacted(self) -> Self {
        Self::new(Self::unwrap_or_clone(self).redacted())
    }
}

/// Redacts a response frame from the managers for a read-only caller. Returns `None` for frame
/// kinds that no read-only route requests.
pub(crate) fn frame(frame: ControlResponse) -> Option<ControlResponse> {
    use ControlResponse as Frame;
    Some(match frame {
        Frame::Cluster(it) => Frame::Cluster(it.redacted()),
        Frame::Service(it) => Frame::Service(it.redacted()),
        Frame::Services(it) => Frame::Services(it.redacted()),
        Frame::Task(it) => Frame::Task(it.redacted()),
        Frame::Tasks(it) => Frame::Tasks(it.redacted()),
        Frame::Volume(it) => Frame::Volume(it.redacted()),
        Frame::Volumes(it) => Frame::Volumes(it.redacted()),
        Frame::Routes(it) => Frame::Routes(it.redacted()),
        Frame::Secrets(it) => Frame::Secrets(it.redacted()),
        Frame::Certificates(all) => Frame::Certificates(all.redacted()),
        Frame::DnsRecords(view) => Frame::DnsRecords(view.redacted()),
        Frame::Issuers(issuers) => Frame::Issuers(issuers.redacted()),
        Frame::Entrance(view) => Frame::Entrance(view.redacted()),
        Frame::End
        | Frame::SecretFound(_)
        | Frame::Node(_)
        | Frame::Nodes(_)
        | Frame::Network(_)
        | Frame::Networks(_)
        | Frame::Silences(_)
        | Frame::Stacks(_)
        | Frame::Previews(_)
        | Frame::NetworkCheck(_) => frame,
        _ => return None,
    })
}

impl Redact for WatchEvent {
    fn redacted(self) -> Self {
        shoal_model::control::redact::Redact::redacted(self)
    }
}

impl Redact for Status {
    fn redacted(mut self) -> Self {
        self.conditions.iter_mut().for_each(|condition| condition.quote.clear());
        self
    }
}

impl Redact for SwarmInfo {
    fn redacted(self) -> Self {
        Self { error: hidden(&self.error), ..self }
    }
}

impl Redact for ContainerInfo {
    fn redacted(mut self) -> Self {
        self.state.error = hidden(&self.state.error);
        self.state.health = self.state.health.map(|health| Health { log: Vec::new(), ..health });
        // The remaining fields are safe to show, because they are ids, addresses and paths that the
        // engine has chosen.
        Self { config: self.config.redacted(), path: String::new(), args: Vec::new(), ..self }
    }
}

impl Redact for ContainerConfig {
    fn redacted(self) -> Self {
        let host = HostConfig {
            network_mode: self.host.network_mode,
            port_bindings: self.host.port_bindings,
            publish_all_ports: self.host.publish_all_ports,
            restart_policy: self.host.restart_policy,
            auto_remove: self.host.auto_remove,
            privileged: self.host.privileged,
            cap_add: self.host.cap_add,
            cap_drop: self.host.cap_drop,
            read_only_rootfs: self.host.read_only_rootfs,
            resources: self.host.resources,
            log: LogConfig { driver: self.host.log.driver, ..LogConfig::default() },
            ..HostConfig::default()
        };
        Self {
            image: self.image,
            hostname: self.hostname,
            domainname: self.domainname,
            user: self.user,
            tty: self.tty,
            labels: self.labels,
            exposed_ports: self.exposed_ports,
            network_disabled: self.network_disabled,
            endpoints: self.endpoints,
            networks: self.networks,
            off_default_bridge: self.off_default_bridge,
            off_none: self.off_none,
            owner: self.owner,
            host,
            ..Self::default()
        }
    }
}

impl Redact for VolumeInfo {
    fn redacted(self) -> Self {
        Self { options: Labels::new(), ..self }
    }
}

impl Redact for Event {
    fn redacted(mut self) -> Self {
        self.command = None;
        self.action = visible_action(&self.action).to_owned();
        // In the journals of 0.1.0, the reason of a service's event may quote a registry, so it is
        // removed.
        if self.kind == EventType::Service {
            self.attributes.remove(REASON_ATTRIBUTE);
        }
        // The event of a reload lists the daemon's settings, so only the name is kept.
        if self.kind == EventType::Daemon {
            self.attributes.retain(|key, _| key == "name");
        }
        self
    }
}

/// In journals written by 0.1.0, an exec event's action includes the exec's program. So only the
/// first word of an unknown action is kept.
fn visible_action(action: &str) -> &str {
    if ["health_status: healthy", "health_status: unhealthy"].contains(&action) {
        return action;
    }
    action.split([':', ' ']).next().unwrap_or_default()
}

/// Rewrites a read-only caller's filters on hidden text so that they match nothing. A node applies
/// filters before it selects the newest events, so otherwise the caller could confirm a guess at
/// the hidden text from which events are missing.
pub(crate) fn event_filters(filters: &mut BTreeMap<String, Vec<String>>) {
    for (key, values) in filters {
        let is_hidden = |value: &str| match key.as_str() {
            "event" => visible_action(value) != value,
            "label" => value.split_once('=').is_some_and(|(name, _)| name == REASON_ATTRIBUTE),
            _ => false,
        };
        values.iter_mut().filter(|value| is_hidden(value)).for_each(|value| *value = hidden(value));
    }
}
