//! The clients that run during the faults: two writers, a reader and a watcher for each manager.

use super::client::{Client, Service};
use super::record::History;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use shoal_playground::Host;
use shoal_spawn::JoinHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The names of the registers. There are few of them, so that writers often conflict.
pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];

/// A reader's timeout. It is short, so that the reader keeps querying a partitioned leader after
/// the others have elected a new one.
const READER_PATIENCE: Duration = Duration::from_millis(700);

/// Clients that run until they are stopped.
#[derive(Default)]
pub(super) struct Load {
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the writers and the reader of each manager. Their ids count up from 1.
    pub(super) fn of_requests(managers: &[Host], history: &Arc<History>, seed: u64) -> Self {
        let mut load = Self::default();
        for host in managers {
            for writes in [true, true, false] {
                let id = load.tasks.len() + 1;
                let client = Client::new(id, host, history);
                let random = StdRng::seed_from_u64(seed.wrapping_add(id as u64));
                let stop = load.stop.clone();
                load.tasks.push(if writes {
                    shoal_spawn::spawn(keep_writing(client, random, stop))
                } else {
                    shoal_spawn::spawn(keep_reading(client, random, stop))
                });
            }
        }
        load
    }

    /// Starts a watcher for each of `ids`. Each begins on another manager.
    pub(super) fn of_watches(ids: &[usize], managers: &[Host], history: &Arc<History>) -> Self {
        let mut load = Self::default();
        for (first, &id) in ids.iter().enumerate() {
            let mut clients: Vec<_> =
                managers.iter().map(|host| Client::new(id, host, history)).collect();
            clients.rotate_left(first % managers.len());
            let random = StdRng::seed_from_u64(id as u64);
            load.tasks.push(shoal_spawn::spawn(keep_watching(clients, random, load.stop.clone())));
        }
        load
    }

    /// Lets each client finish its request, so that no write is missing from the history.
    pub(super) async fn finish(self) {
        self.stop.cancel();
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

async fn keep_writing(client: Client, mut random: StdRng, stop: CancellationToken) {
    let mut seen: [Option<Service>; KEYS.len()] = Default::default();
    while !stop.is_cancelled() {
        let index = random.random_range(0..KEYS.len());
        // Some writes skip the read, and name a version that is probably out of date.
        if random.random_ratio(3, 4) {
            seen[index] = client.read(KEYS[index]).await;
        }
        if let Some(service) = &seen[index] {
            client.write(service).await;
        }
        sleep(pause(&mut random)).await;
    }
}

async fn keep_reading(client: Client, mut random: StdRng, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let key = KEYS[random.random_range(0..KEYS.len())];
        drop(timeout(READER_PATIENCE, client.read(key)).await);
        sleep(pause(&mut random)).await;
    }
}

/// Resumes on the next manager when the stream ends, and also after a few seconds.
async fn keep_watching(clients: Vec<Client>, mut random: StdRng, stop: CancellationToken) {
    let mut position = None;
    let mut turn = 0;
    while !stop.is_cancelled() {
        let stay = Duration::from_millis(random.random_range(200..5_000));
        drop(timeout(stay, clients[turn % clients.len()].follow(&mut position)).await);
        turn += 1;
        sleep(pause(&mut random)).await;
    }
}

fn pause(random: &mut StdRng) -> Duration {
    Duration::from_millis(random.random_range(5..80))
}
