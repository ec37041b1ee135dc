//! The faults. The random draws never depend on the cluster's state.

use super::checks::{list, patiently, text};
use super::disks::set_frozen;
use super::harm::{RELEASE_LABEL, Witness};
use super::processes::{ALL_ROLES, Role, processes, signal};
use super::{Journal, MOVABLE, MOVED, SERVICES, hosts, managers};
use crate::harness::TestCluster;
use nix::sys::signal::Signal;
use rand::RngExt;
use rand::rngs::StdRng;
use shoal_playground::Host;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a change of a service may take before the round goes on without its answer.
const CHANGE_MAX: Duration = Duration::from_secs(3);

/// All managers go away in one round of this many. The first such round comes early, so that every
/// run has one.
const ROUNDS_PER_ABSENCE: usize = 24;
const ABSENCE: Duration = Duration::from_secs(60);

const BUSY_THREADS: usize = 8;

#[derive(Debug, Clone, Copy)]
enum Fault {
    PowerOff,
    Cut,
    Freeze(&'static [Role]),
    KillDaemon,
    KillOne(Role),
    KillAll(Role),
}

/// Faults that may overlap. None of them freezes a shim, since a machine that does not run at all
/// can't fence.
const FAULTS: [Fault; 10] = [
    Fault::PowerOff,
    Fault::Cut,
    Fault::Freeze(&[Role::Daemon]),
    Fault::Freeze(&[Role::Daemon, Role::Netd, Role::Program]),
    Fault::KillDaemon,
    Fault::KillOne(Role::Netd),
    Fault::KillOne(Role::Shim),
    Fault::KillAll(Role::Shim),
    Fault::KillOne(Role::Program),
    Fault::KillAll(Role::Program),
];

/// Faults that force the election of a new leader.
const LEADER_FAULTS: [Fault; 4] =
    [Fault::Cut, Fault::PowerOff, Fault::Freeze(&[Role::Daemon]), Fault::KillDaemon];

/// The number of rounds of faults against the store after which every kind has occurred.
pub(super) const STORE_ROUNDS: usize = 8;

/// Injects faults round by round.
pub(super) struct Faults<'a> {
    pub(super) random: StdRng,
    pub(super) journal: &'a Journal,
    pub(super) witness: Witness,
    pub(super) rounds: usize,
}

impl Faults<'_> {
    /// Perhaps changes a service or moves a volume, injects one kind of trouble, and heals it.
    pub(super) async fn round(&mut self, test: &mut TestCluster) {
        self.rounds += 1;
        self.witness.look(test);
        self.change_a_service(test).await;
        let kind = self.random.random_range(0..10);
        let busy = (kind == 0 || self.random.random_ratio(1, 5)).then(|| {
            self.journal.note(&format!("{BUSY_THREADS} busy threads"));
            busy_threads()
        });
        match kind {
            _ if self.rounds % ROUNDS_PER_ABSENCE == 3 => self.managers_away(test).await,
            0 => self.wait(10_000..20_000).await,
            1 | 2 => self.pause_a_host(test).await,
            3 | 4 => self.freeze_disks(test).await,
            _ => self.overlapping(test).await,
        }
        drop(busy);
        self.witness.look(test);
        self.journal.note("heal");
        heal(test).await;
        self.wait(0..3_000).await;
    }

    /// Injects one kind of trouble for Raft, and heals it. The kinds take turns, and every second
    /// one hits the leader.
    pub(super) async fn round_against_the_store(&mut self, test: &mut TestCluster) {
        all_are_heard(test).await;
        self.wait(1_000..3_000).await;
        match self.rounds % STORE_ROUNDS {
            1 => self.black_out(test).await,
            3 => self.overlapping(test).await,
            5 => self.pause_a_host(test).await,
            7 => self.freeze_disks(test).await,
            even => self.depose_the_leader(test, LEADER_FAULTS[even / 2]).await,
        }
        self.rounds += 1;
        self.journal.note("heal");
        heal(test).await;
    }

    /// Injects `fault` into the leader, and checks that the other managers elect a new one.
    async fn depose_the_leader(&mut self, test: &mut TestCluster, fault: Fault) {
        let old = patiently("there is a leader", async || leader(&hosts(test)[0]).await).await;
        self.inject(test, &old, fault).await;
        let other = managers(test).find(|host| host.name != old).unwrap();
        let new = patiently("another manager leads", async || {
            let name = leader(other).await?;
            if name == old { Err(name) } else { Ok(name) }
        })
        .await;
        self.journal.note(&format!("{new} leads in place of {old}"));
        self.wait(500..3_000).await;
    }

    /// All managers lose their power at once, so a write survives only if it was synced.
    async fn black_out(&mut self, test: &mut TestCluster) {
        // Freeze all daemons first, because the hosts can only be powered off one by one.
        let daemons = managers(test).flat_map(|host| processes(host, &[Role::Daemon]));
        signal(&daemons.collect::<Vec<_>>(), Signal::SIGSTOP);
        for name in managers(test).map(|host| host.name.clone()).collect::<Vec<_>>() {
            self.inject(test, &name, Fault::PowerOff).await;
        }
    }

    async fn wait(&mut self, milliseconds: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(milliseconds))).await;
    }

    async fn change_a_service(&mut self, test: &TestCluster) {
        let line = match self.random.random_range(0..14) {
            n if n < SERVICES.len() => {
                let label = format!("--container-label-add {RELEASE_LABEL}={}", self.rounds);
                format!("svc update -d --force {label} {}", SERVICES[n])
            }
            9..=12 => {
                let slot = self.random.random_range(1..=4);
                let to = self.random.random_range(0..hosts(test).len());
                self.witness.moved.insert(format!("{MOVED}.{slot}"));
                format!("volume move -d {MOVED}-{slot} {}", hosts(test)[to].name)
            }
            13 => {
                self.witness.scaled = true;
                format!("svc update -d --replicas {} {MOVABLE}", self.random.random_range(1..6))
            }
            _ => return,
        };
        let answer = timeout(CHANGE_MAX, test.try_shoal("manager1", &line)).await;
        self.journal.note(&format!("{line} (acknowledged: {})", matches!(answer, Ok(Ok(_)))));
    }

    async fn overlapping(&mut self, test: &mut TestCluster) {
        let mut victim = 0;
        for number in 0..self.random.random_range(1..=4) {
            if number == 0 || self.random.random() {
                victim = self.random.random_range(0..hosts(test).len());
            }
            let fault = FAULTS[self.random.random_range(0..FAULTS.len())];
            self.wait(0..800).await;
            self.inject(test, &hosts(test)[victim].name.clone(), fault).await;
        }
        // Most faults end around the node timeout. Some outlast the fence timeout.
        let length = if self.random.random_ratio(1, 4) { 8_000..20_000 } else { 0..5_000 };
        self.wait(length).await;
    }

    async fn managers_away(&mut self, test: &mut TestCluster) {
        // Without their daemons the managers' containers run on, so the rule about healthy tasks
        // covers those too.
        let fault = if self.random.random() { Fault::PowerOff } else { Fault::KillDaemon };
        for name in managers(test).map(|host| host.name.clone()).collect::<Vec<_>>() {
            self.inject(test, &name, fault).await;
        }
        sleep(ABSENCE).await;
    }

    /// Stops all processes of a random host for a while, as a hypervisor does during a snapshot or
    /// a migration.
    async fn pause_a_host(&mut self, test: &TestCluster) {
        all_are_heard(test).await;
        let host = &hosts(test)[self.random.random_range(0..hosts(test).len())];
        self.journal.note(&format!("{}: paused", host.name));
        signal(&processes(host, ALL_ROLES), Signal::SIGSTOP);
        self.wait(1_000..8_000).await;
    }

    async fn freeze_disks(&mut self, test: &TestCluster) {
        all_are_heard(test).await;
        let count = hosts(test).len();
        let first = self.random.random_range(0..count);
        let chosen = (first..first + self.random.random_range(1..=count)).map(|n| n % count);
        for host in chosen.clone() {
            self.journal.note(&format!("{}: its disk is frozen", hosts(test)[host].name));
            set_frozen(&hosts(test)[host], true);
        }
        self.wait(2_000..10_000).await;
        chosen.for_each(|host| set_frozen(&hosts(test)[host], false));
    }

    async fn inject(&mut self, test: &mut TestCluster, name: &str, fault: Fault) {
        self.journal.note(&format!("{name}: {fault:?}"));
        self.witness.look(test);
        let pick = self.random.random_range(0..1_000);
        let cluster = test.cluster_mut();
        let host = cluster.host_mut(name).unwrap();
        let victims = match fault {
            Fault::PowerOff => processes(host, &[Role::Shim, Role::Program]),
            Fault::KillAll(role) => processes(host, &[role]),
            Fault::KillOne(role) => {
                Vec::from_iter(processes(host, &[role]).into_iter().cycle().nth(pick))
            }
            Fault::Cut | Fault::Freeze(_) | Fault::KillDaemon => Vec::new(),
        };
        self.witness.hit(&victims);
        match fault {
            Fault::PowerOff => host.kill().await.unwrap(),
            Fault::Cut => cluster.switch.set_cable(name, false).await.unwrap(),
            Fault::Freeze(roles) => signal(&processes(host, roles), Signal::SIGSTOP),
            Fault::KillDaemon => host.kill_daemon().await.unwrap(),
            Fault::KillAll(_) | Fault::KillOne(_) => signal(&victims, Signal::SIGKILL),
        }
    }
}

/// Waits until all nodes are ready. A shim can't fence while it is paused or blocked on its disk,
/// so such a fault may begin only when every node has its whole fence timeout left.
async fn all_are_heard(test: &TestCluster) {
    patiently("all nodes are ready", async || {
        let nodes = list(&hosts(test)[0], "/nodes").await?;
        let is_ready = nodes.iter().all(|node| node["Status"]["State"] == "ready");
        is_ready.then_some(()).ok_or_else(|| format!("{nodes:?}"))
    })
    .await;
}

/// The name of the leader, as `host` sees it.
async fn leader(host: &Host) -> Result<String, String> {
    let nodes = list(host, "/nodes").await?;
    let leader = nodes.iter().find(|node| node["ManagerStatus"]["Leader"] == true);
    leader.map(|node| text(&node["Description"]["Hostname"])).ok_or_else(|| format!("{nodes:?}"))
}

/// Starts threads that use CPU time until the result is dropped.
fn busy_threads() -> Arc<()> {
    let running = Arc::new(());
    for _ in 0..BUSY_THREADS {
        let running = Arc::downgrade(&running);
        std::thread::spawn(move || {
            while running.strong_count() > 0 {
                std::hint::spin_loop();
            }
        });
    }
    running
}

async fn heal(test: &mut TestCluster) {
    for index in 0..hosts(test).len() {
        heal_host(test, &hosts(test)[index].name.clone()).await;
    }
}

/// Ends whatever fault a host has.
pub(super) async fn heal_host(test: &mut TestCluster, name: &str) {
    let host = test.cluster().host(name).unwrap();
    // A child of the daemon may have become a shim just as it was frozen.
    signal(&processes(host, ALL_ROLES), Signal::SIGCONT);
    test.cluster().switch.set_cable(name, true).await.unwrap();
    if host.init_pid.is_none() {
        test.cluster_mut().reboot(name).await.unwrap();
    } else if host.daemon_pid.is_none() {
        test.cluster_mut().restart_daemon(name).await.unwrap();
    }
}
