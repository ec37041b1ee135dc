//! The `-rm` flags. Each accepts anything that identifies the item, including the value of its
//! `-add` flag, and fails if that matches nothing. Removals come before additions.

use super::endpoint::NetworkIds;
use super::{network, parse, route};
use crate::args::service::UpdateArgs;
use crate::error::{CliError, Result};
use shoal_model::spec::device::Device;
use shoal_wire::docker::affinity::Affinity;
use shoal_wire::docker::labels::HasSettings;
use shoal_wire::docker::service::{PortConfig, ServiceSpec};
use shoal_wire::docker::task_spec::{ContainerSpec, TaskSpec};
use shoal_wire::docker::value::Labels;

/// The names by which a `-rm` flag can match one item. Error messages show the first name, so that
/// one must not include the item's value.
type Names = Vec<String>;

/// Applies the `-rm` flags of an update. `ids` contains every network that those flags name.
pub(super) fn apply(spec: &mut ServiceSpec, args: &UpdateArgs, ids: &NetworkIds) -> Result<()> {
    Flag("--device-rm", &args.device_rm).remove(&mut spec.shoal.devices, |it| device_names(it))?;
    let names = |affinity: &Affinity| vec![affinity.to_string(), affinity.service.clone()];
    Flag("--near-rm", &args.near_rm).remove(&mut spec.shoal.near, names)?;
    Flag("--apart-rm", &args.apart_rm).remove(&mut spec.shoal.apart, names)?;
    Flag("--label-rm", &args.label_rm).remove_labels(spec, |spec| &mut spec.labels)?;
    ports(spec, &args.publish_rm)?;
    let mut variables = Vec::from_iter(std::mem::take(&mut spec.shoal.secret_env));
    Flag("--secret-env-rm", &args.secret_env_rm).remove(&mut variables, |(variable, secret)| {
        vec![variable.clone(), format!("{variable}={secret}"), secret.clone()]
    })?;
    spec.shoal.secret_env.extend(variables);
    let key_of = |text: &str| Ok(route::read("--route-rm", text)?.key());
    Flag("--route-rm", &args.route_rm)
        .remove_as(&mut spec.shoal.routes, key_of, |it| vec![it.key()])?;
    let task = &mut spec.task_template;
    placement(task, args)?;
    let id_of = |text: &str| {
        let name = network::attachment("--network-rm", text)?.target;
        Ok(ids.get(&name).cloned().unwrap_or(name))
    };
    Flag("--network-rm", &args.network_rm)
        .remove_as(&mut task.networks, id_of, |it| vec![it.target.clone()])?;
    let container = &mut task.container_spec;
    files(container, args)?;
    settings(container, args)?;
    hosts(container, &args.host_rm)
}

/// The name of a flag, and its values.
#[derive(Clone, Copy)]
pub(crate) struct Flag<'a>(pub(crate) &'static str, pub(crate) &'a [String]);

impl Flag<'_> {
    /// Removes the entries of `map` that the flag's values match. Each value is `KEY` or
    /// `KEY=VALUE`.
    pub(crate) fn remove_pairs(self, map: &mut Labels) -> Result<()> {
        let mut pairs = Vec::from_iter(std::mem::take(map));
        self.remove(&mut pairs, |(key, value)| vec![key.clone(), format!("{key}={value}")])?;
        map.extend(pairs);
        Ok(())
    }

    /// Removes labels from a spec. `inspect` shows Shoal's own settings as labels, so a setting can
    /// be removed by its label name too.
    pub(crate) fn remove_labels<T: HasSettings>(
        self,
        spec: &mut T,
        labels: fn(&mut T) -> &mut Labels,
    ) -> Result<()> {
        if self.1.is_empty() {
            return Ok(());
        }
        spec.settings_to_labels();
        self.remove_pairs(labels(spec))?;
        spec.labels_to_settings().map_err(|err| CliError::Refused(err.to_string()))
    }

    fn remove<T>(self, list: &mut Vec<T>, names: impl Fn(&T) -> Names) -> Result<()> {
        self.remove_as(list, |text| Ok(text.to_owned()), names)
    }

    /// Removes the items that the flag's values match. `spelled` normalizes a value to the form
    /// that `names` uses. A value removes all items that have it as their first name. If there are
    /// none, their second names are tried, and so on.
    fn remove_as<T>(
        self,
        list: &mut Vec<T>,
        spelled: impl Fn(&str) -> Result<String>,
        names: impl Fn(&T) -> Names,
    ) -> Result<()> {
        let all: Vec<Names> = list.iter().map(names).collect();
        let mut gone = vec![false; all.len()];
        for text in self.1 {
            let name = spelled(text)?;
            let rank =
                |names: &Names| names.iter().position(|other| *other == name && !other.is_empty());
            match all.iter().filter_map(rank).min() {
                None => self.matches_nothing(text, all.iter().filter_map(|names| names.first()))?,
                best => gone.iter_mut().zip(&all).for_each(|(gone, it)| *gone |= rank(it) == best),
            }
        }
        let mut gone = gone.into_iter();
        list.retain(|_| gone.next() != Some(true));
        Ok(())
    }

    fn matches_nothing<'a>(
        self,
        text: &str,
        present: impl Iterator<Item = &'a String>,
    ) -> Result<()> {
        let present: Vec<_> = present.map(|name| format!("`{}`", name.escape_debug())).collect();
        let present = if present.is_empty() { "none".to_owned() } else { present.join(", ") };
        let message = format!("{} `{text}` matches nothing; present: {present}", self.0);
        // Under the name `docker` this is only a warning, because Docker's client ignores a flag
        // that matches nothing, and scripts rely on its success.
        if crate::program::program_name() == "docker" {
            eprintln!("WARNING: {message}");
            return Ok(());
        }
        Err(CliError::Refused(message))
    }
}

/// Returns the names that match `NAME=VALUE`: `NAME`, and the whole text.
fn key_and_whole(text: &str, separator: char) -> Names {
    vec![text.split(separator).next().unwrap_or(text).to_owned(), text.to_owned()]
}

fn device_names(text: &str) -> Names {
    match Device::parse(text) {
        Some(Device::Node { host_path, container_path, .. }) => {
            vec![
                host_path.into(),
                text.into(),
                format!("{host_path}:{container_path}"),
                container_path.into(),
            ]
        }
        Some(Device::Cdi(_)) | None => vec![text.to_owned()],
    }
}

fn placement(task: &mut TaskSpec, args: &UpdateArgs) -> Result<()> {
    let placement = task.placement.get_or_insert_default();
    let compact = |text: &str| text.replace(' ', "");
    Flag("--constraint-rm", &args.constraint_rm).remove_as(
        &mut placement.constraints,
        |text| Ok(compact(text)),
        |text| vec![compact(text), compact(text.split(['=', '!']).next().unwrap_or(text))],
    )?;
    Flag("--placement-pref-rm", &args.placement_pref_rm).remove(
        &mut placement.preferences,
        |it| {
            vec![
                format!("spread={}", it.spread.spread_descriptor),
                it.spread.spread_descriptor.clone(),
            ]
        },
    )?;
    let reserved = task.resources.as_mut().map(|resources| &mut resources.reservations);
    let mut none = Vec::new();
    let generic = reserved.map_or(&mut none, |reserved| &mut reserved.generic_resources);
    Flag("--generic-resource-rm", &args.generic_resource_rm).remove(generic, |it| {
        let discrete = it.discrete_resource_spec.clone();
        let named = it.named_resource_spec.clone();
        let discrete = discrete.map(|spec| format!("{}={}", spec.kind, spec.value));
        let named = named.map(|spec| format!("{}={}", spec.kind, spec.value));
        key_and_whole(&discrete.or(named).unwrap_or_default(), '=')
    })
}

/// Applies the `-rm` flags for mounts, secrets and configs.
fn files(container: &mut ContainerSpec, args: &UpdateArgs) -> Result<()> {
    use shoal_model::secret::SecretKind::{Config, Secret};
    let path = |text: &str| text.trim_end_matches('/').to_owned();
    let target = |text: &str| {
        if text.contains('=') && !text.starts_with('/') {
            Ok(path(&super::mount::mount(text)?.target))
        } else {
            Ok(path(text))
        }
    };
    Flag("--mount-rm", &args.mount_rm).remove_as(&mut container.mounts, target, |it| {
        [&it.target, &it.source].map(|text| path(text)).into()
    })?;
    for (kind, flag, references) in [
        (Secret, Flag("--secret-rm", &args.secret_rm), &mut container.secrets),
        (Config, Flag("--config-rm", &args.config_rm), &mut container.configs),
    ] {
        // A value with a target matches only the reference with that target.
        let spelled = |text: &str| {
            let (source, file) = super::secret::file(kind, text)?;
            let target = kind.path_of(&file.name);
            Ok(if text.contains("target=") { format!("{source} {target}") } else { source })
        };
        flag.remove_as(references, spelled, |it| {
            let name = &it.name;
            let path = kind.path_of(&it.file.name);
            vec![name.clone(), it.id.clone(), format!("{name} {path}"), it.file.name.clone(), path]
        })?;
    }
    Ok(())
}

fn settings(container: &mut ContainerSpec, args: &UpdateArgs) -> Result<()> {
    let itself = |text: &String| vec![text.clone()];
    Flag("--env-rm", &args.env_rm).remove(&mut container.env, |it| key_and_whole(it, '='))?;
    Flag("--group-rm", &args.group_rm).remove(&mut container.groups, itself)?;
    Flag("--container-label-rm", &args.container_label_rm).remove_pairs(&mut container.labels)?;
    Flag("--sysctl-rm", &args.sysctl_rm).remove_pairs(&mut container.sysctls)?;
    let name = |text: &str| Ok(text.split('=').next().unwrap_or(text).to_lowercase());
    Flag("--ulimit-rm", &args.ulimit_rm)
        .remove_as(&mut container.ulimits, name, |it| vec![it.name.to_lowercase()])?;
    let dns = &mut container.dns_config;
    Flag("--dns-rm", &args.dns_rm).remove(&mut dns.nameservers, itself)?;
    Flag("--dns-search-rm", &args.dns_search_rm).remove(&mut dns.search, itself)?;
    Flag("--dns-option-rm", &args.dns_option_rm)
        .remove(&mut dns.options, |it| key_and_whole(it, ':'))
}

/// A line of /etc/hosts may have several names. The line is removed when its last name is removed.
fn hosts(container: &mut ContainerSpec, given: &[String]) -> Result<()> {
    if given.is_empty() {
        return Ok(());
    }
    let mut entries = Vec::new();
    for (number, line) in container.hosts.iter().enumerate() {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        entries.extend(words.map(|name| (number, address, name)));
    }
    Flag("--host-rm", given).remove(&mut entries, |&(_, address, name)| {
        vec![name.into(), format!("{name}:{address}"), format!("{name}={address}"), address.into()]
    })?;
    let lines = entries.chunk_by(|a, b| a.0 == b.0).map(|line| {
        line.iter().fold(String::new(), |text, (_, address, name)| {
            format!("{} {name}", if text.is_empty() { address } else { text.as_str() })
        })
    });
    container.hosts = lines.collect();
    Ok(())
}

/// Removes published ports. A single number matches a target port, as in Docker, or else a
/// published port. If a value omits the protocol or the mode, their defaults are used only to
/// choose between several matching ports.
fn ports(spec: &mut ServiceSpec, given: &[String]) -> Result<()> {
    let present = spec.ports().to_vec();
    let mut gone = Vec::new();
    for text in given {
        let has_protocol = text.contains('/') || text.contains("protocol=");
        let before = gone.len();
        for wanted in parse::service_ports(text)? {
            let rank = |port: &PortConfig| {
                let is_target = wanted.target_port == port.target_port
                    && [0, port.published_port].contains(&wanted.published_port);
                let is_published =
                    !text.contains(['=', ':']) && wanted.target_port == port.published_port;
                let other_protocol = wanted.protocol != port.protocol;
                let other_mode = wanted.publish_mode != port.publish_mode;
                let conflicts =
                    (other_protocol && has_protocol) || (other_mode && text.contains("mode="));
                ((is_target || is_published) && !conflicts).then_some((
                    !is_target,
                    other_protocol,
                    other_mode,
                ))
            };
            let best = present.iter().filter_map(rank).min();
            gone.extend(present.iter().filter(|port| best.is_some() && rank(port) == best));
        }
        if gone.len() == before {
            let keys: Vec<_> = present.iter().map(PortConfig::key).collect();
            Flag("--publish-rm", given).matches_nothing(text, keys.iter())?;
        }
    }
    spec.endpoint_spec.iter_mut().for_each(|it| it.ports.retain(|port| !gone.contains(&port)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::args::service::ServiceCommand;
    use crate::args::{Cli, Command};
    use crate::spec::{endpoint::NetworkIds, service};
    use clap::Parser as _;

    fn command(words: &str) -> ServiceCommand {
        let cli = Cli::try_parse_from(format!("shoal svc {words} x").split_whitespace()).unwrap();
        let Command::Service(command) = cli.command else { panic!("{words}") };
        command
    }

    /// The spec of a service that was created with `flags`, after an update.
    fn updated(flags: &str, update: &str) -> Result<super::ServiceSpec, String> {
        let (ServiceCommand::Create(create), ServiceCommand::Update(update)) =
            (command(&format!("create {flags}")), command(&format!("update {update}")))
        else {
            panic!("{flags}");
        };
        let mut spec = service::create(&create).unwrap();
        service::update(&mut spec, &update, &NetworkIds::new()).map_err(|err| err.to_string())?;
        Ok(spec)
    }

    #[test]
    fn a_flag_takes_every_name_of_its_thing_and_refuses_others() {
        for (flag, stays, goes, names, wrong) in [
            ("env", "B=1", "A=1", "A", "A=2"),
            ("label", "b=1", "a=1", "a", "c"),
            ("container-label", "b=1", "a=1", "a", "c"),
            ("sysctl", "net.b=1", "net.a=1", "net.a", "net.c"),
            ("ulimit", "nproc=1", "nofile=1:2", "NOFILE", "core"),
            ("constraint", "node.id==b", "node.role==worker", "node.role", "node.role==manager"),
            (
                "placement-pref",
                "spread=node.labels.b",
                "spread=node.labels.a",
                "node.labels.a",
                "a",
            ),
            ("mount", "src=w,dst=/b", "src=v,dst=/a", "/a /a/ v", "/c"),
            ("network", "b", "name=a,alias=c", "a", "c"),
            ("publish", "81:90", "8080:80", "80 8080 80/tcp target=80", "80/udp"),
            ("publish", "8081:80", "8080:80", "8080", "8082:80"),
            ("publish", "81:90", "mode=host,target=53,protocol=udp", "53 53/udp", "53/tcp"),
            ("dns", "10.0.0.2", "10.0.0.1", "", "10.0.0.3"),
            ("dns-option", "rotate", "ndots:2", "ndots", "ndots:3"),
            ("dns-search", "b", "a", "", "c"),
            ("group", "b", "a", "", "c"),
            ("host", "b:10.0.0.2", "a:10.0.0.1", "a 10.0.0.1", "a:10.0.0.2"),
            ("device", "/dev/c", "/dev/a:/dev/b:r", "/dev/a /dev/b", "/dev/d"),
            ("generic-resource", "seat=1", "gpu=2", "gpu", "tpu"),
        ] {
            let expected = updated(&format!("--{flag} {stays}"), "");
            let both = format!("--{flag} {stays} --{flag} {goes}");
            for name in names.split_whitespace().chain([goes]) {
                assert_eq!(
                    updated(&both, &format!("--{flag}-rm {name}")),
                    expected,
                    "{flag} {name}"
                );
            }
            let refusal = updated(&both, &format!("--{flag}-rm {wrong}")).unwrap_err();
            assert!(
                refusal.starts_with(&format!("--{flag}-rm `{wrong}` matches nothing")),
                "{refusal}"
            );
        }
    }
}
