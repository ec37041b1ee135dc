//! Detects the OOM kills that a container survives.
//!
//! An idle node reads only one machine-wide counter. The containers' counters are read only when
//! that counter increases.

use super::env::Env;
use super::record::ContainerDir;
use crate::actors::message;
use actix::Recipient;
use shoal_runtime::{Bundle, Groups, KillCounter, KillCounts, kills_on_machine};
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::watch;

const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// Reports that the OOM kill counts of the run with this number have increased.
pub(super) struct Killed {
    pub(super) run: u64,
    pub(super) counts: KillCounts,
}
message!(Killed => ());

/// Kills this process of the container, because the node is out of memory.
pub(super) struct GiveWay {
    pub(super) pid: i32,
}
message!(GiveWay => ());

/// Watches one run of a container for OOM kills.
pub(super) struct KillWatch {
    pub(super) dir: ContainerDir,
    pub(super) run: u64,
    pub(super) known: KillCounts,
    pub(super) machine: watch::Receiver<u64>,
    pub(super) actor: Recipient<Killed>,
}

/// Keeps [`Env::machine_kills`] up to date, for as long as the engine exists.
pub(crate) async fn watch_machine(env: Weak<Env>) {
    loop {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
        let Some(env) = env.upgrade() else { return };
        if env.machine_kills.receiver_count() > 0 {
            let now = kills_on_machine();
            env.machine_kills.send_if_modified(|known| std::mem::replace(known, now) != now);
        }
    }
}

impl KillWatch {
    /// Notifies the actor of each kill. Returns `None` when the run has ended or the engine is
    /// gone.
    pub(super) async fn follow(self) -> Option<()> {
        let Self { dir, run, mut known, mut machine, actor } = self;
        let opening = shoal_spawn::spawn_blocking(move || {
            let mut counter = open_counter(&dir, known)?;
            Some((counter.read(), counter))
        });
        let (mut counts, mut counter) = opening.await.ok()??;
        loop {
            if counts.kills > known.kills {
                known = counts;
                actor.send(Killed { run, counts }).await.ok()?;
            }
            machine.changed().await.ok()?;
            let reading = shoal_spawn::spawn_blocking(move || (counter.read(), counter));
            (counts, counter) = reading.await.ok()?;
        }
    }
}

/// Opens the OOM kill counter of a running container, continuing from the `known` counts. This
/// function blocks.
pub(super) fn open_counter(dir: &ContainerDir, known: KillCounts) -> Option<KillCounter> {
    let groups = Groups::new(Bundle::new(dir.bundle()).read_cgroups().ok()?);
    Some(KillCounter::open(groups, known))
}
