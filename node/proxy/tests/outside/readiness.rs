//! Tests of the readiness endpoint for load balancers.

use crate::site::{Site, get, tcp};
use crate::wire::Wire;
use shoal_model::ingress::READY_PATH;
use std::io::Write as _;

/// The status of the answer to a request over plain HTTP from 127.0.0.`client`.
fn status(site: &Site, client: u8, request: &str) -> Option<u16> {
    let mut wire = Wire::new(tcp(client, site.http));
    wire.send(request);
    wire.head().map(|head| head.status())
}

#[test]
fn the_path_answers_200_only_while_the_node_is_in_service() {
    let (mut site, _tasks) = Site::echoing();
    let checks = [
        format!("GET {READY_PATH} HTTP/1.1\r\nHost: 192.0.2.1\r\n\r\n"),
        format!("HEAD {READY_PATH}?from=balancer HTTP/1.1\r\nHost: [2001:db8::1]:80\r\n\r\n"),
        format!("GET {READY_PATH} HTTP/1.1\r\nHost:\r\n\r\n"),
        format!("OPTIONS {READY_PATH} HTTP/1.0\r\n\r\n"),
    ];
    for (is_out_of_service, expected) in [(false, 200), (true, 503), (false, 200)] {
        site.change(|state| state.is_out_of_service = is_out_of_service);
        for check in &checks {
            assert_eq!(status(&site, 1, check), Some(expected), "{check}");
        }
        site.assert_serves_others();
    }
    assert_eq!(status(&site, 1, "GET / HTTP/1.1\r\nHost: 192.0.2.1\r\n\r\n"), Some(404));
    assert_eq!(status(&site, 1, "GET / HTTP/1.0\r\n\r\n"), Some(400));
}

#[test]
fn the_path_hides_nothing_of_a_site() {
    let (site, _tasks) = Site::echoing();
    assert_eq!(site.ask(get(READY_PATH)).body, READY_PATH);
}

#[test]
fn a_balancer_may_check_with_or_without_the_proxy_protocol_and_gets_nothing_else_without() {
    let (mut site, tasks) = Site::echoing();
    site.state.settings.trusted_proxies = vec!["127.0.0.8/32".parse().unwrap()];
    site.change(|state| state.settings.proxy_protocol = true);
    let check = format!("GET {READY_PATH} HTTP/1.1\r\nHost: 192.0.2.1\r\n\r\n");
    for preamble in [&b""[..], b"PROXY UNKNOWN\r\n", b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"] {
        let mut stream = tcp(8, site.http);
        stream.write_all(preamble).unwrap();
        assert_eq!(Wire::new(stream).ask(&check).status(), 200);
    }
    assert_eq!(status(&site, 8, &get("/")), None);
    assert_eq!(site.connect_from(8).ask(get(READY_PATH)).body, "in service\n");
    assert!(tasks.heads().is_empty());
}
