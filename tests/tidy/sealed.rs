//! Tests run in a network without outbound access, which `tests/sealed.sh` creates. These tests
//! only read the kernel's tables, and send nothing.

use crate::root;
use serde_json::Value;
use std::process::Command;

#[test]
fn a_test_has_no_route_but_to_loopback() {
    for family in ["-4", "-6"] {
        for route in ip(&[family, "route", "show", "table", "all"]) {
            assert!(route["dev"] == "lo" && route["table"] == "local", "outbound: {route}");
        }
    }
    let links = ip(&["link", "show", "up"]);
    let names: Vec<_> = links.iter().filter_map(|link| link["ifname"].as_str()).collect();
    assert_eq!(names, ["lo"]);
}

/// This complements `a_test_has_no_route_but_to_loopback`, which would also pass on a machine that
/// has no network at all.
#[test]
fn a_test_does_not_share_the_network_of_its_runner() {
    // Only root may read another process's `ns/net`, but each network has its own files in `net`.
    let network = |pid| {
        let table = std::fs::metadata(format!("/proc/{pid}/net/route")).expect("a process");
        std::os::unix::fs::MetadataExt::ino(&table)
    };
    assert_ne!(network(std::process::id()), network(std::os::unix::process::parent_id()));
}

#[test]
fn a_program_of_cargo_run_keeps_its_network() {
    let mut runner = Command::new(root().join("tests/sealed.sh"));
    let seen = runner.args(["--if-test", "readlink", "/proc/self/ns/net"]).output().expect("runs");
    let own = std::fs::read_link("/proc/self/ns/net").expect("a link");
    assert_eq!(String::from_utf8_lossy(&seen.stdout).trim(), own.to_string_lossy());
}

fn ip(args: &[&str]) -> Vec<Value> {
    let output = Command::new("ip").arg("-json").args(args).output().expect("iproute2 is there");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("a list")
}
