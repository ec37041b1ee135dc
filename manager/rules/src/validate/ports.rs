//! Published ports.

use super::{Invalid, ensure, list_bound};
use ipnet::IpNet;
use shoal_model::spec::{EndpointMode, EndpointSpec, PortConfig, PublishMode};
use shoal_store::{clash, share_address};
use std::ops::RangeInclusive;

/// Allowed session affinity timeouts, in seconds: at most a day.
const STICKY_S: RangeInclusive<u32> = 1..=24 * 3600;

pub(super) fn endpoint(spec: &EndpointSpec) -> Result<(), Invalid> {
    const PORTS: &str = "EndpointSpec.Ports";
    list_bound(PORTS, &spec.ports)?;
    for (index, port) in spec.ports.iter().enumerate() {
        let field = format!("{PORTS}[{index}]");
        ensure(port.target != 0, &format!("{field}.TargetPort"), || {
            "0 is not a valid port: specify the port that the container listens on \
             (`target=8080`)"
                .to_owned()
        })?;
        let everywhere = port.mode == PublishMode::Ingress;
        ensure(
            !everywhere || spec.mode == EndpointMode::Vip,
            &format!("{field}.PublishMode"),
            || {
                format!(
                    "`ingress` (port {}) can't be used with endpoint mode `dnsrr`: publish with \
                     `mode=host`, or use endpoint mode `vip`",
                    port.published
                )
            },
        )?;
        addresses(&field, port)?;
        let twice = spec.ports[..index].iter().any(|other| same(port, other));
        ensure(!twice, &format!("{field}.PublishedPort"), || {
            let protocol = port.protocol.as_str();
            format!(
                "{}/{protocol} is published twice: use a different published port for each entry",
                port.published
            )
        })?;
    }
    match spec.sticky_s {
        Some(seconds) => ensure(STICKY_S.contains(&seconds), "EndpointSpec.Sticky", || {
            let least = STICKY_S.start();
            let most = STICKY_S.end();
            format!("{seconds} s: must be between {least} and {most}")
        }),
        None => Ok(()),
    }
}

/// Whether two ports of one service would conflict on a node.
fn same(one: &PortConfig, other: &PortConfig) -> bool {
    let numbers = |port: &PortConfig| (port.protocol, port.published);
    let on_one_node = one.published != 0 && numbers(one) == numbers(other);
    clash(one, other) || (on_one_node && share_address(one, other))
}

/// Checks a port's bind addresses and allowed clients. They must be networks without host bits, and
/// are supported only in ingress mode.
fn addresses(field: &str, port: &PortConfig) -> Result<(), Invalid> {
    for (name, nets) in [("Addrs", &port.addrs), ("Allow", &port.allow)] {
        let field = format!("{field}.{name}");
        list_bound(&field, nets)?;
        ensure(nets.is_empty() || port.mode == PublishMode::Ingress, &field, || {
            "requires `mode=ingress`: a host-mode port is open on all addresses of its node"
                .to_owned()
        })?;
        for net in nets {
            ensure(*net == IpNet::trunc(net), &field, || {
                format!("{net} has host bits set: it should be {}", net.trunc())
            })?;
        }
    }
    Ok(())
}
