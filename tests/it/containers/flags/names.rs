//! The files of /etc, and links.

use super::play;

#[test]
fn root_an_edited_resolv_conf_stays_and_another_follows_the_networks() {
    play(
        r#"
        shoal network create own; idle edited; idle plain
        shoal exec edited sh -c 'echo nameserver 192.0.2.9 >/etc/resolv.conf'
        for box in edited plain; do shoal restart -t 0 $box; shoal network connect own $box; done
        is 'nameserver 192.0.2.9' shoal exec edited cat /etc/resolv.conf
        has 127.0.0.11 shoal exec plain cat /etc/resolv.conf
    "#,
    );
}

#[test]
fn root_a_link_has_the_host_name_and_follows_a_rename() {
    play(
        r#"
        idle db; idle web --link db:pg
        has "pg $(shoal exec db hostname) db" shoal exec web cat /etc/hosts
        shoal rename db old; idle db
        is '[/old:/web/pg]' shoal inspect -f '{{.HostConfig.Links}}' web
    "#,
    );
}

#[test]
fn root_a_network_mode_refuses_what_it_cannot_do_and_waits_for_its_container() {
    play(
        r#"
        docker="docker -H unix://$socket"
        for mode in none host container:later; do
            fails 'user defined networks only' $docker create --net $mode --ip 10.1.2.3 busybox true
            fails 'user defined networks only' $docker create --net $mode --ip6 fd00::3 busybox true
        done
        fails 'port exposing' $docker create --net container:later --expose 80 busybox true
        fails 'hostname and the network mode' $docker create --net container:later -h x busybox true
        has 'ports are discarded' $docker create --net none -p 80 busybox true
        fails 'No such container: later' shoal create --pid container:later busybox true
        fails 'No such container: later' shoal create --ipc container:later busybox true
        shoal create --name early --net container:later busybox hostname
        fails 'No such container: later' shoal start early
        fails 'cannot join own network' shoal run --name me --net container:me busybox true
        fails 'non running container' shoal run --net container:early busybox true
        idle later --hostname donor
        is donor shoal start -a early
        shoal commit -c 'EXPOSE 80' early exposing
        shoal create --net container:later --expose 80 exposing
    "#,
    );
}
