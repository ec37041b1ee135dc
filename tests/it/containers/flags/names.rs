//! The files of /etc, and links.

use crate::harness::on_host::play;
use crate::harness::script;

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
    play(script!("names.sh", "network_modes"));
}
