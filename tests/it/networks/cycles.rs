//! Networks, services and containers made and removed again and again leave nothing behind.

use crate::harness::flow::{self, connections, netd_pid};
use crate::harness::netcheck;
use crate::harness::{TestCluster, eventually};
use crate::networks::overlay::virtual_address;
use shoal_playground::Host;
use std::collections::BTreeMap;
use std::path::Path;

/// A host's resources, by kind; each entry is one thing.
type Inventory = BTreeMap<&'static str, Vec<String>>;

/// Cycles before the first inventory, so that objects created once and kept, like the mesh's
/// device, already exist.
const WARM_UP: usize = 2;

fn cycles_leave_nothing_behind(count: usize) {
    netcheck::with_cluster(1, 1, async |test| {
        flow::import(test).await;
        for _ in 0..WARM_UP {
            cycle(test).await;
        }
        let before = at_rest(test).await;
        for _ in 0..count {
            cycle(test).await;
        }
        eventually("nothing is left of what was made", async || {
            let now = inventories(test).await;
            let left = differences(&before, &now);
            if left.is_empty() { Ok(()) } else { Err(left.join("\n")) }
        })
        .await;
    });
}

/// Makes a network, a service with a published port on every node and a container; uses them;
/// removes them.
async fn cycle(test: &TestCluster) {
    let first = test.cluster().host("manager1").unwrap();
    test.shoal("manager1", "network create -d overlay --attachable cycle").await;
    let publish = format!("{0}:{0}", flow::PORT);
    let words = ["--network", "cycle", "--publish", &publish, "--stop-signal", "SIGKILL"];
    flow::serve(test, "cycle", 2, &words).await;
    let run = ["run", "-d", "--network", "cycle", "busybox", "sleep", "100000"];
    let container = first.shoal(run).await.unwrap().trim().to_owned();
    let vip = virtual_address(test, "cycle").await;
    let door = test.cluster().host("worker1").unwrap().address;
    flow::answers(first, Some(&container), vip).await;
    flow::answers(first, None, door).await;
    for (place, to) in [(Some(container.as_str()), vip), (None, door)] {
        let seen = connections(first, place, to.into(), 4, 2).await;
        assert_eq!(seen["failed"], 0, "{seen}");
    }
    first.shoal(["rm", "-f", &container]).await.unwrap();
    test.shoal("manager1", "svc rm cycle").await;
    eventually("the network can be removed", async || {
        let removed = test.try_shoal("manager1", "network rm cycle").await;
        removed.map_err(|error| error.to_string())
    })
    .await;
}

/// The inventory once the engines have cleaned up and nothing changes any more.
async fn at_rest(test: &TestCluster) -> BTreeMap<String, Inventory> {
    let mut last = inventories(test).await;
    eventually("the hosts are at rest", async || {
        let now = inventories(test).await;
        let empty = |inventory: &Inventory| inventory["network namespaces"].is_empty();
        if now == last && now.values().all(empty) {
            return Ok(now);
        }
        last = now;
        Err(format!("{:?}", last.keys()))
    })
    .await
}

async fn inventories(test: &TestCluster) -> BTreeMap<String, Inventory> {
    let mut all = BTreeMap::new();
    for host in &test.cluster().state.hosts {
        all.insert(host.name.clone(), inventory(host).await);
    }
    all
}

async fn inventory(host: &Host) -> Inventory {
    let lines = async |words: &[&str]| -> Vec<String> {
        let text = host.run(words).await.unwrap();
        text.lines().map(|line| line.trim().to_owned()).collect()
    };
    let mut found = Inventory::new();
    found.insert(
        "links",
        lines(&["ip", "-br", "link"]).await.iter().map(|line| first_word(line)).collect(),
    );
    found.insert(
        "addresses",
        lines(&["ip", "-o", "addr"]).await.iter().map(|line| words(line, 4)).collect(),
    );
    found.insert("routes", routes(lines(&["ip", "route", "show", "table", "all"]).await));
    found.insert("routes6", routes(lines(&["ip", "-6", "route", "show", "table", "all"]).await));
    found.insert("rules", lines(&["ip", "rule"]).await);
    found.insert("neighbours", lines(&["ip", "neigh", "show", "nud", "permanent"]).await);
    found.insert("packet filter", ruleset(lines(&["nft", "list", "ruleset"]).await));
    found.insert("changed connections", tracked(&lines(&["cat", "/proc/net/nf_conntrack"]).await));
    let mounts = lines(&["cat", "/proc/self/mountinfo"]).await;
    // A host inherits the mounts of other tests, which vanish when those end.
    let is_own = |path: &String| {
        let path = std::path::Path::new(path);
        path.starts_with(&host.dir)
            || !["/tmp", "/var/tmp"].iter().any(|shared| path.starts_with(shared))
    };
    found.insert(
        "mounts",
        mounts
            .iter()
            .map(|line| words(line, 5))
            .map(|line| last_word(&line))
            .filter(is_own)
            .collect(),
    );
    found.insert("network namespaces", names(&host.dir.join("run/netns")));
    found.insert("containers", names(&host.dir.join("data/containers")));
    found.insert("cgroups", cgroups(&host.cgroup_parent));
    found.insert("files of netd", files(netd_pid(host)));
    found.insert("files of the daemon", files(host.daemon_pid.unwrap()));
    for things in found.values_mut() {
        things.sort();
    }
    found
}

fn first_word(line: &str) -> String {
    words(line, 1)
}

fn last_word(line: &str) -> String {
    line.split_whitespace().last().unwrap_or_default().to_owned()
}

fn words(line: &str, count: usize) -> String {
    line.split_whitespace().take(count).collect::<Vec<_>>().join(" ")
}

/// The lines of a list of routes, without the routes that the kernel adds and removes
/// automatically.
fn routes(lines: Vec<String>) -> Vec<String> {
    let lasting = |line: &String| !line.contains(" expires ") && !line.contains("fe80::");
    lines.into_iter().filter(lasting).collect()
}

/// The lines of the packet filter's ruleset, without counters, and without the clients that dynamic
/// sets remember for a time.
fn ruleset(lines: Vec<String>) -> Vec<String> {
    lines
        .into_iter()
        .filter(|line| !line.contains("packets ") && !line.contains("expires "))
        .collect()
}

/// Returns the tracked connections with destination NAT, such as those to virtual IPs and published
/// ports.
fn tracked(lines: &[String]) -> Vec<String> {
    let changed = lines.iter().filter(|line| {
        let fields = |name: &str| -> Vec<String> {
            let values = line.split_whitespace().filter_map(|word| word.strip_prefix(name));
            values.map(str::to_owned).collect()
        };
        let to = fields("dst=");
        let from = fields("src=");
        to.first() != from.get(1)
    });
    changed.cloned().collect()
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()
}

/// Everything below the host's cgroup in every hierarchy.
fn cgroups(parent: &str) -> Vec<String> {
    let base = Path::new("/sys/fs/cgroup");
    let mut found = Vec::new();
    let mut open: Vec<_> = names(base).iter().map(|name| base.join(name)).collect();
    open.push(base.to_owned());
    let mut open: Vec<_> =
        open.iter().map(|root| root.join(parent.trim_start_matches('/'))).collect();
    while let Some(dir) = open.pop() {
        for name in names(&dir) {
            if dir.join(&name).is_dir() {
                open.push(dir.join(&name));
                found.push(dir.join(&name).display().to_string());
            }
        }
    }
    // Ignore this cgroup, because it is created for the first task and never removed.
    found.retain(|path| !path.ends_with("/without-data"));
    found
}

/// Returns a process's open files: the path of each file, and the kind of any other descriptor.
/// Event and usage files are left out, because they are opened as time passes.
fn files(pid: i32) -> Vec<String> {
    let dir = format!("/proc/{pid}/fd");
    let numbers = names(Path::new(&dir)).into_iter();
    let targets = numbers.filter_map(|number| std::fs::read_link(format!("{dir}/{number}")).ok());
    targets
        .map(|target| {
            let text = target.display().to_string();
            text.split('[').next().unwrap_or_default().to_owned()
        })
        .filter(|path| !path.contains("/history/usage/") && !path.contains("events/"))
        .collect()
}

fn differences(
    before: &BTreeMap<String, Inventory>,
    now: &BTreeMap<String, Inventory>,
) -> Vec<String> {
    let mut found = Vec::new();
    for (host, inventory) in now {
        for (kind, things) in inventory {
            let mut gone = before[host][kind].clone();
            let mut new = Vec::new();
            for thing in things {
                match gone.iter().position(|other| other == thing) {
                    Some(place) => drop(gone.swap_remove(place)),
                    None => new.push(thing),
                }
            }
            // Fewer open files are not a leak: a connection between daemons may have ended.
            let fewer = kind.starts_with("files") || *kind == "changed connections";
            if !new.is_empty() || (!gone.is_empty() && !fewer) {
                found.push(format!("{host}: {kind}: new {new:?}, gone {gone:?}"));
            }
        }
    }
    found
}

mod ci {
    use super::*;

    #[test]
    fn root_cycles_of_networks_and_services_leave_nothing_behind() {
        cycles_leave_nothing_behind(6);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_two_hundred_cycles_of_networks_and_services_leave_nothing_behind() {
        cycles_leave_nothing_behind(200);
    }
}
