//! The simulated owner of the database, who triggers console actions and then resolves the
//! conflicts that the cluster reports.

use super::buttons::{Button, Console, MACHINES, SPARE};
use crate::api::Api;
use crate::volume_disk::Snapshot;
use crate::volumes::user::{Database, request};
use crate::world::World;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use shoal_model::control::Request;
use shoal_model::control::request::{AdoptVolume, ChooseMachine, CreateService, ReplaceVolumeData};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::spec::placement::Together;
use shoal_model::volume::DataSource;
use shoal_model::volume::found::LocalData;
use shoal_model::{NodeId, OperationId, ServiceId, Volume};
use shoal_rules::cluster::clones;
use shoal_store::State;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SCENE_MAX: Duration = Duration::from_secs(180);
/// Milliseconds for which a fault lasts, or the owner hesitates.
const WHILE_MS: Range<u64> = 0..7_000;

const WRITER: ServiceId = ServiceId::from_bits(1);
/// A service that is linked to the database by its volume, and so must move with that volume.
const READER: ServiceId = ServiceId::from_bits(2);

const SCENES: [(Victim, Event); 10] = [
    (Victim::Holder, Event::Reverted(Wanted::Newer)),
    (Victim::Holder, Event::Reverted(Wanted::Older)),
    (Victim::Standby, Event::Reverted(Wanted::Newer)),
    (Victim::FormerHolder, Event::Reverted(Wanted::Newer)),
    (Victim::LaterHolder, Event::Reverted(Wanted::Newer)),
    (Victim::Manager, Event::Reverted(Wanted::Newer)),
    (Victim::Holder, Event::CloneRejected),
    (Victim::Holder, Event::CloneChosen),
    (Victim::Holder, Event::CloneRegretted),
    (Victim::Manager, Event::CloneRejected),
];

/// The machine of which a snapshot is taken.
#[derive(Debug, Clone, Copy)]
enum Victim {
    Holder,
    Standby,
    /// The volume moves away after the snapshot.
    FormerHolder,
    /// A machine to which the volume moves after the snapshot.
    LaterHolder,
    Manager,
}

/// What is done with the snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Reverted(Wanted),
    CloneRejected,
    CloneChosen,
    /// The owner chooses the clone, and then the original again.
    CloneRegretted,
}

/// The data that the owner chooses if the volume has conflicting data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wanted {
    Newer,
    Older,
}

struct Owner {
    api: Api,
    world: World,
    console: Console,
    /// The spare machine, which is currently not a cluster node.
    spare: u64,
}

pub(super) async fn run(world: World, console: Console) -> turmoil::Result {
    let mut owner = Owner { api: Api::new(world.clone()), world, console, spare: SPARE };
    timeout(SCENE_MAX, owner.create()).await.map_err(|_| "the database does not start")?;
    let mut scenes = SCENES;
    scenes.shuffle(&mut owner.api.random);
    for (victim, event) in scenes {
        owner.world.trace().note(format_args!("SCENE {victim:?}, {event:?}"));
        if timeout(SCENE_MAX, owner.play(victim, event)).await != Ok(Some(())) {
            let status = owner.volume().await.status;
            return Err(format!("{victim:?}, {event:?} does not end: {status:?}").into());
        }
    }
    Ok(())
}

impl Owner {
    async fn create(&mut self) {
        let database = if self.api.random.random() { Database::Copied } else { Database::Fenced };
        self.world.with_catalog(|catalog| catalog.add_database(database.name()));
        let mut writer = database.spec();
        writer.together = Together::Data;
        writer.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
        let mut reader = writer.clone();
        reader.name.push_str("-reader");
        reader.task.container.mounts.iter_mut().for_each(|mount| mount.read_only = true);
        self.api.wait_for(|state| are_all_ready(state).then_some(())).await;
        for (id, spec) in [(WRITER, writer), (READER, reader)] {
            self.repeat(CreateService { id, spec: Box::new(spec), is_strict: false }).await;
        }
        self.settle(Wanted::Newer).await;
    }

    /// Runs one scenario. Returns `None` if a machine that it needs is missing.
    async fn play(&mut self, victim: Victim, event: Event) -> Option<()> {
        let volume = self.volume().await;
        let standby = volume.status.copies.choose(&mut self.api.random)?.node_id;
        let manager = *self.world.wanted_managers().choose(&mut self.api.random)?;
        let node_id = match victim {
            Victim::Holder | Victim::FormerHolder => volume.node_id,
            Victim::Standby | Victim::LaterHolder => standby,
            Victim::Manager => self.world.node_id(manager)?,
        };
        let number = self.world.number_of(node_id)?;
        self.console.press(Button::TakeSnapshot, number).await;
        if matches!(victim, Victim::FormerHolder | Victim::LaterHolder) {
            let moving = request(&volume, self.new_id(), DataSource::Holder);
            self.repeat(ReplaceVolumeData { target: Some(standby), ..moving }).await;
        }
        self.settle(Wanted::Newer).await;
        if let Event::Reverted(wanted) = event {
            self.reverted(node_id, number).await?;
            self.settle(wanted).await;
        } else {
            self.boot_clone(node_id, number, event).await?;
            self.settle(Wanted::Newer).await;
        }
        self.world.with_catalog(|catalog| catalog.newer = None);
        Some(())
    }

    /// Reverts a machine to the snapshot. Half of the time, another machine is off while the
    /// reverted one boots.
    async fn reverted(&mut self, node_id: NodeId, number: u64) -> Option<()> {
        if let Some(raft_id) =
            self.world.newest()?.node(node_id)?.manager.as_ref().map(|place| place.raft_id)
        {
            // Record the Raft log as damaged, because a reverted log is replaced in the same way.
            self.world.with_plan(|plan| plan.damaged = Some((number, raft_id)));
        }
        self.console.press(Button::Reverted, number).await;
        self.note_newer_data(node_id).await;
        let other = *MACHINES.choose(&mut self.api.random)?;
        let is_off = other != self.spare && other != number && self.api.random.random();
        if is_off {
            self.console.press(Button::PowerOff, other).await;
        }
        self.console.press(Button::Start, number).await;
        if is_off {
            self.hesitate().await;
            self.console.press(Button::Start, other).await;
        }
        Some(())
    }

    /// Boots a clone, possibly without a network. The daemon of the original or of the leader may
    /// restart before the owner chooses between the two machines. The one that is not chosen is
    /// deleted.
    async fn boot_clone(&mut self, node_id: NodeId, original: u64, event: Event) -> Option<()> {
        let clone = self.spare;
        self.world.with_plan(|plan| plan.unchosen_clone = Some(clone));
        for button in [Button::Reverted, Button::Disconnect, Button::Start] {
            self.console.press(button, clone).await;
        }
        if self.api.random.random() {
            self.hesitate().await;
        }
        self.console.press(Button::Connect, clone).await;
        self.api.wait_for(|state| state.node(node_id)?.is_cloned().then_some(())).await;
        let restarted = [original, clone, self.world.leader().unwrap_or(clone)];
        let restarted = *restarted.choose(&mut self.api.random)?;
        self.console.press(Button::Start, restarted).await;
        self.hesitate().await;
        if event != Event::CloneRejected {
            self.world.with_plan(|plan| plan.unchosen_clone = None);
        }
        if event == Event::CloneRegretted {
            self.choose(node_id, clone).await?;
            self.await_volume(|volume| volume.newer_copy().is_some() || volume.node_id != node_id)
                .await;
        }
        let is_chosen = event == Event::CloneChosen;
        let (winner, loser) = if is_chosen { (clone, original) } else { (original, clone) };
        self.choose(node_id, winner).await?;
        self.hesitate().await;
        self.console.press(Button::Delete, loser).await;
        self.spare = loser;
        if is_chosen {
            self.note_newer_data(node_id).await;
        } else {
            self.await_volume(|volume| volume.newer_copy().is_none()).await;
        }
        Some(())
    }

    /// Chooses machine `number` as the real node. Uses that machine's newest boot, because a
    /// deleted machine may have had the same address.
    async fn choose(&mut self, node_id: NodeId, number: u64) -> Option<()> {
        let all = self.api.wait_for(|state| Some(clones::machines(state.node(node_id)?))).await;
        let own = all.into_iter().filter(|(_, boot)| boot.bits() >> 64 == u128::from(number));
        let (machine, _) = own.max_by_key(|(_, boot)| boot.bits())?;
        self.repeat(ChooseMachine { node_id, machine }).await;
        Some(())
    }

    /// Retries a request until it is accepted, because a manager that is still starting refuses
    /// even a valid request.
    async fn repeat(&mut self, request: impl Request + Clone) {
        while self.api.insist(request.clone()).await.is_none() {}
    }

    async fn await_volume(&self, holds: impl Fn(&Volume) -> bool) {
        self.api.wait_for(|state| state.volumes().any(|volume| holds(volume)).then_some(())).await;
    }

    /// Tells the checks to watch the standbys' data if this node, whose disk was reverted, is the
    /// primary node.
    async fn note_newer_data(&self, node_id: NodeId) {
        let volume = self.volume().await;
        let copies = volume.whole_copies().filter_map(|(id, _)| self.copy_on(&volume, id));
        let oldest = copies.map(|copy| copy.content.0).min().filter(|_| volume.node_id == node_id);
        self.world
            .with_catalog(|catalog| catalog.newer = oldest.map(|first| first..=catalog.writes()));
    }

    /// Makes the choices that the cluster asks for, until it is healthy and a new write has reached
    /// both standbys.
    async fn settle(&mut self, wanted: Wanted) {
        let last_write = self.world.with_catalog(|catalog| catalog.writes());
        while !self.world.newest().is_some_and(|state| self.is_well(&state, last_write)) {
            self.api.pause().await;
            let volume = self.volume().await;
            let is_in_doubt = volume.newer_copy().is_some();
            if volume.status.operation.is_some() || !(is_in_doubt || volume.status.is_data_missing)
            {
                continue;
            }
            self.hesitate().await;
            let id = self.new_id();
            if is_in_doubt && wanted == Wanted::Older {
                self.api.insist(adoption(&volume, id)).await;
            } else {
                self.api.insist(request(&volume, id, DataSource::Copy)).await;
            }
        }
    }

    fn is_well(&self, state: &State, last_write: u64) -> bool {
        let [volume] = Vec::from_iter(state.volumes())[..] else { return false };
        let Some(holder) = self.world.number_of(volume.node_id) else { return false };
        let fresh = volume.status.copies.iter().filter(|known| {
            self.copy_on(volume, known.node_id).is_some_and(|copy| {
                copy.content.0 > last_write
                    && copy.epoch == volume.epoch
                    && copy.serial == known.serial
            })
        });
        let containers = self.world.machine(holder).engine.containers();
        let runs = |id| containers.iter().any(|one| one.service_id == id && one.is_running());
        let is_current =
            |manager| self.world.state(manager).is_some_and(|own| own.version() == state.version());
        fresh.count() == 2
            && volume.status.operation.is_none()
            && runs(WRITER)
            && runs(READER)
            && are_all_ready(state)
            && self.world.wanted_managers().into_iter().all(is_current)
    }

    fn copy_on(&self, volume: &Volume, node_id: NodeId) -> Option<Snapshot> {
        let engine = &self.world.machine(self.world.number_of(node_id)?).engine;
        engine.with_volumes(|disk| disk.copies.get(&volume.id).copied())
    }

    async fn volume(&self) -> Volume {
        self.api.wait_for(|state| state.volumes().next().map(|volume| Volume::clone(volume))).await
    }

    fn new_id(&mut self) -> OperationId {
        OperationId::from_bits(self.api.random.random())
    }

    async fn hesitate(&mut self) {
        sleep(Duration::from_millis(self.api.random.random_range(WHILE_MS))).await;
    }
}

fn are_all_ready(state: &State) -> bool {
    state.nodes().filter_map(|node| state.ready_node(node.id)).count() == MACHINES.len() - 1
}

fn adoption(volume: &Volume, id: OperationId) -> AdoptVolume {
    AdoptVolume {
        volume_id: volume.id,
        name: volume.name.clone(),
        id,
        node_id: None,
        data: LocalData::Volume(volume.name.clone()),
        holder_is_off: false,
        force: false,
    }
}
