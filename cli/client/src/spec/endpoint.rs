//! How a service is reached: its networks, its published ports.

use super::{network, parse};
use crate::args::service::{CreateArgs, UpdateArgs};
use crate::error::Result;
use shoal_wire::docker::service::{PortConfig, Protocol, PublishMode, ServiceSpec};
use std::collections::BTreeMap;

/// The ids of networks by the names that a user has given.
pub(crate) type NetworkIds = BTreeMap<String, String>;

/// Sets the networks and ports of a new service.
pub(crate) fn create(spec: &mut ServiceSpec, args: &CreateArgs) -> Result<()> {
    let networks = args.networks.iter().map(|text| network::attachment("--network", text));
    spec.task_template.networks = networks.collect::<Result<_>>()?;
    spec.endpoint_spec.get_or_insert_default().ports = published(&args.ports)?;
    Ok(())
}

/// Adds or changes networks and ports. `ids` has every network that the flags name.
pub(crate) fn update(spec: &mut ServiceSpec, args: &UpdateArgs, ids: &NetworkIds) -> Result<()> {
    let networks = &mut spec.task_template.networks;
    for text in &args.network_add {
        let mut added = network::attachment("--network-add", text)?;
        added.target = ids.get(&added.target).cloned().unwrap_or(added.target);
        match networks.iter_mut().find(|known| known.target == added.target) {
            Some(known) => *known = added,
            None => networks.push(added),
        }
    }
    let added = published(&args.publish_add)?;
    if !added.is_empty() {
        let ports = &mut spec.endpoint_spec.get_or_insert_default().ports;
        // A target port may be published on several ports, so an entry is replaced only if both of
        // its ports match.
        let identity = |port: &PortConfig| (port.publish_mode, port.key());
        ports.retain(|port| added.iter().all(|new| identity(new) != identity(port)));
        ports.extend(added);
    }
    Ok(())
}

/// The networks that the flags of an update name.
pub(crate) fn named_networks(args: &UpdateArgs) -> Result<Vec<String>> {
    let added = args.network_add.iter().map(|text| ("--network-add", text));
    let removed = args.network_rm.iter().map(|text| ("--network-rm", text));
    added.chain(removed).map(|(flag, text)| Ok(network::attachment(flag, text)?.target)).collect()
}

fn published(texts: &[String]) -> Result<Vec<PortConfig>> {
    let ports = texts.iter().map(|text| parse::service_ports(text));
    Ok(ports.collect::<Result<Vec<_>>>()?.concat())
}

/// Formats the ports that every node publishes, such as `*:80->8080/tcp, *:90-92->90-92/tcp`.
pub(crate) fn shown_ports(ports: &[PortConfig]) -> String {
    let mut ports: Vec<(Protocol, i64, i64)> = ports
        .iter()
        .filter(|port| port.publish_mode == PublishMode::Ingress)
        .map(|port| (port.protocol, port.published_port.into(), port.target_port.into()))
        .collect();
    ports.sort();
    let mut runs: Vec<(Protocol, [i64; 2], [i64; 2])> = Vec::new();
    for (protocol, published, target) in ports {
        match runs.last_mut() {
            // Ports are shown as one range if their target ports count up with the published ports,
            // or are all the same.
            Some((of_run, outer, inner))
                if *of_run == protocol
                    && published == outer[1] + 1
                    && (target == inner[0] + (published - outer[0]) || [target; 2] == *inner) =>
            {
                (outer[1], inner[1]) = (published, target);
            }
            _ => runs.push((protocol, [published; 2], [target; 2])),
        }
    }
    let range = |[first, last]: [i64; 2]| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let texts = runs
        .into_iter()
        .map(|(protocol, outer, inner)| format!("*:{}->{}/{protocol}", range(outer), range(inner)));
    texts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::service::ServiceCommand;
    use crate::args::{Cli, Command};
    use crate::spec::service;
    use clap::Parser as _;
    use shoal_wire::docker::labels::HasSettings as _;
    use shoal_wire::docker::service::EndpointMode;

    fn created(words: &str) -> ServiceSpec {
        let words = format!("shoal svc create {words} image");
        let cli = Cli::try_parse_from(words.split_whitespace()).unwrap();
        let Command::Service(ServiceCommand::Create(args)) = cli.command else {
            panic!("not a creation");
        };
        service::create(&args).unwrap()
    }

    fn updated(mut spec: ServiceSpec, words: &str) -> ServiceSpec {
        let words = format!("shoal svc update {words} web");
        let cli = Cli::try_parse_from(words.split_whitespace()).unwrap();
        let Command::Service(ServiceCommand::Update(args)) = cli.command else {
            panic!("not a change");
        };
        let ids = named_networks(&args)
            .unwrap()
            .into_iter()
            .map(|name| (name.clone(), format!("id-of-{name}")))
            .collect();
        service::update(&mut spec, &args, &ids).unwrap();
        spec
    }

    fn targets(spec: &ServiceSpec) -> Vec<&str> {
        spec.task_template.networks.iter().map(|network| network.target.as_str()).collect()
    }

    /// Returns Shoal's own settings as the labels that Docker's client would see.
    fn labels(spec: &ServiceSpec) -> Vec<(String, String)> {
        assert!(spec.labels.is_empty());
        let mut spec = spec.clone();
        spec.settings_to_labels();
        spec.labels.into_iter().collect()
    }

    fn ports(spec: &ServiceSpec) -> String {
        shown_ports(spec.ports())
    }

    #[test]
    fn networks_keep_their_order_and_are_changed_by_id() {
        let spec = created("--network back --network name=front,alias=f");
        assert_eq!(targets(&spec), ["back", "front"]);
        let mut stored = spec;
        for network in &mut stored.task_template.networks {
            network.target = format!("id-of-{}", network.target);
        }
        let spec =
            updated(stored, "--network-rm back --network-add name=front,alias=g --network-add new");
        assert_eq!(targets(&spec), ["id-of-front", "id-of-new"]);
        assert_eq!(spec.task_template.networks[0].aliases, ["g"]);
    }

    #[test]
    fn ports_go_with_what_is_said_of_them() {
        let spec = created(
            "--publish published=80,target=8080,addr=10.0.0.0/8,addr=fd00::/8,allow=192.0.2.1 --publish 53:53/udp \
             --publish mode=host,target=9000 --sticky 10m --endpoint-mode dnsrr",
        );
        assert_eq!(ports(&spec), "*:80->8080/tcp, *:53->53/udp");
        assert_eq!(
            labels(&spec),
            [
                ("shoal.publish.80:8080/tcp.addr".to_owned(), "10.0.0.0/8,fd00::/8".to_owned()),
                ("shoal.publish.80:8080/tcp.allow".to_owned(), "192.0.2.1/32".to_owned()),
                ("shoal.sticky".to_owned(), "600s".to_owned()),
            ]
        );
        let endpoint = spec.endpoint_spec.clone().unwrap();
        assert_eq!(endpoint.mode, Some(EndpointMode::DnsRoundRobin));

        assert_eq!(labels(&updated(spec.clone(), "--label-rm shoal.sticky")).len(), 2);
        let spec = updated(spec, "--publish-rm 8080 --sticky 0");
        assert_eq!(ports(&spec), "*:53->53/udp");
        assert_eq!(labels(&spec), []);
        let spec =
            updated(spec, "--publish-add published=54,target=53,protocol=udp,allow=10.0.0.0/8");
        assert_eq!(ports(&spec), "*:53-54->53/udp");
        assert_eq!(labels(&spec)[0].0, "shoal.publish.54:53/udp.allow");
        assert_eq!(ports(&updated(spec, "--publish-rm 53/udp")), "");
    }
}
