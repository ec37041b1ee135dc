//! Clients that write during the faults and remember what was acknowledged.

use super::checks::patiently;
use super::{LEDGERS, hosts, managers};
use crate::harness::{TestCluster, inside, shoal_program};
use shoal_spawn::JoinHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const STORE_PERIOD: Duration = Duration::from_millis(400);
const STORE_ANSWER_MAX: Duration = Duration::from_secs(3);
const LEDGER_PERIOD: Duration = Duration::from_millis(50);
const LEDGER_ANSWER_MAX: Duration = Duration::from_millis(500);
/// More services than are created between two checks, so that each is checked before its removal.
const SERVICES_KEPT_MAX: usize = 120;

#[derive(Default)]
pub(super) struct Writers {
    pub(super) store: StoreWriter,
    pub(super) ledgers: LedgerWriter,
}

/// Creates and removes services without replicas.
#[derive(Default)]
pub(super) struct StoreWriter {
    sent: usize,
    acknowledged: usize,
    pub(super) present: BTreeSet<String>,
    pub(super) removed: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct LedgerWriter {
    sent: usize,
    /// The acknowledged writes, by the name of their service.
    pub(super) acknowledged: BTreeMap<&'static str, BTreeSet<String>>,
}

/// A published port, as seen from the host that publishes it.
struct EntryPoint {
    service: &'static str,
    netns: PathBuf,
    address: SocketAddr,
}

pub(super) struct Running {
    /// The writers end when this is dropped.
    go_on: watch::Receiver<()>,
    task: JoinHandle<Writers>,
}

impl Writers {
    pub(super) fn start(mut self, test: &TestCluster) -> Running {
        let sockets: Vec<_> = managers(test).map(|host| host.socket()).collect();
        let entry_points = entry_points(test);
        let (wanted, go_on) = watch::channel(());
        let task = shoal_spawn::spawn(async move {
            let store = async {
                while !wanted.is_closed() {
                    self.store.write(&sockets[self.store.sent % sockets.len()]).await;
                    sleep(STORE_PERIOD).await;
                }
            };
            let ledgers = async {
                while !wanted.is_closed() {
                    // Ignore errors, because a write may fail during a fault.
                    drop(
                        self.ledgers
                            .write(&entry_points[self.ledgers.sent % entry_points.len()])
                            .await,
                    );
                    sleep(LEDGER_PERIOD).await;
                }
            };
            tokio::join!(store, ledgers);
            self
        });
        Running { go_on, task }
    }

    /// Waits until a write through each host is acknowledged. Otherwise a cluster that acknowledges
    /// nothing would pass, because it loses nothing.
    pub(super) async fn write_through_every_host(&mut self, test: &TestCluster) {
        for entry_point in entry_points(test) {
            let what =
                format!("`{}` takes a write at {}", entry_point.service, entry_point.address);
            patiently(&what, async || {
                self.ledgers.write(&entry_point).await.map_err(|e| e.to_string())
            })
            .await;
        }
        for host in managers(test) {
            patiently("every manager takes a write", async || {
                self.store.write(&host.socket()).await.then_some(()).ok_or(host.name.clone())
            })
            .await;
        }
    }
}

impl std::fmt::Display for Writers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let StoreWriter { sent, acknowledged, .. } = self.store;
        let lines: usize = self.ledgers.acknowledged.values().map(BTreeSet::len).sum();
        write!(f, "acknowledged: {acknowledged} of {sent} writes to the store, ")?;
        write!(f, "{lines} of {} to volumes", self.ledgers.sent)
    }
}

impl Running {
    pub(super) async fn finish(self) -> Writers {
        drop(self.go_on);
        self.task.await.unwrap()
    }
}

impl StoreWriter {
    async fn write(&mut self, socket: &Path) -> bool {
        self.sent += 1;
        let oldest = (self.present.len() > SERVICES_KEPT_MAX).then(|| self.present.pop_first());
        let (line, name, outcome) = match oldest.flatten() {
            Some(name) => (format!("rm {name}"), name, &mut self.removed),
            None => {
                let name = format!("w{:07}", self.sent);
                let line =
                    format!("create -d --no-resolve-image --replicas 0 --name {name} busybox");
                (line, name, &mut self.present)
            }
        };
        let mut client = tokio::process::Command::new(shoal_program());
        client.args(["--host", &format!("unix://{}", socket.display()), "svc"]);
        let answer = client.args(line.split(' ')).kill_on_drop(true).output();
        let done =
            timeout(STORE_ANSWER_MAX, answer).await.is_ok_and(|it| it.unwrap().status.success());
        if done {
            outcome.insert(name);
            self.acknowledged += 1;
        }
        done
    }
}

impl LedgerWriter {
    async fn write(&mut self, entry_point: &EntryPoint) -> std::io::Result<()> {
        self.sent += 1;
        let line = format!("{}\n", self.sent);
        let netns = entry_point.netns.clone();
        let address = entry_point.address;
        let exchange = move || {
            let mut stream = TcpStream::connect_timeout(&address, LEDGER_ANSWER_MAX)?;
            stream.set_read_timeout(Some(LEDGER_ANSWER_MAX))?;
            stream.write_all(line.as_bytes())?;
            stream.read_exact(&mut vec![0; line.len()])
        };
        shoal_spawn::spawn_blocking(move || inside(&netns, exchange)).await.unwrap()?;
        self.acknowledged.entry(entry_point.service).or_default().insert(self.sent.to_string());
        Ok(())
    }
}

fn entry_points(test: &TestCluster) -> Vec<EntryPoint> {
    let entry_points = hosts(test).iter().flat_map(|host| {
        LEDGERS.map(|(service, port)| EntryPoint {
            service,
            netns: host.netns.clone(),
            address: (host.address, port).into(),
        })
    });
    entry_points.collect()
}
