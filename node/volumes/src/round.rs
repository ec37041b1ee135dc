//! Backs the volumes of a group up at the same instant.
//!
//! Each volume's worker opens its own repository and uploads its own files. The steps that the
//! volumes must take together are run by a *round*, an async task that lives as long as any of
//! their backups. The round runs the `before` commands, captures all files under one freeze, and
//! removes old backups at the end. It waits only briefly for a volume whose repository hangs.

use crate::capture::{self, Capture};
use crate::commands::{Commands, Turn};
use crate::error::{Result, VolumeError};
use crate::promise::Promises;
use crate::restic::Restic;
use crate::retention::{self, Series};
use crate::review::Review;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use shoal_engine::EngineHandle;
use shoal_model::volume::BackupPolicy;
use shoal_model::volume::feed::GroupMember;
use shoal_model::volume::place::is_same_place;
use shoal_model::volume::status::MadeBackup;
use shoal_model::{OperationId, Timestamp, Volume, VolumeId};
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long volumes whose repositories are ready wait for the rest of the group. A volume that is
/// late is backed up separately.
const ARRIVAL_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a finished backup delays its report for the other volumes' uploads, which must end
/// before old backups are removed.
const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(10);

/// The backup rounds that are running on this node.
#[derive(Clone)]
pub(crate) struct Rounds {
    engine: EngineHandle,
    running: Arc<Mutex<BTreeMap<OperationId, Weak<Round>>>>,
}

/// A volume's membership in a round. Once it is dropped, the other volumes no longer wait for this
/// one.
pub(crate) struct Seat {
    engine: EngineHandle,
    /// The names of all volumes of the group that have backups.
    group: Vec<String>,
    round: Arc<Round>,
    arrival: Option<oneshot::Sender<Arrival>>,
}

/// A volume that takes part in a backup round, and whose repository is ready.
pub(crate) struct Member {
    pub(crate) volume: Volume,
    pub(crate) policy: BackupPolicy,
    pub(crate) restic: Arc<Restic>,
    pub(crate) review: Review,
    pub(crate) scratch: PathBuf,
    pub(crate) commands_turn: Turn,
    /// Whether an interrupted attempt has left a snapshot with this backup's id, captured at a
    /// different instant.
    pub(crate) is_repeated: bool,
}

/// A volume's files, ready for the upload.
pub(crate) struct Taken {
    pub(crate) capture: Result<Capture>,
    pub(crate) commands: Commands,
    /// The time of the backup, which is the same for all volumes of a round.
    pub(crate) at: Timestamp,
    /// Why the files were not captured together with those of the group's other volumes.
    pub(crate) split: Option<String>,
    pub(crate) receipt: Receipt,
}

/// Reports the result of an upload to the round.
pub(crate) struct Receipt(oneshot::Sender<Upload>);

struct Round {
    seats: Mutex<BTreeMap<VolumeId, oneshot::Sender<Arrival>>>,
    _task: AbortOnDropHandle<()>,
}

struct Arrival {
    member: Member,
    taken: oneshot::Sender<Result<Taken>>,
}

#[derive(Default)]
struct Upload {
    /// The backup that was made, or `None` if the upload has failed.
    made: Option<MadeBackup>,
    /// The volume's review of its repository, including the new snapshot.
    review: Option<Review>,
    /// Sends the volume the warnings from removing old backups. The report of the backup waits
    /// until this sender is used or dropped.
    warnings: Option<oneshot::Sender<Vec<String>>>,
}

impl Rounds {
    pub(crate) fn new(engine: EngineHandle) -> Self {
        Self { engine, running: Arc::default() }
    }

    /// Adds the volume to the round for the backup `id`. The first such call starts the round.
    pub(crate) fn join(&self, id: OperationId, volume: &Volume, others: &[GroupMember]) -> Seat {
        let backed_up = others.iter().filter(|other| other.has_backups);
        let group: Vec<_> =
            backed_up.map(|other| other.name.clone()).chain([volume.name.clone()]).collect();
        let mut running = self.running.lock();
        running.retain(|_, round| round.strong_count() > 0);
        let round = running.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let along = others.iter().filter(|other| other.takes_part).map(|other| other.id);
            Round::start(&self.engine, along.chain([volume.id]), group.clone())
        });
        running.insert(id, Arc::downgrade(&round));
        Seat { engine: self.engine.clone(), group, arrival: round.seat(volume.id), round }
    }
}

impl Seat {
    /// Returns when the `before` commands have run and the files are captured. The seat must be
    /// kept until the backup ends.
    pub(crate) async fn take(&mut self, member: Member) -> Result<Taken> {
        let volume_id = member.volume.id;
        let (taken, taking) = oneshot::channel();
        let arrival = Arrival { member, taken };
        let late = match self.arrival.take() {
            Some(sender) => sender.send(arrival).err(),
            None => Some(arrival),
        };
        if let Some(arrival) = late {
            self.round = Round::start(&self.engine, [volume_id], self.group.clone());
            if let Some(sender) = self.round.seat(volume_id) {
                drop(sender.send(arrival));
            }
        }
        taking.await.map_err(|_| VolumeError::stopping())?
    }
}

impl Receipt {
    /// Reports the upload's result to the round. Waits for the removal of old backups unless the
    /// other uploads take long, and returns that removal's warnings.
    pub(crate) async fn hand_in(self, made: Option<MadeBackup>, review: Review) -> Vec<String> {
        let (warnings, removal) = oneshot::channel();
        drop(self.0.send(Upload { made, review: Some(review), warnings: Some(warnings) }));
        removal.await.unwrap_or_default()
    }
}

impl Round {
    fn start(
        engine: &EngineHandle,
        volumes: impl IntoIterator<Item = VolumeId>,
        group: Vec<String>,
    ) -> Arc<Self> {
        let mut seats = BTreeMap::new();
        let arrivals = FuturesUnordered::new();
        for id in volumes {
            let (seat, arrival) = oneshot::channel();
            seats.insert(id, seat);
            arrivals.push(arrival);
        }
        let engine = engine.clone();
        let task = shoal_spawn::spawn(async move {
            let arrived = gather(arrivals).await;
            let is_whole_group = arrived.len() >= group.len();
            let uploads = take(&engine, arrived, &group).await;
            remove_old(await_uploads(uploads).await, is_whole_group).await;
        });
        Arc::new(Self { seats: Mutex::new(seats), _task: AbortOnDropHandle::new(task) })
    }

    fn seat(&self, id: VolumeId) -> Option<oneshot::Sender<Arrival>> {
        self.seats.lock().remove(&id)
    }
}

/// Returns the volumes whose repositories become ready in time, sorted by name.
async fn gather(mut arrivals: FuturesUnordered<oneshot::Receiver<Arrival>>) -> Vec<Arrival> {
    let mut arrived = Vec::new();
    loop {
        let wait = if arrived.is_empty() { Duration::MAX } else { ARRIVAL_WAIT_MAX };
        let Ok(Some(next)) = timeout(wait, arrivals.next()).await else { break };
        arrived.extend(next);
    }
    arrived.sort_by(|one, other| one.member.volume.name.cmp(&other.member.volume.name));
    arrived
}

/// Runs the `before` commands, and hands each volume its captured files.
async fn take(
    engine: &EngineHandle,
    arrived: Vec<Arrival>,
    group: &[String],
) -> Vec<(Member, oneshot::Receiver<Upload>)> {
    let mut members = Vec::new();
    let mut ready = Vec::new();
    let mut requests = Vec::new();
    for Arrival { member, taken } in arrived {
        let Member { volume, policy, scratch, commands_turn, .. } = &member;
        let (receipt, upload) = oneshot::channel();
        match Commands::begin(engine, &volume.name, policy, commands_turn).await {
            Ok(commands) => {
                ready.push((taken, commands, Receipt(receipt)));
                requests.push(capture::Request {
                    name: volume.name.clone(),
                    scratch: scratch.clone(),
                    pause_max: policy.pause_max,
                });
            }
            Err(err) => drop(taken.send(Err(err))),
        }
        members.push((member, upload));
    }
    let capture::Captures { each, split } = capture::take(engine, &requests).await;
    let at = SystemTime::now().into();
    let absent = group.iter().find(|name| requests.iter().all(|request| request.name != **name));
    let absent = absent.map(|name| format!("volume `{name}` was not ready for its backup"));
    let is_repeated = members.iter().any(|(member, _)| member.is_repeated);
    let repeated = is_repeated.then(|| "the backup was interrupted, and was repeated".to_owned());
    let split = absent.or(repeated).or(split);
    for ((taken, commands, receipt), capture) in ready.into_iter().zip(each) {
        let capture =
            capture.map_err(|err| VolumeError::Failed(shoal_model::primitives::error::chain(&err)));
        drop(taken.send(Ok(Taken { capture, commands, at, split: split.clone(), receipt })));
    }
    members
}

async fn await_uploads(members: Vec<(Member, oneshot::Receiver<Upload>)>) -> Vec<(Member, Upload)> {
    let mut running = FuturesUnordered::new();
    for (member, upload) in members {
        running.push(async move {
            let mut upload = upload.await.unwrap_or_default();
            (Member { review: upload.review.take().unwrap_or(member.review), ..member }, upload)
        });
    }
    let mut ended: Vec<(Member, Upload)> = Vec::new();
    loop {
        match timeout(UPLOAD_WAIT_MAX, running.next()).await {
            Ok(Some(upload)) => ended.push(upload),
            Ok(None) => return ended,
            Err(_) => ended.iter_mut().for_each(|(_, upload)| upload.warnings = None),
        }
    }
}

async fn remove_old(ended: Vec<(Member, Upload)>, is_whole_group: bool) {
    let mut all = Vec::new();
    let mut replies = Vec::new();
    let mut leader_time = Timestamp::default();
    let (members, uploads): (Vec<_>, Vec<_>) = ended.into_iter().unzip();
    if uploads.iter().all(|upload| upload.made.is_none()) {
        return;
    }
    for (Member { volume, policy, restic, review, .. }, upload) in members.iter().zip(uploads) {
        let earlier = &volume.status.backups;
        let shrinkage = upload.made.as_ref().map_or(earlier.shrinkage.clone(), |made| {
            earlier.shrinkage_after(made.size_bytes, policy.size_bytes_min)
        });
        let newest = upload.made.or(earlier.last_success.clone().map(|record| record.made));
        let good = shrinkage.and_then(|shrinkage| shrinkage.good_snapshot);
        all.push(Series {
            restic,
            review,
            keep: policy.keep,
            promises: Promises::of(volume),
            earlier,
            spared: newest.map(|made| made.snapshot).into_iter().chain(good).collect(),
            is_live: policy.pause_max.is_zero(),
        });
        replies.push(upload.warnings);
        leader_time = leader_time.max(earlier.handled_until);
    }
    let removals = retention::choose(&all, is_whole_group, leader_time);
    // A removal locks its repository, so the removals are merged into one per repository. Removals
    // in different repositories don't wait for each other.
    let mut repositories: Vec<(&Restic, retention::Removal, Vec<_>)> = Vec::new();
    for ((series, removal), reply) in all.iter().zip(removals).zip(replies) {
        let location = series.restic.location();
        match repositories.iter_mut().find(|(known, ..)| is_same_place(known.location(), location))
        {
            Some((_, joint, replies)) => {
                joint.add(removal);
                replies.extend(reply);
            }
            None => repositories.push((series.restic, removal, Vec::from_iter(reply))),
        }
    }
    let mut work = Vec::new();
    for (restic, removal, replies) in repositories {
        work.push(async move {
            let warnings = removal.carry_out(restic).await;
            replies.into_iter().for_each(|reply| drop(reply.send(warnings.clone())));
        });
    }
    join_all(work).await;
}
