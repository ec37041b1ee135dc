//! The settings of local networks. The engine checks that they are consistent with each other.

use super::setting::{
    Outcome, Setting, ValueError, many, map, one, pair, parse, push, set, some, switch, word,
};
use crate::options::DaemonOptions;
use serde_json::Value;
use shoal_engine::{AddressPool, BRIDGE_MTU_DEFAULT};

pub(super) const TABLE: &[Setting] = &[
    one("bridge")
        .short('b')
        .does("Existing bridge to use as the default one, or `none`", |o, v| {
            some(&mut o.engine.network.bridge, v)
        }),
    one("bip")
        .does("IPv4 address of the default bridge", |o, v| some(&mut o.engine.network.bip, v)),
    one("bip6")
        .does("IPv6 address of the default bridge", |o, v| some(&mut o.engine.network.bip6, v)),
    one("fixed-cidr").does("IPv4 range of containers on the default bridge", |o, v| {
        some(&mut o.engine.network.fixed_cidr, v)
    }),
    one("fixed-cidr-v6").does("IPv6 range of containers on the default bridge", |o, v| {
        some(&mut o.engine.network.fixed_cidr_v6, v)
    }),
    switch("ipv6").does("Give the default bridge IPv6", |o, v| set(&mut o.engine.network.ipv6, v)),
    one("default-gateway").does("IPv4 router on the default bridge", |o, v| {
        some(&mut o.engine.network.default_gateway, v)
    }),
    one("default-gateway-v6").does("IPv6 router on the default bridge", |o, v| {
        some(&mut o.engine.network.default_gateway_v6, v)
    }),
    many("default-address-pool", "default-address-pools")
        .spelled(pools)
        .does("Subnets for new networks: base=CIDR,size=BITS", pool),
    map("default-network-opt", "default-network-opts")
        .does("Option of new networks: DRIVER=KEY=VALUE", network_option),
    one("mtu").does("MTU of the default bridge", |o, v| {
        parse(v).map(|mtu| o.engine.network.mtu = if mtu == 0 { BRIDGE_MTU_DEFAULT } else { mtu })
    }),
    many("dns", "dns").does("DNS server of containers", |o, v| push(&mut o.engine.network.dns, v)),
    many("dns-search", "dns-search")
        .does("DNS search domain of containers", |o, v| push(&mut o.engine.network.dns_search, v)),
    many("dns-opt", "dns-opts")
        .does("DNS option of containers", |o, v| push(&mut o.engine.network.dns_options, v)),
    one("resolv-conf")
        .does("The host's resolver settings", |o, v| set(&mut o.engine.resolv_conf, v)),
    many("host-gateway-ip", "host-gateway-ips")
        .does("Address that `host-gateway` stands for", host_gateway),
    one("").key("host-gateway-ip").does("The older form of `host-gateway-ips`", host_gateway),
    switch("icc").does("Let containers on the default bridge reach each other", |o, v| {
        set(&mut o.engine.network.icc, v)
    }),
    one("ip").does("Default address of published ports", |o, v| set(&mut o.engine.network.ip, v)),
    switch("ip-forward")
        .does("Turn the host's forwarding on", |o, v| set(&mut o.engine.network.ip_forward, v)),
    switch("ip-masq").does("Masquerade traffic that leaves the default bridge", |o, v| {
        set(&mut o.engine.network.ip_masq, v)
    }),
    switch("iptables")
        .does("Filter and masquerade IPv4", |o, v| set(&mut o.engine.network.iptables, v)),
    switch("ip6tables")
        .does("Filter and masquerade IPv6", |o, v| set(&mut o.engine.network.ip6tables, v)),
    switch("allow-direct-routing")
        .does("Open published ports at containers' own addresses", |o, v| {
            set(&mut o.engine.network.allow_direct_routing, v)
        }),
    one("bridge-accept-fwmark").does("Let marked packets into every bridge: MARK[/MASK]", fwmark),
    switch("userland-proxy")
        .does("Serve ports of IPv4 containers on IPv6 addresses too", |o, v| {
            set(&mut o.engine.network.userland_proxy, v)
        }),
    switch("manage-firewall")
        .does("Let containers' own traffic through the host's firewall", |o, v| {
            set(&mut o.engine.network.manage_firewall, v)
        }),
    switch("open-published-ports").does(
        "Open all published ports in spite of the host's firewall, as Docker does",
        |o, v| set(&mut o.engine.network.open_published_ports, v),
    ),
];

fn pools(value: &Value) -> Result<Vec<String>, ValueError> {
    let spell = |pool: &Value| {
        let fields = pool.as_object()?.iter().map(|(key, value)| format!("{key}={}", word(value)));
        Some(fields.collect::<Vec<_>>().join(","))
    };
    let all = value.as_array().and_then(|pools| pools.iter().map(spell).collect());
    all.ok_or(ValueError::Expected("a list of objects with `base` and `size`"))
}

fn pool(options: &mut DaemonOptions, text: &str) -> Outcome {
    let mut base = None;
    let mut size = None;
    for field in text.to_lowercase().split(',') {
        match pair(field)? {
            ("base", value) => some(&mut base, value)?,
            ("size", value) => some(&mut size, value)?,
            (key, _) => return Err(ValueError::PoolKey { key: key.to_owned() }),
        }
    }
    let (base, size) = base.zip(size).ok_or(ValueError::Expected("both `base` and `size`"))?;
    let pool = AddressPool { base, size };
    if size > pool.base.max_prefix_len() {
        return Err(ValueError::PoolSize);
    }
    options.engine.network.address_pools.push(pool);
    Ok(())
}

fn network_option(options: &mut DaemonOptions, text: &str) -> Outcome {
    let (driver, option) = pair(text)?;
    let (key, value) = pair(option).map_err(|_| ValueError::Expected("DRIVER=KEY=VALUE"))?;
    let all = &mut options.engine.network.default_network_opts;
    all.entry(driver.into()).or_default().insert(key.into(), value.into());
    Ok(())
}

fn host_gateway(options: &mut DaemonOptions, text: &str) -> Outcome {
    push(&mut options.engine.network.host_gateway_ips, text)
}

fn fwmark(options: &mut DaemonOptions, text: &str) -> Outcome {
    let number = |text: &str| match text.strip_prefix("0x") {
        Some(hex) => u32::from_str_radix(hex, 16).map_err(ValueError::invalid),
        None => parse(text),
    };
    let (mark, mask) = text.split_once('/').unwrap_or((text, "0xffffffff"));
    options.engine.network.bridge_accept_fwmark = Some((number(mark)?, number(mask)?));
    Ok(())
}
