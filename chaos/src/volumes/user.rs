//! The simulated users of three databases. Each runs one operation after another on its database's
//! volume.

use super::supervisor::COPY_PERIOD;
use crate::api::Api;
use crate::milestone::Milestone;
use crate::specs;
use crate::world::{CANDIDATES, LEAVER, Outage, World, host};
use rand::RngExt as _;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{
    BackUpVolume, CancelVolumeOperation, CreateSecret, CreateService, ReplaceVolumeData,
};
use shoal_model::secret::{OnChange, SecretKind, SecretSpec};
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{
    BackupPolicy, CopyPolicy, DataSource, Repository, Retention, VolumePolicy,
};
use shoal_model::{Labels, OperationId, SecretId, ServiceId, ServiceMode, ServiceSpec, Volume};
use shoal_rules::task::placement_admits;
use shoal_store::State;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The base from which the databases' service ids are numbered.
const FIRST_ID: u128 = 3_000_000;

/// How long a primary node stays away if its volume does not fail over.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Milliseconds after which an impatient user cancels an operation, or a primary node comes back
/// early.
const INTERRUPTION_MS: std::ops::Range<u64> = 0..8_000;

/// While the faults last, one operation in this many is interrupted.
const INTERRUPTED_ONE_IN: u32 = 5;

/// How a database's volume is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Database {
    BackedUp,
    Copied,
    /// It has copies, and fails over automatically.
    Fenced,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Move,
    Restore,
    Reset,
    FailOverByHand,
    AwaitFailover,
}

impl Action {
    const fn milestone(self) -> Milestone {
        match self {
            Self::Move => Milestone::VolumeMoved,
            Self::Restore => Milestone::VolumeRestored,
            Self::Reset => Milestone::VolumeReset,
            Self::FailOverByHand => Milestone::VolumeFailedOverByHand,
            Self::AwaitFailover => Milestone::VolumeFailedOverByItself,
        }
    }
}

impl Database {
    pub(crate) const ALL: [Self; 3] = [Self::BackedUp, Self::Copied, Self::Fenced];

    /// The name of its service, and of its volume.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::BackedUp => "backed-up",
            Self::Copied => "copied",
            Self::Fenced => "fenced",
        }
    }

    const fn actions(self) -> &'static [Action] {
        match self {
            Self::BackedUp => &[Action::Move, Action::Restore, Action::Reset],
            Self::Copied => &[Action::FailOverByHand, Action::Reset, Action::Move],
            Self::Fenced => &[Action::AwaitFailover, Action::Move],
        }
    }

    pub(crate) fn spec(self) -> ServiceSpec {
        let name = self.name().to_owned();
        let mut spec = specs::service(name.clone(), ServiceMode::Replicated { replicas: 1 });
        spec.task.container.mounts.push(specs::volume_mount(name.clone()));
        spec.volumes.insert(name, self.policy());
        // Keep the databases with standby copies off the managers. Both may lose their primary
        // nodes at once, which must not cost the Raft quorum.
        let managers = (1..=CANDIDATES).filter(|_| self != Self::BackedUp);
        let barred = managers.chain([LEAVER]).map(|node| format!("node.hostname!={}", host(node)));
        spec.task.placement.constraints.extend(barred);
        spec
    }

    pub(crate) fn policy(self) -> VolumePolicy {
        let backup = (self == Self::BackedUp).then(|| BackupPolicy {
            repository: repository(),
            schedule: None,
            keep: Retention::default(),
            pause_max: Duration::from_secs(1),
            before: None,
            after: None,
            verify: None,
            verify_every: None,
            check_every: Some(Duration::ZERO),
            size_bytes_min: None,
        });
        let copies = (self != Self::BackedUp).then(|| CopyPolicy {
            count: 2,
            every: COPY_PERIOD,
            size_bytes: None,
            bytes_per_second_max: None,
            // The wall clocks skip an hour in every run, so this limit is far above an hour.
            failover_within: (self == Self::Fenced).then_some(Duration::from_secs(24 * 3_600)),
        });
        VolumePolicy { backup, copies, ..VolumePolicy::default() }
    }
}

fn repository() -> Repository {
    Repository { location: "s3:backups.test/shop".to_owned(), secret: "backup".to_owned() }
}

/// Makes the database, and replaces its data until the faults have ended and each of its actions
/// has worked.
pub(crate) async fn run(world: World, database: Database) {
    let mut user = User { api: Api::new(world.clone()), database };
    user.create().await;
    loop {
        let volume = user.await_rest().await;
        let actions = database.actions();
        let any = actions[user.api.random.random_range(0..actions.len())];
        let action = match actions.iter().find(|action| !world.has_reached(action.milestone())) {
            Some(missing) => *missing,
            None if world.have_faults_ended() => return,
            None => any,
        };
        world.trace().note(format_args!("{action:?} of `{}` is next", volume.name));
        match action {
            Action::Move => user.replace(&volume, DataSource::Holder).await,
            Action::Restore => user.restore(&volume).await,
            Action::Reset => user.replace(&volume, DataSource::Empty).await,
            Action::FailOverByHand | Action::AwaitFailover => user.lose_holder(&volume).await,
        }
        user.api.pause().await;
    }
}

struct User {
    api: Api,
    database: Database,
}

impl User {
    async fn create(&mut self) {
        if self.database == Database::BackedUp {
            let spec = Box::new(SecretSpec {
                kind: SecretKind::Secret,
                name: repository().secret,
                labels: Labels::new(),
                templated: false,
                on_change: OnChange::Nothing,
            });
            let data = Redacted(b"RESTIC_PASSWORD=simulated\n".to_vec());
            self.api.insist(CreateSecret { id: SecretId::from_bits(FIRST_ID), spec, data }).await;
        }
        self.api.world.with_catalog(|catalog| catalog.add_database(self.database.name()));
        let id = ServiceId::from_bits(FIRST_ID + self.database as u128);
        self.api
            .insist(CreateService { id, spec: Box::new(self.database.spec()), is_strict: false })
            .await;
    }

    fn volume<'s>(&self, state: &'s State) -> Option<&'s Volume> {
        state.volumes().map(|volume| &**volume).find(|volume| volume.name == self.database.name())
    }

    /// The volume, if it has no operation, is being written, and has the protection that it asks
    /// for.
    fn volume_at_rest(&self, state: &State) -> Option<Volume> {
        let volume = self.volume(state)?;
        let is_protected = match self.database {
            Database::BackedUp => volume.policy.backup.is_some(),
            Database::Copied => volume.whole_copies().next().is_some(),
            Database::Fenced => {
                volume.whole_copies().next().is_some() && volume.status.is_failover_armed
            }
        };
        let has_written = self.api.world.with_catalog(|catalog| catalog.has_written(volume));
        (volume.status.operation.is_none() && is_protected && has_written).then(|| volume.clone())
    }

    /// Returns the volume if it has failed over to a node that its service's constraints exclude.
    /// This can happen when a node rejoins under a substitute name, receives a copy, and then gets
    /// its excluded name back.
    fn volume_on_barred_node(&self, state: &State) -> Option<Volume> {
        let volume = self.volume(state).filter(|volume| volume.status.operation.is_none())?;
        let is_barred = !placement_admits(
            state.node(volume.node_id)?,
            &state.service_by_name(self.database.name())?.spec.task.placement,
        );
        let has_written = self.api.world.with_catalog(|catalog| catalog.has_written(volume));
        let has_failed_over = volume.status.unseen_failover.is_some();
        (is_barred && has_failed_over && !has_written).then(|| volume.clone())
    }

    /// Waits until the volume is idle. If it is on a node that the service's constraints exclude,
    /// moves it, as its task's status advises.
    async fn await_rest(&mut self) -> Volume {
        loop {
            let find = |state: &State| {
                let barred = || self.volume_on_barred_node(state).map(ControlFlow::Continue);
                self.volume_at_rest(state).map(ControlFlow::Break).or_else(barred)
            };
            match self.api.wait_for(find).await {
                ControlFlow::Break(volume) => return volume,
                ControlFlow::Continue(volume) => self.replace(&volume, DataSource::Holder).await,
            }
            self.api.pause().await;
        }
    }

    fn new_id(&mut self) -> OperationId {
        OperationId::from_bits(self.api.random.random())
    }

    /// The time after which the next operation is interrupted, if it is.
    fn interruption(&mut self) -> Option<Duration> {
        let after = Duration::from_millis(self.api.random.random_range(INTERRUPTION_MS));
        let is_chosen = self.api.random.random_ratio(1, INTERRUPTED_ONE_IN);
        (is_chosen && !self.api.world.have_faults_ended()).then_some(after)
    }

    async fn replace(&mut self, volume: &Volume, source: DataSource) {
        let request = request(volume, self.new_id(), source);
        if self.api.insist(request).await.is_some()
            && let Some(after) = self.interruption()
        {
            sleep(after).await;
            self.api.insist(CancelVolumeOperation(volume.id)).await;
        }
    }

    /// Restores the last backup, and requests a new backup for the next restore to use.
    async fn restore(&mut self, volume: &Volume) {
        let id = self.new_id();
        self.api.insist(BackUpVolume { volume_id: volume.id, id, applies_to_earlier: false }).await;
        let Some(backup) = &volume.status.backups.last_success else { return };
        let choice = BackupChoice {
            volume: volume.name.clone(),
            volume_id: Some(volume.id),
            snapshot: Some(backup.made.snapshot.clone()),
            at: None,
        };
        self.replace(volume, DataSource::Backup { repository: repository(), choice }).await;
    }

    /// Takes the primary node offline until the volume has failed over. The user confirms that the
    /// node is powered off only while it really is.
    async fn lose_holder(&mut self, volume: &Volume) {
        let world = self.api.world.clone();
        let Some(holder) = world.number_of(volume.node_id) else { return };
        let is_by_hand = self.database == Database::Copied;
        let is_off = is_by_hand || self.api.random.random_ratio(1, 3);
        let outage = if is_off { Outage::PowerOff(holder) } else { Outage::Isolation(holder) };
        world.with_plan(|plan| plan.outages.insert(self.database.name(), outage));
        if is_by_hand {
            // The machine is off by the end of this pause.
            self.api.pause().await;
            let request = request(volume, self.new_id(), DataSource::Copy);
            self.api.insist(ReplaceVolumeData { holder_is_off: true, ..request }).await;
        }
        let wait_max = self.interruption().unwrap_or(OUTAGE_MAX);
        let has_ended = |state: &State| {
            let now = self.volume(state)?;
            let has_failed = is_by_hand && now.status.operation.is_none();
            (now.epoch > volume.epoch || has_failed).then_some(())
        };
        drop(timeout(wait_max, self.api.wait_for(has_ended)).await);
        world.with_plan(|plan| plan.outages.remove(self.database.name()));
    }
}

/// Builds a request to replace a volume's data, leaving the choice of the target node to the
/// leader.
pub(crate) const fn request(
    volume: &Volume,
    id: OperationId,
    source: DataSource,
) -> ReplaceVolumeData {
    ReplaceVolumeData {
        volume_id: volume.id,
        id,
        source,
        target: None,
        holder_is_off: false,
        force: false,
    }
}
