//! The primary node's side of replication for one consistency group: snapshots all its volumes at
//! the same instant, and runs one sender (a `lane`) for each standby.
//!
//! Snapshots have the same id in all volumes if and only if they were captured together. That is
//! all that the standbys and the leader need to know about groups.

use super::lane::{Lane, Round};
use super::member::Member;
use crate::context::Context;
use crate::error::Result;
use futures_util::FutureExt as _;
use futures_util::future::{join_all, select_all};
use shoal_engine::FreezeError;
use shoal_model::primitives::error::chain;
use shoal_model::{NodeId, VolumeId};
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How often the free space is checked.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Used instead of `CHECK_PERIOD` for volumes without standby copies.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

/// The maximum duration of a freeze. If a disk needs longer, its snapshots are not crash-consistent
/// across volumes.
const FREEZE_MAX: Duration = Duration::from_secs(3);

/// After a freeze, the containers are not frozen again for this multiple of the freeze's duration,
/// regardless of `--copy-every`.
const REST_FACTOR: u32 = 10;

/// The maximum number of consecutive freeze attempts. A freeze is interrupted if a container stops
/// or crashes.
const FREEZES_MAX: u32 = 3;

/// Keeps the copies of these volumes up to date, until it is dropped. A volume without copies keeps
/// no snapshots.
pub(super) async fn run(members: Vec<Context>) {
    let mut orders: Vec<_> = members.iter().map(|member| member.order.clone()).collect();
    let mut holder = Holder {
        members: members.into_iter().map(Member::new).collect(),
        round: watch::Sender::new(Round { as_of: Instant::now(), volumes: BTreeMap::new() }),
        taken_for: Vec::new(),
        lanes: BTreeMap::new(),
        rests_until: Instant::now(),
        freeze_problem: None,
    };
    loop {
        let pause = holder.step().await;
        let changed = select_all(orders.iter_mut().map(|order| order.changed().boxed()));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            (Ok(()), ..) = changed => {}
        }
    }
}

struct Holder {
    members: Vec<Member>,
    round: watch::Sender<Round>,
    /// The indexes in `members` of the volumes that were included in the last attempt to take
    /// snapshots.
    taken_for: Vec<usize>,
    /// For each standby, the volumes that are sent to it, and the sender's task.
    lanes: BTreeMap<NodeId, (Vec<VolumeId>, AbortOnDropHandle<()>)>,
    /// No container is frozen before this time.
    rests_until: Instant,
    /// Why the last freeze failed.
    freeze_problem: Option<String>,
}

impl Holder {
    /// Performs the replication work that is due, and returns the time until the next step.
    async fn step(&mut self) -> Duration {
        let mut active = Vec::new();
        let mut periods = Vec::new();
        for (place, member) in self.members.iter_mut().enumerate() {
            if let Some(every) = member.tend().await {
                active.push(place);
                periods.push(every);
            }
        }
        // Update the senders before the next freeze. The freeze could otherwise delay stopping the
        // senders of a volume that has deleted its snapshots.
        self.arrange_lanes();
        let Some(every) = periods.into_iter().min() else {
            self.taken_for.clear();
            let has_standbys = self.members.iter().any(|member| !member.standbys().is_empty());
            return if has_standbys { CHECK_PERIOD } else { IDLE_PERIOD };
        };
        if active != self.taken_for || self.due_in(every).is_zero() {
            self.refresh(&active).await;
            self.taken_for = active;
            self.arrange_lanes();
        }
        for member in &mut self.members {
            member.prune().await;
        }
        // The pause is at least a quarter of the period, so that even a slow disk is free of
        // replication work for part of the time.
        self.due_in(every).max(every / 4).min(CHECK_PERIOD)
    }

    fn due_in(&self, every: Duration) -> Duration {
        let has_failed = self.taken_for.iter().all(|place| self.members[*place].newest.is_none());
        let due_in = if has_failed {
            Duration::ZERO
        } else {
            every.saturating_sub(self.round.borrow().as_of.elapsed())
        };
        match self.freeze_problem {
            Some(_) => due_in,
            None => due_in.max(self.rests_until.saturating_duration_since(Instant::now())),
        }
    }

    /// Takes a snapshot of each member in `active`. Does nothing if none of them has changed since
    /// its newest snapshot.
    async fn refresh(&mut self, active: &[usize]) {
        let as_of = Instant::now();
        let mut is_current = self.freeze_problem.is_none();
        for place in active {
            is_current = is_current && self.members[*place].is_unchanged().await;
        }
        if !is_current {
            let taken = self.take(active).await;
            for (place, taken) in active.iter().zip(taken) {
                self.members[*place].accept(taken);
            }
        }
        let mut volumes = BTreeMap::new();
        for member in &self.members {
            volumes.extend(member.snapshots().map(|all| (member.ctx.marker.volume_id, all)));
            member.ctx.report_held(|held| held.freeze_problem.clone_from(&self.freeze_problem));
        }
        self.round.send_replace(Round { as_of, volumes });
    }

    /// Returns the id of each member's new snapshot. If the members can't be captured together,
    /// replication continues with independent snapshots.
    async fn take(&mut self, active: &[usize]) -> Vec<Result<u128>> {
        let members: Vec<&Member> = active.iter().map(|place| &self.members[*place]).collect();
        if members.len() == 1 {
            self.freeze_problem = None;
        } else if self.freeze_problem.is_none() || self.rests_until <= Instant::now() {
            let (taken, pause) = match take_frozen(&members).await {
                Ok((taken, pause)) => (Ok(taken), pause),
                Err(err) => (Err(chain(&err)), FREEZE_MAX),
            };
            tracing::debug!(?pause, "containers were frozen for the snapshots of their volumes");
            self.rests_until = Instant::now() + pause * REST_FACTOR;
            self.freeze_problem =
                taken.as_ref().err().map(|why| format!("failed to freeze its tasks: {why}"));
            if let Ok(taken) = taken {
                return taken;
            }
        }
        join_all(members.iter().map(|member| member.snapshot(rand::random()))).await
    }

    /// Starts a sender for each standby, covering those of the standby's volumes that have a
    /// snapshot.
    fn arrange_lanes(&mut self) {
        let mut wanted: BTreeMap<NodeId, Vec<&Member>> = BTreeMap::new();
        for member in self.members.iter().filter(|member| member.newest.is_some()) {
            for standby in member.standbys() {
                wanted.entry(standby).or_default().push(member);
            }
        }
        let ids = |members: &[&Member]| {
            Vec::from_iter(members.iter().map(|member| member.ctx.marker.volume_id))
        };
        self.lanes
            .retain(|standby, (sent, _)| wanted.get(standby).is_some_and(|all| ids(all) == *sent));
        for (standby, members) in wanted {
            self.lanes.entry(standby).or_insert_with(|| {
                let tracks = members.iter().filter_map(|member| member.track()).collect();
                let lane = Lane { standby, tracks, rounds: self.round.subscribe() };
                (ids(&members), AbortOnDropHandle::new(shoal_spawn::spawn(lane.run())))
            });
        }
    }
}

/// Takes the snapshots while no container can write, all with one id. Also returns for how long
/// containers were frozen.
async fn take_frozen(members: &[&Member]) -> Result<(Vec<Result<u128>>, Duration), FreezeError> {
    let names: Vec<String> = members.iter().map(|member| member.ctx.volume().name).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let Some(engine) = members.first().map(|member| &member.ctx.engine) else {
        return Ok((Vec::new(), Duration::ZERO));
    };
    let mut freezes = 0;
    loop {
        // Syncing first keeps the freeze short. An error is ignored here, because a failing disk
        // also fails the snapshot, which reports it.
        drop(join_all(members.iter().map(|member| member.sync())).await);
        let id = rand::random();
        let work = join_all(members.iter().map(|member| member.snapshot(id))).boxed();
        freezes += 1;
        match engine.while_frozen(&names, FREEZE_MAX, work).await {
            Err(FreezeError::Broken { .. }) if freezes < FREEZES_MAX => {}
            ended => return ended,
        }
    }
}
