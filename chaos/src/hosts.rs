//! Simulated hosts that can be paused. Each runs one process on a runtime of its own, whose clock
//! moves only in [`Hosts::step`].
//!
//! turmoil works the same way, but it polls every host in every step.

use crate::wires::Wires;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::Instant;

thread_local! {
    /// The host that is being polled.
    static CURRENT: RefCell<Option<(Wires, u64, Epoch)>> = const { RefCell::new(None) };
}

/// The network and the number of the host that is running.
pub(crate) fn current() -> Option<(Wires, u64)> {
    CURRENT.with_borrow(|host| host.as_ref().map(|(wires, number, _)| (wires.clone(), *number)))
}

/// The simulated time on the host that is running.
pub(crate) fn elapsed() -> Option<Duration> {
    CURRENT.with_borrow(|host| host.as_ref().map(|(.., epoch)| epoch.at + epoch.instant.elapsed()))
}

/// The start of a process, by the simulation's clock and by its own.
#[derive(Clone, Copy)]
struct Epoch {
    at: Duration,
    instant: Instant,
}

struct HostProcess {
    main: LocalSet,
    runtime: Runtime,
    epoch: Epoch,
}

impl HostProcess {
    /// Runs from `now` for one step. After a pause the clock first jumps to `now`, so all timers
    /// that have expired fire at once.
    fn run(&self, now: Duration, step: Duration) {
        let start = self.epoch.instant + (now - self.epoch.at);
        self.runtime.block_on(self.main.run_until(async {
            let missed = start.saturating_duration_since(Instant::now());
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            tokio::time::sleep_until(start + step).await;
        }));
    }
}

/// All hosts, and the network between them.
pub(crate) struct Hosts {
    now: Duration,
    processes: BTreeMap<u64, HostProcess>,
    wires: Wires,
    random: StdRng,
}

impl Hosts {
    pub(crate) fn new(seed: u64) -> Self {
        let (wires, random) = (Wires::new(seed), StdRng::seed_from_u64(!seed));
        Self { now: Duration::ZERO, processes: BTreeMap::new(), wires, random }
    }

    pub(crate) const fn now(&self) -> Duration {
        self.now
    }

    /// Starts a host's process, replacing any existing one.
    pub(crate) fn start(&mut self, host: u64, main: impl Future<Output = ()> + 'static) {
        self.kill(host);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
        let epoch = Epoch { at: self.now, instant: runtime.block_on(async { Instant::now() }) };
        let process = HostProcess { main: LocalSet::new(), runtime, epoch };
        process.main.spawn_local(main);
        self.processes.insert(host, process);
    }

    /// Ends the process of a host at once.
    pub(crate) fn kill(&mut self, host: u64) {
        if let Some(HostProcess { main, runtime, .. }) = self.processes.remove(&host) {
            let _entered = runtime.enter();
            drop(main);
        }
    }

    /// Delivers the packets of the links that are not cut, and runs the hosts that are not paused
    /// in a random order.
    pub(crate) fn step(
        &mut self,
        step: Duration,
        is_cut: impl Fn(u64, u64) -> bool,
        is_paused: impl Fn(u64) -> bool,
    ) {
        self.wires.deliver(self.now, is_cut);
        let mut running = Vec::from_iter(self.processes.iter().filter(|it| !is_paused(*it.0)));
        running.shuffle(&mut self.random);
        for (host, process) in running {
            CURRENT.set(Some((self.wires.clone(), *host, process.epoch)));
            process.run(self.now, step);
        }
        CURRENT.set(None);
        self.now += step;
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        Vec::from_iter(self.processes.keys().copied()).into_iter().for_each(|host| self.kill(host));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::rc::Rc;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const STEP: Duration = Duration::from_millis(5);

    #[test]
    fn a_paused_host_does_nothing_and_then_finds_that_time_has_passed() {
        let mut hosts = Hosts::new(1);
        let wakes = Rc::new(RefCell::new(Vec::new()));
        let log = Rc::clone(&wakes);
        hosts.start(1, async move {
            loop {
                log.borrow_mut().push(elapsed().unwrap().as_millis());
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        while hosts.now() < Duration::from_millis(1_150) {
            let is_paused = (150..1_000).contains(&hosts.now().as_millis());
            hosts.step(STEP, |_, _| false, |_| is_paused);
        }
        assert_eq!(*wakes.borrow(), [0, 100, 1_000, 1_100]);
    }

    #[test]
    fn a_link_that_is_cut_one_way_holds_only_that_direction_and_loses_nothing() {
        let mut hosts = Hosts::new(1);
        let heard = Rc::new(RefCell::new(BTreeMap::<u64, Vec<u8>>::new()));
        for host in [1, 2] {
            let heard = Rc::clone(&heard);
            hosts.start(host, async move {
                let (wires, _) = current().unwrap();
                let (mut read, mut write) = match host {
                    1 => wires.listen(1).recv().await.unwrap().0,
                    _ => wires.connect(2, 1).await,
                };
                tokio::time::sleep(Duration::from_millis(100)).await;
                for byte in 0..20 {
                    write.write_u8(byte).await.unwrap();
                }
                while let Ok(byte) = read.read_u8().await {
                    heard.borrow_mut().entry(host).or_default().push(byte);
                }
            });
        }
        let all = Vec::from_iter(0..20);
        (0..10).for_each(|_| hosts.step(STEP, |_, _| false, |_| false));
        (0..100).for_each(|_| hosts.step(STEP, |from, _| from == 1, |_| false));
        assert_eq!(*heard.borrow(), [(1, all.clone())].into());
        hosts.step(STEP, |_, _| false, |_| false);
        assert_eq!(*heard.borrow(), [(1, all.clone()), (2, all)].into());
    }
}
