//! `cargo xtask soak`: random faults on real hosts while clients write to the store and to
//! databases.
//!
//! The seed fixes the faults and their order, but not the timing of the cluster. No check depends
//! on speed: a slow machine only adds lost leases and elections to the faults.

mod checks;
mod disks;
mod endurance;
mod faults;
mod harm;
mod histories;
mod processes;
mod rollouts;
mod writers;

use crate::harness::flow;
use crate::harness::{TestCluster, eventually, with_cluster};
use disks::Disks;
use faults::Faults;
use futures_util::FutureExt;
use harm::Witness;
use rand::SeedableRng;
use rand::rngs::StdRng;
use shoal_model::Timestamp;
use shoal_playground::Host;
use std::any::Any;
use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use writers::Writers;

const MINUTES_DEFAULT: u64 = 15;
/// The hosts are checked each time that this many rounds have passed, and not only at the end,
/// because a later reboot would wipe out what a fault left behind.
const ROUNDS_PER_CHECK: usize = 4;

/// Services that append to a data file, with their published ports. `db` has a volume per slot.
/// `solo` moves between hosts and writes to a directory that all of them share, so only fencing
/// keeps it from running twice.
const LEDGERS: [(&str, u16); 2] = [("db", 7_001), ("solo", 7_002)];
const SERVICES: [&str; 5] = ["db", "solo", "web", "all", "pinned"];
const FENCED: &str = "solo";
/// The only unfenced service whose tasks can be replaced on another host.
const MOVABLE: &str = "web";
/// The service whose volumes a user moves.
const MOVED: &str = "db";

#[test]
#[ignore = "takes a quarter of an hour: cargo xtask soak"]
fn root_random_faults_lose_no_write_and_leave_nothing_behind() {
    let minutes = number_from("SHOAL_SOAK_MINUTES").unwrap_or(MINUTES_DEFAULT);
    let seed = number_from("SHOAL_SOAK_SEED").unwrap_or_else(|| rand::random::<u32>().into());
    let journal = Journal::new(seed);
    journal.note(&format!("cargo xtask soak {minutes} {seed}"));
    with_cluster(3, 1, async |test| {
        let _disks = Disks::install(test).await;
        let random = StdRng::seed_from_u64(seed);
        let witness = Witness::default();
        let faults = Faults { random, journal: &journal, witness, rounds: 0 };
        let run = soak(test, Duration::from_secs(minutes * 60), faults);
        if let Err(panic) = AssertUnwindSafe(run).catch_unwind().await {
            journal.fail(test, seed, panic).await;
        }
    });
    std::fs::remove_dir_all(&journal.dir).unwrap();
}

async fn soak(test: &mut TestCluster, length: Duration, mut faults: Faults<'_>) {
    deploy(test).await;
    checks::at_rest(test).await;
    let mut writers = Writers::default();
    let start = Instant::now();
    while start.elapsed() < length {
        let running = writers.start(test);
        for _ in 0..ROUNDS_PER_CHECK {
            faults.round(test).await;
        }
        writers = running.finish().await;
        checks::at_rest(test).await;
        writers.write_through_every_host(test).await;
        checks::writes(test, &writers).await;
        checks::daemon_logs(test);
        let unharmed = faults.witness.evaluate(test).await;
        let rounds = faults.rounds;
        let outcome =
            format!("all hosts agree after {rounds} rounds; {unharmed} containers ran on");
        faults.journal.note(&format!("{outcome}; {writers}"));
    }
    for service in SERVICES {
        insist(test, &format!("svc rm {service}")).await;
    }
    checks::at_rest(test).await;
    checks::daemon_logs(test);
}

async fn deploy(test: &TestCluster) {
    flow::import(test).await;
    let shared = shared_dir(test);
    std::fs::create_dir(&shared).unwrap();
    insist(test, "swarm update --task-history-limit -1").await;
    insist(test, "network create -d overlay backend").await;
    let ledger = format!("{} /flow ledger {}", flow::IMAGE, flow::PORT);
    let [db, solo] = LEDGERS.map(|(name, port)| format!("{name} -p {port}:{}", flow::PORT));
    let volume = "--mount type=volume,source=db-{{.Task.Slot}},target=/data";
    let bind = format!("--mount type=bind,source={},target=/data", shared.display());
    for service in [
        format!("{db} --replicas 4 {volume} {ledger} /data"),
        format!("{solo} --on-partition stop {bind} {ledger} /data"),
        format!("web --replicas 3 --replicas-max-per-node 2 --update-order start-first {ledger} /"),
        "all --mode global --health-cmd true --health-interval 3s busybox sleep 100000".to_owned(),
        "pinned --constraint node.role==worker busybox sleep 100000".to_owned(),
    ] {
        let common = "--no-resolve-image --network backend --stop-grace-period 500ms";
        insist(test, &format!("svc create -d {common} --name {service}")).await;
    }
}

fn number_from(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}

/// Retries a command until it succeeds, so that it survives an election.
async fn insist(test: &TestCluster, line: &str) {
    eventually(line, async || test.try_shoal("manager1", line).await.map_err(|e| e.to_string()))
        .await;
}

fn shared_dir(test: &TestCluster) -> PathBuf {
    test.dir().join("shared")
}

fn logs(host: &Host) -> [PathBuf; 2] {
    [host.log_path(), host.dir.join("run/netd.log")]
}

fn hosts(test: &TestCluster) -> &[Host] {
    &test.cluster().state.hosts
}

fn managers(test: &TestCluster) -> impl Iterator<Item = &Host> {
    hosts(test).iter().filter(|host| host.name.starts_with("manager"))
}

/// A directory for the run's records, which is kept if the run fails.
struct Journal {
    dir: PathBuf,
}

impl Journal {
    fn new(seed: u64) -> Self {
        let name = format!("soak-{seed}-{}", std::process::id());
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::create_dir_all(&dir).unwrap();
        Self { dir }
    }

    /// Adds a line to the journal. Lines carry the time of day in UTC, as the daemons' logs do.
    fn note(&self, text: &str) {
        let now = Timestamp::from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap());
        let line = format!("{} {text}", now.format("%T%.3f"));
        println!("{line}");
        let file =
            std::fs::File::options().create(true).append(true).open(self.dir.join("journal"));
        writeln!(file.unwrap(), "{line}").unwrap();
    }

    /// Keeps the evidence of a run that has panicked, and fails the test.
    async fn fail(&self, test: &TestCluster, seed: u64, panic: Box<dyn Any + Send>) {
        self.keep_evidence(test).await;
        self.note(panic.downcast_ref::<String>().map_or("", String::as_str));
        panic!("seed {seed} failed; the logs are in `{}`", self.dir.display());
    }

    async fn keep_evidence(&self, test: &TestCluster) {
        for host in hosts(test) {
            let kept = |name: &str| self.dir.join(format!("{}.{name}", host.name));
            for log in logs(host).iter().filter(|log| log.exists()) {
                std::fs::copy(log, kept(&log.file_name().unwrap().to_string_lossy())).unwrap();
            }
            for (name, path) in [
                ("tasks.json", "/tasks"),
                ("services.json", "/services"),
                ("containers.json", "/containers/json?all=1"),
            ] {
                let answer = crate::harness::netcheck::get(host, path).await;
                std::fs::write(kept(name), answer.map_or_else(|e| e, |json| format!("{json:#}")))
                    .unwrap();
            }
        }
    }
}
