//! Latencies that users see, measured on hosts made of namespaces, and compared with a rival if one
//! is available.
//!
//! ```text
//! cargo xtask bench beside PATH [PAIRS] containers and services, in turn with another build of `shoal`
//! cargo xtask bench cluster [network] [TIMES]  a service created and removed, in a network across hosts or in none:
//!                                       3 managers, 2 workers
//! cargo xtask bench failover [TIMES]    hosts killed and cut off
//! cargo xtask bench floating [TIMES]    the owner of a floating IP killed; needs keepalived and curl
//! cargo xtask bench busy [SECONDS]      leader changes and lost nodes beside threads that spin; there should be none
//! cargo xtask bench run [TIMES]         single containers, and memory at rest
//! cargo xtask bench images [small] [TIMES]  commit, save, load, push and pull of 250 MB; needs docker-registry and skopeo
//! cargo xtask bench dockerfile [TIMES]  a build of ten steps: cold, cached, and with one file changed
//! cargo xtask bench overlay [PART] [TIMES]  networks across hosts: traffic, rolling, requests, routes, tables, or all;
//!                                       needs iperf3, ethtool, wireguard-go, wireguard-tools, conntrack, nginx, wrk and curl
//! cargo xtask bench spread [shoal|swarm] [MB]  an image from a registry to eight hosts, behind links of 100 Mbit/s
//! cargo xtask bench stack [shoal|swarm] [TIMES]  10 services with 30 replicas from a Compose file
//! cargo xtask bench updates [shoal|swarm] [REPLICAS]  an update under load: its time, and the requests that fail
//! cargo xtask bench release [shoal|swarm] [TIMES]  from a changed line of a small site to its new answer
//! cargo xtask bench drain [shoal|swarm] [TIMES]  the requests that fail while a site's node is drained
//! cargo xtask bench quorum [shoal|swarm] [TIMES]  the time without a quorum during a release of three etcd services; needs etcd
//! cargo xtask bench lookups [shoal|swarm] [SERVICES]  one of 3,000 services by its name, and the list of all
//! cargo xtask bench creates [shoal|swarm] [SERVICES]  one create after another among 10 and 3,000 services, then their list
//! cargo xtask bench access [ROUNDS]     a deployer's requests beside an admin's, with 1,000 grants; needs curl
//! cargo xtask bench agents [AGENTS]     5,000 agents with 150,000 tasks but no containers; then the leader is killed
//! cargo xtask bench idle [five|growing] CPU time and memory of five idle nodes beside Swarm's, and CPU time of each of 5, 15 and 30
//! cargo xtask bench nomad [TIMES]       one node beside Nomad with dockerd: at rest, and starting 1, 10 and 50 tasks
//! cargo xtask bench growth [TIMES]      a new service and a new task, beside 10, 1,000 and 3,000 services
//! cargo xtask bench netstate [SERVICES] a change of one of 1,000 services, until it is in force on every node
//! ```
//! If `dockerd` is on the `PATH`, the benchmarks start Docker and Swarm on hosts of their own, and
//! print the versions that the daemon states. These variables name the other programs:
//!
//! * `SHOAL_BIN`: the `shoal` to measure, instead of the one that is built with this program.
//! * `SHOAL_BENCH_NOMAD`: the program `nomad`, which the measurement starts itself. xtask takes it
//!   from conda-forge.
//! * `SHOAL_BENCH_BUILDAH`: command line up to and with `build`; it has the image `busybox`.
//! * `SHOAL_BENCH_PODMAN`: command line up to and without `run`; it has the image `busybox`.
//!
//! With `SHOAL_BENCH_BRIEF=1`, the benchmarks skip slow parts that `bench report` does not show.
//!
//! Needs root. Everything that it makes is removed, also when it fails.

mod access;
mod agents;
mod api;
mod beside;
mod busy;
#[path = "../../tests/it/harness/busybox.rs"]
#[expect(clippy::unwrap_used, reason = "shared with the tests; writes to memory only")]
mod busybox;
mod cluster;
mod creates;
mod docker;
mod dockerfile;
mod failover;
mod figures;
mod fleet;
mod floating;
mod growth;
mod hosts;
mod idle;
mod images;
mod lookups;
mod memory;
mod netstate;
mod nomad;
mod orchestrator;
mod overlay;
mod pairs;
mod programs;
mod run;
mod series;
mod spread;
mod stack;

use anyhow::{Context as _, Result, bail};

/// The agents of `fleet` share the CPUs with their managers, so they get the daemon's
/// allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> Result<()> {
    let mut words = std::env::args().skip(1);
    let name = words.next().context("which measurement? `cargo xtask` lists them")?;
    let rest: Vec<_> = words.collect();
    match name.as_str() {
        "fleet" => return fleet::serve(&rest).await,
        "serve-polite" => return overlay::serve().await,
        "ask-polite" => return overlay::check_health().await,
        _ => {}
    }
    // Numeric arguments are repetition counts. The others select parts of a benchmark.
    let (numbers, parts): (Vec<&str>, Vec<&str>) =
        rest.iter().map(String::as_str).partition(|word| word.parse::<usize>().is_ok());
    let times = numbers.first().map(|word| word.parse()).transpose()?;
    let part = parts.first().copied();
    println!("load before: {}", std::fs::read_to_string("/proc/loadavg")?.trim());
    match name.as_str() {
        "access" => access::measure(times).await?,
        "beside" => beside::measure(&parts, times).await?,
        "cluster" => cluster::measure(part, times).await?,
        "failover" => failover::measure(times).await?,
        "floating" => floating::measure(times).await?,
        "busy" => busy::measure(times).await?,
        "images" => images::measure(part, times).await?,
        "run" => run::measure(times).await?,
        "dockerfile" => dockerfile::measure(times).await?,
        "spread" => spread::measure(part, times).await?,
        "stack" => stack::measure(part, times).await?,
        "updates" => overlay::updates::measure(part, times).await?,
        "release" => overlay::release::measure(part, times).await?,
        "drain" => overlay::drain::measure(part, times).await?,
        "quorum" => overlay::quorum::measure(part, times).await?,
        "creates" => creates::measure(part, times).await?,
        "lookups" => lookups::measure(part, times).await?,
        "agents" => agents::measure(times).await?,
        "idle" => idle::measure(part).await?,
        "nomad" => nomad::measure(times).await?,
        "growth" => growth::measure(times).await?,
        "overlay" => overlay::measure(part, times).await?,
        "netstate" => netstate::measure(times).await?,
        other => {
            bail!("there is no measurement `{other}`: `cargo xtask` lists them")
        }
    }
    println!("load after: {}", std::fs::read_to_string("/proc/loadavg")?.trim());
    Ok(())
}
