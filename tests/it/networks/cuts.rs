//! DNS answers during a network partition, and their recovery soon after it.

use crate::harness::flow;
use crate::harness::netcheck;
use crate::harness::{TestCluster, within};
use shoal_playground::Host;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The host that is cut off.
const CUT: &str = "worker3";
/// Longest time from reconnecting the host until every name resolves correctly on every host.
const HEALED_MAX: Duration = Duration::from_secs(2);
/// Longest time until the other nodes exclude an unreachable node.
const SUSPECTED_MAX: Duration = Duration::from_secs(2);
/// The number of tasks of the service whose names are looked up.
const TASKS: usize = 4;

/// The container on each host that makes the DNS lookups.
struct Client<'a> {
    host: &'a Host,
    container: String,
}

impl Client<'_> {
    /// The addresses of a name now.
    async fn look_up(&self, name: &str) -> Result<BTreeSet<IpAddr>, String> {
        let netns = self.host.dir.join("run/netns").join(&self.container);
        let netns = format!("--net={}", netns.display());
        let words =
            ["nsenter", &netns, "dig", "@127.0.0.11", "+short", "+tries=1", "+time=2", name];
        let answer = self.host.run(words).await.map_err(|error| error.to_string())?;
        Ok(answer.lines().filter_map(|line| line.trim().parse().ok()).collect())
    }
}

async fn clients(test: &TestCluster) -> Vec<Client<'_>> {
    let mut found = Vec::new();
    for host in &test.cluster().state.hosts {
        let line = ["run", "-d", "--network", "backend", "busybox", "sleep", "100000"];
        let container = host.shoal(line).await.unwrap().trim().to_owned();
        found.push(Client { host, container });
    }
    found
}

/// Waits until `tasks.web` matches the store on every host.
async fn right_everywhere(test: &TestCluster, clients: &[Client<'_>], limit: Duration, what: &str) {
    within(limit, what, async || {
        let wanted = netcheck::rotation(test, "web").await?;
        for client in clients {
            let found = client.look_up("tasks.web").await?;
            if found != wanted || wanted.len() != TASKS {
                return Err(format!("{}: {found:?} instead of {wanted:?}", client.host.name));
            }
        }
        Ok(())
    })
    .await;
}

fn names_survive_a_cut_of(length: Duration) {
    netcheck::with_cluster(1, 3, async |test| {
        flow::import(test).await;
        test.shoal("manager1", "network create -d overlay --attachable backend").await;
        flow::serve(test, "web", TASKS, &["--network", "backend"]).await;
        let clients = clients(test).await;
        right_everywhere(test, &clients, Duration::from_secs(10), "names are right at first").await;
        let before = netcheck::rotation(test, "web").await.unwrap();
        let lost = netcheck::addresses_on(test, "web", CUT).await.unwrap();
        assert!(!lost.is_empty(), "{CUT} has no task");

        let cut = Instant::now();
        test.cluster().switch.set_cable(CUT, false).await.unwrap();
        let (apart, others): (Vec<_>, Vec<_>) =
            clients.iter().partition(|client| client.host.name == CUT);
        for client in others {
            within(SUSPECTED_MAX, "the others leave out the host that was cut off", async || {
                let found = client.look_up("tasks.web").await?;
                if found.is_disjoint(&lost) && !found.is_empty() {
                    Ok(())
                } else {
                    Err(format!("{}: {found:?}", client.host.name))
                }
            })
            .await;
        }
        // A node that can reach no peer assumes that it is the isolated one, so its DNS answers
        // stay unchanged.
        loop {
            assert_eq!(apart[0].look_up("tasks.web").await.unwrap(), before, "on {CUT}");
            let left = length.saturating_sub(cut.elapsed());
            if left.is_zero() {
                break;
            }
            tokio::time::sleep(left.min(Duration::from_secs(1))).await;
        }
        test.cluster().switch.set_cable(CUT, true).await.unwrap();
        let healed = Instant::now();
        right_everywhere(test, &clients, HEALED_MAX, "names are right soon after the cut").await;
        println!("a cut of {length:?}: right {:?} after it", healed.elapsed());
        for client in &clients {
            let words = ["rm", "-f", &client.container];
            client.host.shoal(words).await.unwrap();
        }
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_names_are_right_soon_after_a_short_cut() {
        names_survive_a_cut_of(Duration::from_secs(5));
    }
}

mod long {
    use super::*;

    #[test]
    fn root_names_are_right_soon_after_a_cut_of_half_a_minute() {
        names_survive_a_cut_of(Duration::from_secs(30));
    }

    #[test]
    fn root_names_are_right_soon_after_a_cut_of_two_minutes() {
        names_survive_a_cut_of(Duration::from_secs(120));
    }
}
