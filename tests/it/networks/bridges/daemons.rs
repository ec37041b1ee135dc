//! Networks while daemons and netd die, machines boot, and several daemons share a host.

use super::{HOST, crash, on_host, play};
use crate::harness::flow::netd_pid;
use crate::harness::{script, with_hosts};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

#[test]
fn root_names_and_ports_outlive_the_daemon_netd_and_a_flushed_firewall() {
    with_hosts(1, 0, &[], async |test| {
        on_host(test, "docker network create --subnet 10.5.0.0/24 net; serve web --network net -p 8000:80; space web >space").await;
        let works = r#"
            soon is 10.5.0.2 nsenter --net=$(cat space) dig +short +time=1 @127.0.0.11 web
            soon is web get host 127.0.0.1:8000; soon is web get host [::1]:8000
            "#;
        crash(test, works, "").await;
        on_host(test, works).await;
        kill(Pid::from_raw(netd_pid(test.cluster().host(HOST).unwrap())), Signal::SIGKILL).unwrap();
        // Each flushed ruleset must be restored promptly. Relying on the full check, which runs
        // every 5 s, these repairs would take over 25 s and time out.
        let flushes = r#"timeout 20 sh -ec 'for _ in 1 2 3 4 5 6; do
            nft flush ruleset; until nft list tables ip | grep -q shoal; do sleep .1; done
            done'"#;
        on_host(test, &format!("{flushes}{works}")).await;
        on_host(
            test,
            r#"
            refused 'allocated by container web' inside true -p 8000:80
            has 10.5.0.3 inside 'wget -qO- web/cgi-bin/who' --network net
            "#,
        )
        .await;
    });
}

#[test]
fn root_restored_containers_announce_their_addresses() {
    with_hosts(1, 0, &[], async |test| {
        let start = r#"
            docker network create --subnet 10.5.0.0/24 -o com.docker.network.bridge.name=lan net
            serve web --network net --mac-address 02:00:00:00:00:01
            refused 'is already attached to network net' docker network connect net web
            "#;
        on_host(test, start).await;
        crash(test, "ip neigh replace 10.5.0.2 dev lan lladdr 02:00:00:00:00:02 nud stale", "")
            .await;
        on_host(test, "soon has 02:00:00:00:00:01 ip neigh show 10.5.0.2").await;
    });
}

#[test]
fn root_boot_starts_containers_after_those_they_need() {
    with_hosts(1, 0, &[], async |test| {
        on_host(
            test,
            r#"
            docker network create net; serve base --restart always; docker network connect net base
            serve linked --restart always --link base
            idle sharer --restart always --network container:linked; sync
            "#,
        )
        .await;
        test.cluster_mut().host_mut(HOST).unwrap().kill().await.unwrap();
        test.cluster_mut().reboot(HOST).await.unwrap();
        on_host(
            test,
            r#"
            soon is base by_name sharer base; is base inside 'wget -qO- base' --network net
            "#,
        )
        .await;
    });
}

#[test]
fn root_daemon_settings_shape_the_networks() {
    with_hosts(1, 0, &[], async |test| {
        let flags = "--bip 10.9.0.1/16 --fixed-cidr 10.9.9.0/24 --default-gateway 10.9.0.9 --mtu 1400 --ipv6 \
                     --fixed-cidr-v6 fd09::/64 --dns 10.9.0.53 --ip 127.0.0.1 --default-address-pool base=10.8.0.0/16,size=26";
        crash(test, "", flags).await;
        on_host(test, script!("daemons.sh", "daemon_settings")).await;
    });
}

#[test]
fn root_daemons_side_by_side_share_no_subnet_and_leave_no_bridge() {
    play(script!("daemons.sh", "daemons_side_by_side"));
}

#[test]
fn root_disconnect_that_a_crash_cuts_short_is_undone() {
    with_hosts(1, 0, &[], async |test| {
        let start = r#"
            neighbour; docker network create a; docker network create b
            serve web --network a -p 8000:80; docker network connect b web
            "#;
        on_host(test, start).await;
        // Freeze netd, so that the disconnect blocks after it has removed the interface and before
        // it has recorded the change.
        let netd = Pid::from_raw(netd_pid(test.cluster().host(HOST).unwrap()));
        kill(netd, Signal::SIGSTOP).unwrap();
        let halfway = "(docker network disconnect a web) >log 2>&1 & soon refused exist at web ip link show eth0";
        on_host(test, halfway).await;
        let host = test.cluster_mut().host_mut(HOST).unwrap();
        host.kill_daemon().await.unwrap();
        kill(netd, Signal::SIGCONT).unwrap();
        host.start_daemon(&shoal_playground::DaemonOptions::default()).await.unwrap();
        let works = "soon is web get wan 192.0.2.1:8000";
        on_host(test, &format!("{works}; docker network disconnect a web; {works}")).await;
    });
}
