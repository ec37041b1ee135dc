//! Tests that a deployer can't gain root access to a node.

use super::fixture::{
    Fixture, SHOP_NETWORK, bind, has, labels, mount, mounting, network_spec, volume, volume_with,
    words,
};
use crate::access::spec::networks::DEFAULT_POOL_NETWORKS_MAX;
use shoal_model::access::allowance::Allowed;
use shoal_model::network::{ENDPOINT_SYSCTLS, IpamConfig, LocalDefinition, LocalDriver};
use shoal_model::spec::mount::{ImageMount, Submounts};
use shoal_model::spec::{Healthcheck, LogDriver, MountKind, NodeNetwork, Ulimit};
use shoal_model::{ContainerSpec, NetworkId, NetworkSpec};

const AS_BIND: [(&str, &str); 3] = [("type", "none"), ("o", "bind"), ("device", "/")];

fn ulimit(name: &str) -> Vec<Ulimit> {
    vec![Ulimit { name: name.to_owned(), soft: 99, hard: 99 }]
}

#[test]
fn a_hardened_database_passes() {
    let fixture = Fixture::new();
    fixture.passes(|spec| {
        mount(spec, volume("shop_data")).options.subpath = "pg".to_owned();
        spec.task.log_driver =
            Some(LogDriver { name: "local".to_owned(), options: labels(&[("max-size", "5m")]) });
        spec.task.placement.constraints = words("node.role==worker");
        let container = &mut spec.task.container;
        container.secrets = vec![fixture.secret_ref("shop_key")];
        container.cap_drop = words("ALL");
        container.cap_add = words("chown CAP_SETUID SETGID");
        container.no_new_privileges = true;
        container.healthcheck =
            Some(Healthcheck { test: words("CMD pg_isready"), ..Healthcheck::default() });
        container.sysctls = labels(&[("net.core.somaxconn", "1024")]);
        container.ulimits = ulimit("nofile");
        container.shm_size_bytes = 256 << 20;
    });
}

#[test]
fn no_privilege_passes() {
    let fixture = Fixture::new();
    let refuses = |field: &str, change: &dyn Fn(&mut ContainerSpec)| {
        let reason = format!("service `shop_web`: `{field}`: only an admin can");
        fixture.refuses(&reason, |spec| change(&mut spec.task.container));
    };
    refuses("Shoal.Privileged", &|spec| spec.privileged = true);
    for name in ["ALL", "cap_all", "sys_admin", "CAP_NET_ADMIN", "DAC_READ_SEARCH", "FUTURE"] {
        refuses("CapabilityAdd", &|spec| spec.cap_add = words(name));
    }
    for option in [
        "seccomp=unconfined",
        "seccomp={}",
        "apparmor=unconfined",
        "systempaths=unconfined",
        "writable-cgroups",
        "no-new-privileges=false",
    ] {
        refuses("Privileges", &|spec| spec.security_options = words(option));
    }
    for key in ["net.ipv4.ip_forward", "kernel.core_pattern", "net/core/somaxconn/../x"] {
        refuses("Sysctls", &|spec| spec.sysctls = labels(&[(key, "1")]));
    }
    for device in ["/dev/sda", "nvidia.com/gpu=all"] {
        refuses("Shoal.Devices", &|spec| spec.devices = words(device));
    }
    refuses("Ulimits", &|spec| spec.ulimits = ulimit("RTPRIO"));
    refuses("OomScoreAdj", &|spec| spec.oom_score_adj = -1);
    refuses("Shoal.CpuShares", &|spec| spec.cpu_shares = 2_048);
    refuses("Shoal.CloudMetadata", &|spec| spec.cloud_metadata = true);
    fixture.refuses("generic resources", |spec| {
        spec.task.generic_resources = [("gpu".to_owned(), 1)].into()
    });
}

#[test]
fn all_refusals_are_reported_together() {
    let refusal = Fixture::new().ask_web(|spec| {
        spec.task.container.privileged = true;
        mount(spec, bind("/srv/shop")).read_only = true;
    });
    assert_eq!(
        refusal,
        "permission denied: service `shop_web`: `Mounts`: the stack may not read the host path \
         `/srv/shop`: an admin can run `shoal stack allow shop --bind /srv/shop:ro`\n\
         service `shop_web`: `Shoal.Privileged`: only an admin can run a privileged container"
    );
}

#[test]
fn an_allowed_bind_is_exact() {
    let mut fixture = Fixture::new();
    fixture.allow(Allowed::Bind { path: "/srv/shop".to_owned(), read_only: false });
    fixture.passes(mounting(bind("/srv//shop/")));
    fixture.passes(|spec| mount(spec, bind("/srv/shop")).read_only = true);
    for source in [
        "/",
        "/srv",
        "/srv/shop2",
        "/srv/shop/link",
        "/srv/shop/link/..",
        "/srv/shop/{{index .Service.Labels \"x\"}}",
    ] {
        fixture.refuses("`Mounts`", mounting(bind(source)));
    }
    fixture.refuses("subpath", |spec| {
        mount(spec, bind("/srv/shop")).options.subpath = "link".to_owned()
    });
    let shared =
        MountKind::Bind { source: "/srv/shop".to_owned(), propagation: "rshared".to_owned() };
    fixture.refuses("propagation", mounting(shared));
}

#[test]
fn a_bind_that_is_allowed_for_reading_is_never_written() {
    let mut fixture = Fixture::new();
    fixture.allow(Allowed::Bind { path: "/srv/shop".to_owned(), read_only: true });
    fixture.passes(|spec| mount(spec, bind("/srv/shop")).read_only = true);
    fixture.refuses("may not write", mounting(bind("/srv/shop")));
    fixture.refuses("may not write", |spec| {
        let mount = mount(spec, bind("/srv/shop"));
        (mount.read_only, mount.options.submounts) = (true, Submounts::Writable);
    });
}

#[test]
fn a_volume_is_no_way_to_a_bind() {
    let mut fixture = Fixture::new();
    for name in ["shop_root", ""] {
        fixture.refuses("driver options", mounting(volume_with(name, "local", &AS_BIND, &[])));
    }
    fixture.refuses("volume driver", mounting(volume_with("shop_root", "local-persist", &[], &[])));
    // A volume keeps the options that an admin once gave it.
    fixture.passes(mounting(volume("shop_root")));
    fixture.add_volume("shop", "shop_root", &AS_BIND);
    fixture.refuses("has a driver or options", mounting(volume("shop_root")));
    fixture.refuses("before the placeholder", mounting(volume("shop_{{.Service.Labels.x}}")));
    has(&fixture.ask(|check| check.volume("shop_root")), "has a driver or options");
    // The cluster does not know the volumes of standalone containers.
    fixture.refuses("--volume portainer_data", mounting(volume("portainer_data")));
}

#[test]
fn a_tmpfs_gets_no_devices() {
    let fixture = Fixture::new();
    let tmpfs = || MountKind::Tmpfs { size_bytes: 0, mode: 0 };
    fixture.passes(|spec| mount(spec, tmpfs()).options.tmpfs_flags = words("exec uid=1"));
    for flag in ["dev", "bind"] {
        fixture.refuses("tmpfs", |spec| mount(spec, tmpfs()).options.tmpfs_flags = words(flag));
    }
}

#[test]
fn no_log_leaves_through_the_daemon() {
    let fixture = Fixture::new();
    for name in ["syslog", "gelf", "fluentd", "journald", "", "json-file"] {
        let options = labels(&[("syslog-address", "unix:///run/shoal/shoal.sock")]);
        let driver = LogDriver { name: name.to_owned(), options };
        fixture.refuses("`LogDriver`", |spec| spec.task.log_driver = Some(driver));
    }
}

#[test]
fn no_task_is_in_a_network_of_its_node() {
    let fixture = Fixture::new();
    for own in [NodeNetwork::Host, NodeNetwork::Bridge] {
        fixture.refuses("of a node", |spec| spec.task.node_network = Some(own));
    }
    fixture.refuses("without a network", |spec| spec.task.networks.clear());
    let options = labels(&[(ENDPOINT_SYSCTLS, "net.ipv4.conf.IFNAME.forwarding=1")]);
    fixture
        .refuses("interface", |spec| spec.task.network_options = [(SHOP_NETWORK, options)].into());
}

#[test]
fn a_network_is_an_overlay_from_the_pools() {
    let fixture = Fixture::new();
    let ask = |change: &dyn Fn(&mut NetworkSpec)| {
        let mut spec = network_spec("shop", "back");
        change(&mut spec);
        fixture.ask(|check| check.network(NetworkId::from_bits(9), &spec))
    };
    let ipam = |subnet: &str| {
        vec![IpamConfig { subnet: subnet.parse().unwrap(), gateway: None, ip_range: None }]
    };
    assert_eq!(ask(&|spec| spec.internal = true), "");
    for subnet in ["10.9.0.0/24", "10.128.0.0/9", "8.8.8.0/24", "192.168.1.0/24", "2001:db8::/64"] {
        has(&ask(&|spec| spec.ipam = ipam(subnet)), "`IPAM.Config`");
    }
    for driver in [LocalDriver::Bridge, LocalDriver::Macvlan, LocalDriver::Ipvlan] {
        let local = LocalDefinition {
            driver,
            config_from: String::new(),
            pools: Vec::new(),
            options: labels(&[]),
            internal: false,
            ipv6: None,
        };
        has(&ask(&|spec| spec.local = Some(local.clone())), "`Driver`");
    }
    has(&ask(&|spec| spec.ingress = true), "`Ingress`");
    has(&ask(&|spec| spec.options = labels(&[("parent", "eth0")])), "`Options`");
    has(&ask(&|spec| spec.name = "proxy".to_owned()), "must begin with `shop_`");
}

#[test]
fn every_image_is_checked() {
    let fixture = Fixture::new();
    let image = "stack.invalid/bank/db:1";
    fixture.refuses("`Image`", |spec| spec.task.container.image = image.to_owned());
    let mounted = ImageMount { image: image.to_owned(), ..ImageMount::default() };
    fixture.refuses("`Mounts`", |spec| spec.task.container.image_mounts = vec![mounted]);
}

#[test]
fn a_subnet_that_an_admin_has_chosen_can_only_be_repeated() {
    let mut fixture = Fixture::new();
    let office = |subnet: &str| NetworkSpec {
        ipam: vec![IpamConfig { subnet: subnet.parse().unwrap(), gateway: None, ip_range: None }],
        ..network_spec("shop", "office")
    };
    let id = NetworkId::from_bits(9);
    fixture.add_network(id, &office("10.60.0.0/24"));
    assert_eq!(fixture.ask(|check| check.network(id, &office("10.60.0.0/24"))), "");
    has(&fixture.ask(|check| check.network(id, &office("10.61.0.0/24"))), "`IPAM.Config`");
}

#[test]
fn many_networks_do_not_lead_to_a_subnet_of_choice() {
    let mut fixture = Fixture::new();
    let id = |number: usize| NetworkId::from_bits(1_000 + u128::try_from(number).unwrap());
    let spec = |number: usize| network_spec("shop", &number.to_string());
    let ask = |fixture: &Fixture, count: usize| {
        fixture.ask(|check| (0..count).for_each(|number| check.network(id(number), &spec(number))))
    };
    let capacity = DEFAULT_POOL_NETWORKS_MAX - fixture.state.networks().count();
    assert_eq!(ask(&fixture, capacity), "");
    has(&ask(&fixture, capacity + 1), "default address pool");
    (0..capacity).for_each(|number| fixture.add_network(id(number), &spec(number)));
    assert_eq!(ask(&fixture, capacity), "");
    has(&ask(&fixture, capacity + 1), "default address pool");
}
