//! Clients read, write and watch through all managers during faults, and Porcupine checks what they
//! saw.
//!
//! The promises are those of docs/explanations/raft-and-store.md. The hosts have disks of their
//! own, so a power cut drops what was not synced.

mod client;
mod load;
mod planted;
mod porcupine;
mod record;

use super::checks::patiently;
use super::faults::{Faults, STORE_ROUNDS};
use super::harm::Witness;
use super::{Journal, insist, managers, number_from};
use crate::harness::{TestCluster, with_disks};
use client::Client;
use futures_util::FutureExt;
use load::{KEYS, Load};
use porcupine::{HistoryOutcome, evaluate};
use rand::SeedableRng;
use rand::rngs::StdRng;
use record::{Entry, Event, History, Outcome};
use shoal_playground::Host;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SECONDS_DEFAULT: u64 = 300;
/// The ids of the watchers, which follow those of the other clients.
const WATCHERS: [usize; 3] = [10, 11, 12];
/// Each manager must have served this many reads, this many writes and this many lines of a watch.
const SERVED_MIN: usize = 20;

async fn record_under_faults(
    test: &mut TestCluster,
    history: &Arc<History>,
    journal: &Journal,
    length: Duration,
    seed: u64,
) {
    for key in KEYS {
        let create = "svc create -d --no-resolve-image --replicas 0 --label value=0";
        insist(test, &format!("{create} --name {key} busybox")).await;
    }
    let hosts = &test.cluster().state.hosts;
    let requests = Load::of_requests(hosts, history, seed);
    let watches = Load::of_watches(&WATCHERS, hosts, history);
    let random = StdRng::seed_from_u64(seed);
    let mut faults = Faults { random, journal, witness: Witness::default(), rounds: 0 };
    let start = Instant::now();
    while faults.rounds < STORE_ROUNDS || start.elapsed() < length {
        faults.round_against_the_store(test).await;
    }
    requests.finish().await;
    let newest = read_everything(&test.cluster().state.hosts, history).await;
    for watcher in WATCHERS {
        let has_all = |entry: &Entry| {
            entry.client == watcher
                && matches!(entry.event, Event::Synced { position } if position >= newest)
        };
        patiently("each watch reaches the last write", async || {
            (history.count(has_all) > 0).then_some(()).ok_or(format!("watcher {watcher} has not"))
        })
        .await;
    }
    watches.finish().await;
}

/// Reads each register through each manager, so that the loss of a last write shows too. Returns
/// the highest version.
async fn read_everything(hosts: &[Host], history: &Arc<History>) -> u64 {
    let mut newest = 0;
    for host in hosts {
        let client = Client::new(0, host, history);
        for key in KEYS {
            let read = async || client.read(key).await.ok_or(format!("{} does not", host.name));
            newest = newest.max(patiently("each manager answers", read).await.register.version);
        }
    }
    newest
}

/// Fails unless each manager has served enough reads, writes and watches. A nearly empty history
/// would be correct too, but would prove nothing.
fn enough_has_happened(test: &TestCluster, history: &History, journal: &Journal) {
    let ended = |entry: &Entry, wanted: Outcome| matches!(entry.event, Event::Write { outcome, .. } if outcome == wanted);
    for name in managers(test).map(|host| &host.name) {
        let served = |is_counted: &dyn Fn(&Entry) -> bool| {
            history.count(|entry| entry.manager == *name && is_counted(entry))
        };
        let reads = served(&|entry| matches!(entry.event, Event::Read(_)));
        let writes = served(&|entry| ended(entry, Outcome::Acknowledged));
        let shown = served(&|entry| matches!(entry.event, Event::Shown(_)));
        journal.note(&format!("{name}: {reads} reads, {writes} writes, {shown} watched values"));
        assert!(reads.min(writes).min(shown) >= SERVED_MIN, "{name} has served too little");
    }
    let refused = history.count(|entry| ended(entry, Outcome::Refused));
    let unknown = history.count(|entry| ended(entry, Outcome::Unknown));
    journal.note(&format!("{refused} writes were refused, and {unknown} have an unknown outcome"));
    assert!(refused > 0, "no write met a newer version");
    assert!(unknown > 0, "no fault hit a write");
}

mod long {
    use super::*;

    #[test]
    fn root_reads_writes_and_watches_keep_their_promises_under_faults() {
        let length =
            Duration::from_secs(number_from("SHOAL_HISTORY_SECONDS").unwrap_or(SECONDS_DEFAULT));
        let seed =
            number_from("SHOAL_HISTORY_SEED").unwrap_or_else(|| rand::random::<u32>().into());
        let journal = Journal::new(seed);
        journal
            .note(&format!("SHOAL_HISTORY_SECONDS={} SHOAL_HISTORY_SEED={seed}", length.as_secs()));
        with_disks(3, 0, async |test| {
            let history = Arc::new(History::new());
            let run = async {
                record_under_faults(test, &history, &journal, length, seed).await;
                if let HistoryOutcome::Wrong(why) = evaluate(&history, &journal.dir, "history") {
                    panic!("{why}");
                }
                enough_has_happened(test, &history, &journal);
            };
            if let Err(panic) = AssertUnwindSafe(run).catch_unwind().await {
                history.save(&journal.dir.join("history.jsonl"));
                journal.fail(test, seed, panic).await;
            }
        });
        std::fs::remove_dir_all(&journal.dir).unwrap();
    }
}
