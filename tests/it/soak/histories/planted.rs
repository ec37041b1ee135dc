//! Shows that the linearizability check can fail. Clients that cheat add one wrong answer to the
//! history of a real cluster.

use super::client::Client;
use super::porcupine::{HistoryOutcome, evaluate};
use super::record::{Event, History, Outcome, Register};
use crate::harness::{SOON, eventually, with_cluster};
use std::path::Path;
use std::sync::Arc;
use tokio::time::timeout;

const KEY: &str = "a";

/// The register as the manager's own store has it, which a new watch shows first.
async fn peek(client: &Client) -> Option<Register> {
    let first = async {
        let mut watch = client.watch(None).await?;
        loop {
            match watch.next().await? {
                Event::Shown(register) => return Some(register),
                Event::Synced { .. } => return None,
                _ => {}
            }
        }
    };
    timeout(SOON, first).await.ok()?
}

fn or_retry<T>(answer: Option<T>) -> Result<T, String> {
    answer.ok_or_else(|| "no such answer".to_owned())
}

fn expect_wrong(history: &History, dir: &Path, name: &str, words: &str) {
    let result = evaluate(history, dir, name);
    let is_found = matches!(&result, HistoryOutcome::Wrong(text) if text.contains(words));
    assert!(is_found, "{name}: expected `{words}`, but the outcome is {result:?}");
}

mod long {
    use super::*;

    #[test]
    fn root_the_checker_finds_a_stale_read_a_lost_write_and_a_watch_that_goes_back() {
        with_cluster(3, 0, async |test| {
            let create = "svc create -d --no-resolve-image --replicas 0 --label value=0";
            test.shoal("manager1", &format!("{create} --name {KEY} busybox")).await;
            let history = Arc::new(History::new());
            let (leader, follower) = (test.leader("manager1").await, test.follower().await);
            let connected = Client::new(0, test.cluster().host(&leader).unwrap(), &history);
            let cut_off = Client::new(1, test.cluster().host(&follower).unwrap(), &history);
            let read =
                async || eventually("a read", async || or_retry(connected.read(KEY).await)).await;

            // The follower has the first value when its cable is pulled, and never hears of the
            // second.
            eventually("the follower has the service", async || or_retry(peek(&cut_off).await))
                .await;
            test.cluster().switch.set_cable(&follower, false).await.unwrap();
            eventually("a write is acknowledged", async || {
                let outcome = connected.write(&read().await).await;
                or_retry(outcome.filter(|outcome| *outcome == Outcome::Acknowledged))
            })
            .await;
            let newest = read().await;
            let result = evaluate(&history, test.dir(), "honest");
            assert!(matches!(result, HistoryOutcome::Correct), "{result:?}");

            // This client answers a read from the watch of the manager that is cut off.
            let start = history.now();
            let stale = peek(&cut_off).await.unwrap();
            assert!(stale.version < newest.register.version, "{stale:?} is not stale");
            cut_off.record(start, Event::Read(stale.clone()));
            expect_wrong(&history, test.dir(), "stale-read", "is not linearizable");
            assert!(test.dir().join("stale-read.html").exists());
            history.entries.lock().pop();

            // This cheating client records the stale value as the next line of a watch that has
            // already shown a newer one.
            let further = peek(&connected).await.unwrap();
            for event in [Event::Connected, Event::Shown(further), Event::Shown(stale)] {
                cut_off.record(history.now(), event);
            }
            expect_wrong(&history, test.dir(), "watch", "goes back");
            history.entries.lock().pop();

            // A write through the partitioned manager has an unknown outcome. The history stays
            // correct until the client records it as a success.
            assert_eq!(cut_off.write(&newest).await, Some(Outcome::Unknown));
            read().await;
            let result = evaluate(&history, test.dir(), "unknown-write");
            assert!(matches!(result, HistoryOutcome::Correct), "{result:?}");
            for entry in history.entries.lock().iter_mut().filter(|entry| entry.manager == follower)
            {
                if let Event::Write { outcome, .. } = &mut entry.event {
                    *outcome = Outcome::Acknowledged;
                }
            }
            expect_wrong(&history, test.dir(), "lost-write", "is not linearizable");
        });
    }
}
