//! Reserves the last free space of a disk for application data.
//!
//! A thread polls the free space, more often as it shrinks. When it raises an alarm, the containers
//! are measured, and those that are filling the disk are stopped or cleaned up. The daemon's own
//! bulk writes must request permission first.

use super::blame::{
    LastResort, LayerWriter, Share, Suspect, fillers, first_growth, last_resort, may_stop,
};
use super::level::{Alarm, LATELY, Level, PAUSE_MAX, PAUSE_MIN, Trend};
use super::named::NamedFillers;
use crate::linux::priority;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use nix::sys::statvfs::{fstatvfs, statvfs};
use shoal_agent::images::Spread;
use shoal_engine::info::MountPointKind;
use shoal_engine::{
    ContainerInfo, ContainerStatus, DiskAmount, EngineHandle, FileUsage, Footprint, Frozen,
    ListFilter,
};
use shoal_model::cluster::node::{DiskRemedy, DiskShortage};
use shoal_model::primitives::error::chain;
use shoal_model::task::FILLED_DISK;
use shoal_model::task::priority::Priority;
use shoal_model::{ContainerId, Timestamp};
use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The approximate maximum delay between reading the disk's free space and reacting to it.
const ALARM_DELAY: Duration = Duration::from_millis(200);
/// A shim thaws its frozen container after this long, even if the daemon has died or hangs.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// How long [`Guard::brake`] freezes a container that may not be the one filling the disk.
const BRAKE_MAX: Duration = Duration::from_secs(2);
/// How long the guard waits for a container to freeze. A container start or a long write can delay
/// the freeze.
const HOLD_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a writer waits for the removal of caches and old releases.
const CLEANING_WAIT_MAX: Duration = Duration::from_secs(15);
/// The most bulk writes that may wait at once for space to be freed.
const WAITING_WRITES_MAX: usize = 256;

/// Protects the free space on the disk that stores the containers.
pub(super) struct Guard {
    engine: EngineHandle,
    spread: Spread,
    named: NamedFillers,
    path: PathBuf,
}

/// A container's earlier disk usage, against which the growth of each of its [`Share`]s is
/// measured.
#[derive(Clone, Copy)]
struct Baseline {
    files: u64,
    layer: u64,
    log: u64,
    /// The size of the container's layer at the last measurement, if the container endangered
    /// others at that time and had no exec.
    suspected_at: Option<u64>,
}

type Baselines = BTreeMap<ContainerId, Baseline>;

struct Measured {
    info: Arc<ContainerInfo>,
    suspect: Suspect,
    hold: Option<Frozen>,
    /// See [`Footprint::is_whole`].
    is_whole: bool,
}

impl Baseline {
    /// Returns the baseline for the next measurement. `is_found` is whether a container that fills
    /// the disk has been found. If so, the growth of the files and the log is reset to zero,
    /// because the old growth would hide the next such container. The layer's growth keeps
    /// accumulating, because a task with data is reported long before it is stopped.
    fn after(suspect: Suspect, alarm: Alarm, is_found: bool) -> Self {
        let Suspect { files, layer, log, writer, .. } = suspect;
        let is_suspected =
            writer != LayerWriter::Exec && suspect.endangers_others(alarm.level, alarm.is_fast);
        let start = |share: Share| share.held - if is_found { 0 } else { share.growth };
        Self {
            files: start(files),
            layer: layer.held - layer.growth,
            log: start(log),
            suspected_at: is_suspected.then_some(layer.held),
        }
    }
}

impl Guard {
    pub(super) fn new(engine: EngineHandle, spread: Spread, named: NamedFillers) -> Self {
        let path = engine.options().data_root.join("containers");
        Self { engine, spread, named, path }
    }

    /// Monitors the disk and responds to alarms, until the future is dropped.
    pub(super) async fn run(self) {
        let (of_space, space) = watch::channel(None);
        let (of_inodes, inodes) = watch::channel(None);
        let path = self.path.clone();
        let thread = std::thread::Builder::new().name("shoal-disk".to_owned());
        if let Err(err) = thread.spawn(move || read_levels(&path, &[of_space, of_inodes])) {
            tracing::error!(%err, "failed to start the disk monitor thread");
        }
        tokio::join!(self.follow(space), self.follow(inodes), self.admit_writes());
    }

    async fn follow(&self, mut alarms: watch::Receiver<Option<Alarm>>) {
        let (mut episode, mut baselines) = (0, Baselines::new());
        while alarms.changed().await.is_ok() {
            let Some(alarm) = *alarms.borrow_and_update() else { continue };
            if std::mem::replace(&mut episode, alarm.episode) != alarm.episode {
                baselines.clear();
            }
            let all = self.containers().await;
            if self.is_below(alarm, 2) && self.has_data(&all) {
                tokio::select! {
                    () = self.respond(alarm, all, &mut baselines) => {}
                    () = self.brake(alarms.clone()) => {}
                }
            }
        }
    }

    /// Briefly freezes containers while the disk is filling fast. At first it freezes only
    /// containers without data that have just started. Once half of the floor (the space reserved
    /// for data) is used up, it freezes all containers without data. It runs concurrently with
    /// [`Self::respond`], which misses any container that starts filling the disk after the
    /// measurement. Never returns.
    async fn brake(&self, mut alarms: watch::Receiver<Option<Alarm>>) {
        let mut holds = JoinSet::new();
        while alarms.changed().await.is_ok() {
            let Some(Alarm { level, is_fast: true, .. }) = *alarms.borrow_and_update() else {
                continue;
            };
            let now = Timestamp::from(SystemTime::now());
            for info in self.containers().await {
                let is_new = info.state.started_at.is_none_or(|at| now.since(at) < LATELY);
                if may_stop(info.rank()) && (is_new || level.free < level.floor / 2) {
                    let engine = self.engine.clone();
                    holds.spawn(async move { engine.hold_up(info.id, BRAKE_MAX).await }.boxed());
                }
            }
        }
        std::future::pending::<()>().await;
    }

    /// Measures the containers, and applies the mildest remedies that free enough space.
    async fn respond(&self, alarm: Alarm, all: Vec<Arc<ContainerInfo>>, baselines: &mut Baselines) {
        let alive = self.with_data(&all).into_iter().filter(|info| info.state.status.is_active());
        let with_data: Vec<ContainerId> = alive.map(|info| info.id).collect();
        let mut measuring = Vec::new();
        for info in all {
            let baseline = baselines.get(&info.id).copied();
            if info.state.status != ContainerStatus::Exited || info.config.owner.task().is_some() {
                let is_beside_data = with_data.iter().any(|id| *id != info.id);
                measuring.push(self.measure(info, alarm, baseline, is_beside_data));
            }
        }
        let (ended, mut running): (Vec<_>, Vec<_>) = join_all(measuring)
            .await
            .into_iter()
            .partition(|it| it.info.state.status == ContainerStatus::Exited);
        for task in &ended {
            self.clear_ended(task, alarm).await;
        }
        let suspects: Vec<_> = running.iter().map(|it| it.suspect).collect();
        let level = self.level(alarm);
        let mut found = fillers(&suspects, level);
        tracing::debug!(?alarm, ?level, ?suspects, ?found, "the disk is running out of space");
        let stops = found.iter().any(|at| suspects[*at].remedy() == DiskRemedy::Stopped)
            || last_resort(&suspects, level, alarm.is_fast).is_some();
        // Caches and old releases can be recreated, so they are removed before any container is
        // stopped, provided that half of the floor (the space reserved for data) is still free.
        if stops && level.free >= level.floor / 2 {
            for one in &mut running {
                if one.hold.is_none() && may_stop(one.suspect.rank) && one.suspect.is_growing(level)
                {
                    one.hold = self.hold(&one.info).await;
                }
            }
            self.make_space().await;
            found = fillers(&suspects, self.level(alarm));
            found.retain(|_| self.is_below(alarm, 2));
        }
        *baselines = running
            .iter()
            .filter(|it| it.is_whole)
            .map(|it| (it.info.id, Baseline::after(it.suspect, alarm, !found.is_empty())))
            .collect();
        // Containers with the same remedy and priority are handled together. Otherwise the
        // remaining ones would use up the space that the first one frees.
        let turn = |at: usize| (suspects[at].remedy(), suspects[at].rank);
        let groups: Vec<&[usize]> = found.chunk_by(|a, b| turn(*a) == turn(*b)).collect();
        for group in groups {
            if self.is_below(alarm, 2) {
                let each: Vec<_> = group
                    .iter()
                    .map(|at| self.apply(&running[*at].info, suspects[*at].remedy()))
                    .collect();
                join_all(each).await;
            }
        }
        match last_resort(&suspects, self.level(alarm), alarm.is_fast) {
            Some(LastResort::KillExecs(at)) => {
                self.apply(&running[at].info, DiskRemedy::ExecKilled).await;
            }
            Some(LastResort::Stop(at)) => {
                self.ask_to_stop(running[at].info.id, alarm).await;
                self.apply(&running[at].info, DiskRemedy::Stopped).await;
            }
            None => {}
        }
    }

    /// Lets a task shut down gracefully, for as long as enough disk space remains.
    async fn ask_to_stop(&self, id: ContainerId, alarm: Alarm) {
        let Level { free, floor, .. } = self.level(alarm);
        let least = free.saturating_sub(floor / 4).max(floor / 4);
        // A very fast writer gets no graceful stop: the stop signal thaws the task, which would
        // then take the remaining space before it is killed.
        if free < least || alarm.last_fall < ALARM_DELAY {
            return;
        }
        let space_is_spent = async {
            while self.level(alarm).free >= least {
                tokio::time::sleep(PAUSE_MIN).await;
            }
        };
        tokio::select! {
            stopped = timeout(HOLD_MAX, self.engine.stop_because(id, FILLED_DISK)) => {
                tracing::debug!(container_id = %id, ?stopped, "requested the stop of a task with \
                     data that was filling the disk");
            }
            () = space_is_spent => {}
        }
    }

    /// Measures a container's disk usage. A fast writer would fill the disk during the measurement,
    /// so the container is frozen. It is thawed immediately if it turns out not to be growing. A
    /// task with data is frozen only after its measurement has shown that it endangers others.
    async fn measure(
        &self,
        info: Arc<ContainerInfo>,
        alarm: Alarm,
        baseline: Option<Baseline>,
        is_beside_data: bool,
    ) -> Measured {
        let start = Instant::now();
        let is_held = alarm.is_fast && may_stop(info.rank());
        let mut hold = if is_held { self.hold(&info).await } else { None };
        let ages = [LATELY, alarm.last_fall + ALARM_DELAY + start.elapsed()];
        let (own, root) = (Arc::clone(&info), self.engine.options().data_root.clone());
        let measuring = shoal_spawn::spawn_blocking(move || {
            Footprint::of(&own, &root, ages, alarm.time_to_count())
        });
        let Footprint { files, layer, log, is_whole } = measuring.await.unwrap_or_default();
        // A measurement that timed out has missed files, so it can't be compared with another
        // measurement.
        let baseline = baseline.filter(|_| is_whole);
        let lost = alarm.peak.saturating_sub(self.level(alarm).free);
        let amount = |of: DiskAmount| match alarm.level.kind {
            DiskShortage::Space => of.bytes,
            DiskShortage::Inodes => of.inodes,
        };
        let share = |usage: FileUsage, recent: DiskAmount, before: Option<u64>| {
            let held = amount(usage.all);
            let first = first_growth(amount(recent), lost);
            let is_current = amount(usage.current) > alarm.level.floor / 64;
            Share {
                held,
                is_current,
                growth: before.map_or(first, |before| held.saturating_sub(before)),
            }
        };
        let mut suspect = Suspect {
            rank: info.rank(),
            files: share(files, files.fresh, baseline.map(|it| it.files)),
            // The layer's first estimate of growth uses only new files, because an old file that
            // has changed may only have been rewritten in place.
            layer: share(layer, layer.created, baseline.map(|it| it.layer)),
            log: share(log, log.fresh, baseline.map(|it| it.log)),
            writer: LayerWriter::Unknown,
            is_beside_data,
        };
        if suspect.endangers_others(alarm.level, alarm.is_fast) {
            if alarm.is_fast {
                hold = self.hold(&info).await;
            }
            let before = baseline.and_then(|it| it.suspected_at);
            if !self.engine.exec_sessions(&info).await.is_empty() {
                suspect.writer = LayerWriter::Exec;
            } else if before.is_some_and(|before| suspect.layer.held > before) {
                suspect.writer = LayerWriter::Task;
            }
        }
        Measured { hold: hold.filter(|_| suspect.is_growing(alarm.level)), info, suspect, is_whole }
    }

    async fn hold(&self, info: &ContainerInfo) -> Option<Frozen> {
        timeout(HOLD_WAIT_MAX, self.engine.hold_up(info.id, HOLD_MAX)).await.ok()?
    }

    /// Removes the files or the log of a task's exited container, if they are large and disk space
    /// is low. Such a container never runs again, and may have exited because it filled the disk.
    async fn clear_ended(&self, task: &Measured, alarm: Alarm) {
        let (Suspect { rank, files, log, .. }, floor) = (task.suspect, alarm.level.floor);
        let floors = if alarm.is_fast { 2 } else { 1 };
        let is_due = if may_stop(rank) {
            files.held >= floor / 8 && self.is_below(alarm, floors)
        } else {
            // A user may want to copy files out of the exited container of a task with data, so its
            // files are removed only if it has filled the disk.
            files.held >= floor && task.suspect.layer.growth >= floor / 4 && self.is_below(alarm, 1)
        };
        if is_due {
            self.apply(&task.info, DiskRemedy::FilesRemoved).await;
        }
        if log.held >= floor / 4 && self.is_below(alarm, 1) {
            self.apply(&task.info, DiskRemedy::LogEmptied).await;
        }
    }

    async fn apply(&self, info: &Arc<ContainerInfo>, remedy: DiskRemedy) {
        let failure = match remedy {
            DiskRemedy::OnlyNamed => None,
            DiskRemedy::ExecKilled => {
                self.engine.kill_writing_execs(Arc::clone(info), FILLED_DISK).await;
                None
            }
            DiskRemedy::LogEmptied => {
                let own = Arc::clone(info);
                shoal_spawn::blocking(move || shoal_engine::empty_log(&own))
                    .await
                    .err()
                    .map(|err| chain(&err))
            }
            DiskRemedy::Stopped | DiskRemedy::FilesRemoved => {
                self.engine.evict(info.id, FILLED_DISK).await.err().map(|err| chain(&err))
            }
        };
        match failure {
            Some(err) => tracing::warn!(container = info.name, err, "failed to free disk space"),
            None => self.named.note(info, remedy),
        }
    }

    /// Grants or denies the bulk writes that are waiting because free space has dropped to the
    /// floor (the space reserved for data).
    async fn admit_writes(&self) {
        let (ask, mut waiting) = mpsc::channel(WAITING_WRITES_MAX);
        let path = self.path.clone();
        shoal_tree::disk::check_space_with(Box::new(move |file: BorrowedFd<'_>| {
            may_write(file, &path, &ask)
        }));
        let has_space =
            || Level::read(&self.path).into_iter().flatten().all(Level::has_space_for_chores);
        while let Some(answer) = waiting.recv().await {
            let all = self.containers().await;
            let has_data = self.has_data(&all);
            if has_data && !has_space() {
                self.make_space().await;
            }
            if answer.try_send(!has_data || has_space()).is_err() {
                tracing::debug!("a write stopped waiting for disk space");
            }
        }
    }

    async fn make_space(&self) {
        let spread = self.spread.clone();
        let cleaning = shoal_spawn::spawn(async move { spread.make_space().await });
        if timeout(CLEANING_WAIT_MAX, cleaning).await.is_err() {
            tracing::debug!("disk clean-up continues in the background");
        }
    }

    async fn containers(&self) -> Vec<Arc<ContainerInfo>> {
        self.engine
            .list_shared(ListFilter { all: true, ..ListFilter::default() })
            .await
            .unwrap_or_default()
    }

    fn has_data(&self, all: &[Arc<ContainerInfo>]) -> bool {
        !self.with_data(all).is_empty()
    }

    /// Returns the containers that have data on the guarded disk. A task's bind mount is counted
    /// without checking which disk it is on, because that check could hang on a file server that is
    /// down.
    fn with_data<'a>(&self, all: &'a [Arc<ContainerInfo>]) -> Vec<&'a Arc<ContainerInfo>> {
        let size = |path: &Path| statvfs(path).ok().map(|disk| disk.blocks());
        let has_volumes =
            size(&self.engine.options().data_root.join("volumes")) == size(&self.path);
        let found = all.iter().filter(|info| !may_stop(info.rank())).filter(|info| {
            info.mounts.iter().filter(|mount| mount.holds_data()).any(|mount| match mount.kind {
                MountPointKind::Volume => has_volumes && mount.plugin.is_none(),
                MountPointKind::Bind => info.rank() == Some(Priority::WithData),
                MountPointKind::Tmpfs | MountPointKind::Image => false,
            })
        });
        found.collect()
    }

    /// Returns the current level of the resource (bytes or inodes) that the alarm is about.
    fn level(&self, alarm: Alarm) -> Level {
        let mut levels = Level::read(&self.path).into_iter().flatten();
        levels.find(|level| level.kind == alarm.level.kind).unwrap_or(alarm.level)
    }

    /// Returns whether the free amount is currently less than `floors` times the floor (the amount
    /// reserved for data).
    fn is_below(&self, alarm: Alarm, floors: u64) -> bool {
        self.level(alarm).free < floors * alarm.level.floor
    }
}

/// Polls the disk and sends the alarms for space and for inodes, until no receiver is left.
fn read_levels(path: &Path, alarms: &[watch::Sender<Option<Alarm>>; 2]) {
    if let Err(err) = priority::set(shoal_raft::Priority::Realtime) {
        tracing::debug!(%err, "failed to raise the disk monitor's priority; it runs at normal \
             priority");
    }
    let (start, mut trends) = (Instant::now(), [Trend::default(), Trend::default()]);
    while !alarms.iter().all(watch::Sender::is_closed) {
        let mut pause = PAUSE_MAX;
        let levels = Level::read(path).into_iter().flatten();
        for ((level, trend), sender) in levels.zip(&mut trends).zip(alarms) {
            if let Some(alarm) = trend.take(level, start.elapsed()) {
                sender.send_replace(Some(alarm));
            }
            pause = pause.min(level.pause());
        }
        std::thread::sleep(pause);
    }
}

/// Returns whether a bulk write to `file` may proceed. Blocks while space is being freed on the
/// disk that contains `guarded`.
fn may_write(file: BorrowedFd<'_>, guarded: &Path, ask: &mpsc::Sender<SyncSender<bool>>) -> bool {
    let Ok(disk) = fstatvfs(file) else { return true };
    // The disks are compared by size rather than by device number, because an overlayfs has its own
    // device number but reports the size of the underlying disk.
    let is_guarded = || statvfs(guarded).is_ok_and(|own| own.blocks() == disk.blocks());
    if Level::of(&disk).into_iter().all(Level::has_space_for_chores) || !is_guarded() {
        return true;
    }
    let (answer, answered) = sync_channel(1);
    ask.try_send(answer).is_ok() && answered.recv_timeout(2 * CLEANING_WAIT_MAX) == Ok(true)
}
