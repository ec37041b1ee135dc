//! The actor that owns all volumes of this node.

use super::{VolumeDir, VolumeRecord};
use crate::actors::{AbortOnPanic, MAILBOX_CAPACITY, message};
use crate::disk::blocking;
use crate::error::{EngineError, Result};
use crate::event::bus::{self, EventBus};
use crate::event::{By, Event, EventType};
use crate::info::VolumeInfo;
use crate::volume::mounts::{VolumeRequest, check_volume_name};
use actix::{Actor, ActorFutureExt as _, Addr, AtomicResponse, Context, Handler, WrapFuture as _};
use shoal_model::ContainerId;
use shoal_model::volume::sharing::is_local_driver;
use std::collections::{BTreeMap, BTreeSet};

/// The label by which clients recognise anonymous volumes.
pub(super) const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// The actor that tracks the volumes and the containers that use them.
#[derive(Debug)]
pub(crate) struct VolumeActor {
    pub(super) dir: VolumeDir,
    pub(super) volumes: BTreeMap<String, VolumeRecord>,
    users: BTreeMap<String, BTreeSet<ContainerId>>,
    events: Addr<EventBus>,
    _guard: AbortOnPanic,
}

impl VolumeActor {
    pub(crate) fn new(
        dir: VolumeDir,
        volumes: BTreeMap<String, VolumeRecord>,
        events: Addr<EventBus>,
    ) -> Self {
        Self { dir, volumes, users: BTreeMap::new(), events, _guard: AbortOnPanic::default() }
    }

    fn info(&self, record: &VolumeRecord) -> VolumeInfo {
        let mut info = self.dir.info(record);
        info.used_by = self.users.get(&record.name).into_iter().flatten().copied().collect();
        info
    }

    fn get(&self, name: &str) -> Result<&VolumeRecord> {
        self.volumes
            .get(name)
            .ok_or_else(|| EngineError::NoSuch { object: "volume", name: name.to_owned() })
    }
}

impl Actor for VolumeActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
    }
}

/// Ensures that the named volume exists; an empty name creates an anonymous one.
pub(crate) struct EnsureVolume {
    pub(crate) name: String,
    /// Whether the volume belongs to one container, which has chosen a random name for it.
    pub(crate) anonymous: bool,
    pub(crate) request: VolumeRequest,
}
message!(EnsureVolume => Result<VolumeInfo>);

impl Handler<By<EnsureVolume>> for VolumeActor {
    type Result = AtomicResponse<Self, Result<VolumeInfo>>;

    fn handle(
        &mut self,
        By(message, author): By<EnsureVolume>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let EnsureVolume { name, anonymous, mut request } = message;
        let known = match self.volumes.get(&name) {
            Some(record) => Some(Ok(self.info(record))),
            None => check(&name, &request).err().map(Err),
        };
        if let Some(answer) = known {
            return AtomicResponse::new(Box::pin(std::future::ready(answer).into_actor(self)));
        }
        let unnamed = name.is_empty();
        if anonymous || unnamed {
            request.labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
        }
        let record = VolumeRecord {
            name: if unnamed { crate::clock::hex_id() } else { name },
            created: crate::clock::now(),
            labels: request.labels,
            options: request.options,
            anonymous: anonymous || unnamed,
            plugin: Some(request.driver).filter(|driver| !is_local_driver(driver)),
        };
        let dir = self.dir.clone();
        let events = self.events.clone();
        let work = async move {
            let made = record.clone();
            blocking("volume creation", move || dir.create(&made)).await?;
            let event = Event::new(EventType::Volume, "create", &record.name, record.created);
            bus::publish(&events, event.with("driver", record.driver()).by(author)).await;
            Ok(record)
        };
        AtomicResponse::new(Box::pin(work.into_actor(self).map(|made: Result<_>, actor, _| {
            let record = made?;
            let info = actor.info(&record);
            actor.volumes.insert(record.name.clone(), record);
            Ok(info)
        })))
    }
}

fn check(name: &str, request: &VolumeRequest) -> Result<()> {
    if !name.is_empty() {
        check_volume_name(name)?;
    }
    // Only the local driver's options are validated here, because a plugin validates its own
    // options.
    if is_local_driver(&request.driver) { super::options::check(&request.options) } else { Ok(()) }
}

/// Looks up a volume by name.
pub(crate) struct GetVolume(pub(crate) String);
message!(GetVolume => Result<VolumeInfo>);

impl Handler<GetVolume> for VolumeActor {
    type Result = Result<VolumeInfo>;

    fn handle(&mut self, message: GetVolume, _: &mut Self::Context) -> Self::Result {
        self.get(&message.0).map(|record| self.info(record))
    }
}

/// Lists all volumes, sorted by name.
pub(crate) struct ListVolumes;
message!(ListVolumes => Vec<VolumeInfo>);

impl Handler<ListVolumes> for VolumeActor {
    type Result = Vec<VolumeInfo>;

    fn handle(&mut self, _: ListVolumes, _: &mut Self::Context) -> Self::Result {
        self.volumes.values().map(|record| self.info(record)).collect()
    }
}

/// Records that a container mounts these volumes, so that they can't be removed.
pub(crate) struct UseVolumes {
    pub(crate) container: ContainerId,
    pub(crate) names: Vec<String>,
}
message!(UseVolumes => Result<()>);

impl Handler<UseVolumes> for VolumeActor {
    type Result = Result<()>;

    fn handle(&mut self, message: UseVolumes, _: &mut Self::Context) -> Self::Result {
        for name in &message.names {
            self.get(name)?;
        }
        for name in message.names {
            self.users.entry(name).or_default().insert(message.container);
        }
        Ok(())
    }
}

/// Records that a container is gone, and no longer uses any volume.
pub(crate) struct UnuseVolumes(pub(crate) ContainerId);
message!(UnuseVolumes => ());

impl Handler<UnuseVolumes> for VolumeActor {
    type Result = ();

    fn handle(&mut self, message: UnuseVolumes, _: &mut Self::Context) {
        self.users.retain(|_, users| {
            users.remove(&message.0);
            !users.is_empty()
        });
    }
}

/// Removes a volume unless it is in use.
pub(crate) struct RemoveVolume(pub(crate) String);
message!(RemoveVolume => Result<()>);

impl Handler<By<RemoveVolume>> for VolumeActor {
    type Result = AtomicResponse<Self, Result<()>>;

    fn handle(
        &mut self,
        By(message, author): By<RemoveVolume>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let name = message.0;
        let users: Vec<String> =
            self.users.get(&name).into_iter().flatten().map(ToString::to_string).collect();
        let refused = match self.get(&name) {
            Err(err) => Some(err),
            Ok(_) if !users.is_empty() => Some(EngineError::conflict(format!(
                "remove {name}: volume is in use - [{}]",
                users.join(", ")
            ))),
            Ok(_) => None,
        };
        if let Some(err) = refused {
            return AtomicResponse::new(Box::pin(std::future::ready(Err(err)).into_actor(self)));
        }
        let dir = self.dir.clone();
        let events = self.events.clone();
        let driver = self.get(&name).map_or("", VolumeRecord::driver).to_owned();
        let work = async move {
            let gone = name.clone();
            blocking("volume removal", move || dir.remove(&gone)).await?;
            let event = Event::new(EventType::Volume, "destroy", &name, crate::clock::now());
            bus::publish(&events, event.with("driver", driver).by(author)).await;
            Ok(name)
        };
        AtomicResponse::new(Box::pin(work.into_actor(self).map(
            |gone: Result<String>, actor, _| {
                actor.volumes.remove(&gone?);
                Ok(())
            },
        )))
    }
}
