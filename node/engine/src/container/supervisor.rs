//! The supervisor, which tracks all containers by id and by name.

use super::env::Env;
use crate::actors::{AbortOnPanic, Arbiters, MAILBOX_CAPACITY, message};
use crate::config::ContainerConfig;
use crate::container::actor::{ContainerActor, ContainerParts};
use crate::container::create::{self, Made};
use crate::container::directory::{FindPeer, Forget, Peer, Snapshot};
use crate::container::{kill_notice, names};
use crate::error::{EngineError, Result};
use crate::event::By;
use crate::info::{ContainerInfo, ExecId};
use crate::requests::{Created, OutputChunk};
use actix::{
    Actor, ActorFutureExt as _, Addr, AsyncContext as _, Context, Handler, ResponseActFuture,
    WrapFuture as _,
};
use shoal_model::ContainerId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::watch;

/// The maximum number of generated names to try before giving up.
const NAME_ATTEMPTS_MAX: u32 = 16;
/// The maximum number of entries in the map from exec instances to their containers.
const EXECS_MAX: usize = 16_384;

/// A handle for sending messages to a container.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) id: ContainerId,
    pub(crate) address: Addr<ContainerActor>,
    pub(crate) snapshots: watch::Receiver<Snapshot>,
    /// True while the container is not running.
    pub(crate) ended: watch::Receiver<bool>,
}

impl Entry {
    /// Returns a receiver that closes when the container's next exit is published, or when the
    /// container is removed. If the container was killed, the receiver yields the kill notice.
    pub(crate) fn next_exit(&self) -> tokio::sync::oneshot::Receiver<OutputChunk> {
        let (mut sender, receiver) = tokio::sync::oneshot::channel();
        let (mut snapshots, exits) = (self.snapshots.clone(), self.snapshots.borrow().exits);
        shoal_spawn::spawn(async move {
            tokio::select! {
                _ = snapshots.wait_for(|now| now.exits > exits) => {}
                () = sender.closed() => return,
            }
            let notice = kill_notice::of_run(&snapshots.borrow().info);
            if let Some(notice) = notice {
                drop(sender.send(notice));
            }
        });
        receiver
    }

    /// The container's current state.
    pub(crate) fn info(&self) -> Arc<ContainerInfo> {
        Arc::clone(&self.snapshots.borrow().info)
    }

    /// Sends a request to the container's actor. The actor stops when the container is removed.
    pub(crate) async fn ask<T: Send + 'static, M>(&self, message: M) -> Result<T>
    where
        M: actix::Message<Result = Result<T>> + Send + 'static,
        ContainerActor: Handler<M>,
    {
        match self.address.send(message).await {
            Err(_) if self.snapshots.borrow().gone => {
                Err(EngineError::no_container(self.id.to_string()))
            }
            answer => answer?,
        }
    }
}

/// The index of containers.
pub(crate) struct Supervisor {
    env: Arc<Env>,
    arbiters: Arc<Arbiters>,
    entries: BTreeMap<String, Entry>,
    names: BTreeMap<String, ContainerId>,
    execs: BTreeMap<ExecId, ContainerId>,
    exec_order: VecDeque<ExecId>,
    started: usize,
    _guard: AbortOnPanic,
}

impl Supervisor {
    pub(crate) fn new(env: Arc<Env>, arbiters: Arc<Arbiters>) -> Self {
        Self {
            env,
            arbiters,
            entries: BTreeMap::new(),
            names: BTreeMap::new(),
            execs: BTreeMap::new(),
            exec_order: VecDeque::new(),
            started: 0,
            _guard: AbortOnPanic::default(),
        }
    }

    fn register(&mut self, parts: ContainerParts) -> Entry {
        let id = parts.record.id;
        let name = parts.record.name.clone();
        let (actor, snapshots, ended) = ContainerActor::new(parts);
        for exec in actor.execs.ids() {
            self.note_exec(exec.clone(), id);
        }
        self.started += 1;
        let entry = Entry {
            id,
            address: self.arbiters.start_container(self.started, actor),
            snapshots,
            ended,
        };
        self.names.insert(name, id);
        self.entries.insert(id.to_string(), entry.clone());
        entry
    }

    fn note_exec(&mut self, exec: ExecId, container: ContainerId) {
        if self.exec_order.len() >= EXECS_MAX
            && let Some(oldest) = self.exec_order.pop_front()
        {
            self.execs.remove(&oldest);
        }
        self.exec_order.push_back(exec.clone());
        self.execs.insert(exec, container);
    }

    fn find(&self, text: &str) -> Result<Entry> {
        let bare = text.strip_prefix('/').unwrap_or(text);
        if let Some(entry) = self.entries.get(bare) {
            return Ok(entry.clone());
        }
        if let Some(entry) = self.names.get(bare).and_then(|id| self.entries.get(&id.to_string())) {
            return Ok(entry.clone());
        }
        if let Some((parent, alias)) = bare.split_once('/')
            && let Some(link) =
                self.find(parent)?.info().config.host.links.iter().find(|link| link.alias == alias)
        {
            return link
                .id
                .and_then(|id| self.entries.get(&id.to_string()).cloned())
                .map_or_else(|| self.find(&link.name), Ok);
        }
        let is_prefix = !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_hexdigit());
        let mut matches = self
            .entries
            .range(bare.to_owned()..)
            .take_while(|(id, _)| is_prefix && id.starts_with(bare));
        match (matches.next(), matches.next()) {
            (Some((_, entry)), None) => Ok(entry.clone()),
            (Some(_), Some(_)) => Err(EngineError::AmbiguousPrefix { prefix: bare.to_owned() }),
            (None, _) => Err(EngineError::no_container(text)),
        }
    }

    fn reserve(&mut self, name: Option<&str>, id: ContainerId) -> Result<String> {
        let name = match name {
            Some(name) => {
                let name = names::check(name)?;
                if let Some(holder) = self.names.get(name) {
                    return Err(EngineError::NameTaken { name: name.to_owned(), holder: *holder });
                }
                name.to_owned()
            }
            None => (0..NAME_ATTEMPTS_MAX)
                .map(names::generate)
                .find(|name| !self.names.contains_key(name))
                .unwrap_or_else(|| format!("shoal_{}", id.short())),
        };
        self.names.insert(name.clone(), id);
        Ok(name)
    }
}

impl Actor for Supervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
    }
}

/// Creates a container.
pub(crate) struct Create {
    pub(crate) name: Option<String>,
    pub(crate) config: ContainerConfig,
}
message!(Create => Result<Created>);

impl Handler<By<Create>> for Supervisor {
    type Result = ResponseActFuture<Self, Result<Created>>;

    fn handle(&mut self, By(message, author): By<Create>, _: &mut Self::Context) -> Self::Result {
        let id = crate::clock::container_id();
        let name = match self.reserve(message.name.as_deref(), id) {
            Ok(name) => name,
            Err(err) => return Box::pin(std::future::ready(Err(err)).into_actor(self)),
        };
        let env = Arc::clone(&self.env);
        let config = message.config;
        let reserved = name.clone();
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            create::create(&env, id, name, config).await
        });
        Box::pin(work.into_actor(self).map(move |made, actor, ctx| {
            let made = made.unwrap_or(Err(EngineError::WorkLost { what: "container creation" }));
            match made {
                Ok(Made { parts, warnings }) => {
                    // The event is published after the registration, because a listener may query
                    // the container immediately.
                    let event = actor.register(parts).info().event("create").by(author);
                    ctx.spawn(
                        crate::event::bus::publish(&actor.env.events, event).into_actor(actor),
                    );
                    Ok(Created { id, warnings })
                }
                Err(err) => {
                    actor.names.remove(&reserved);
                    Err(err)
                }
            }
        }))
    }
}

/// Adopts a container that an earlier engine left behind.
pub(crate) struct Adopt(pub(crate) ContainerParts);
message!(Adopt => Entry);

impl Handler<Adopt> for Supervisor {
    type Result = actix::MessageResult<Adopt>;

    fn handle(&mut self, message: Adopt, _: &mut Self::Context) -> Self::Result {
        actix::MessageResult(self.register(message.0))
    }
}

/// Finds a container by id, name or unique prefix.
pub(crate) struct Resolve(pub(crate) String);
message!(Resolve => Result<Entry>);

impl Handler<Resolve> for Supervisor {
    type Result = Result<Entry>;

    fn handle(&mut self, message: Resolve, _: &mut Self::Context) -> Self::Result {
        self.find(&message.0)
    }
}

impl Handler<FindPeer> for Supervisor {
    type Result = Result<Peer>;

    fn handle(&mut self, message: FindPeer, _: &mut Self::Context) -> Self::Result {
        let Entry { id, address, snapshots, .. } = self.find(&message.0)?;
        Ok(Peer { id, snapshots, rewire: address.recipient() })
    }
}

/// Lists all containers.
pub(crate) struct All;
message!(All => Vec<Entry>);

impl Handler<All> for Supervisor {
    type Result = Vec<Entry>;

    fn handle(&mut self, _: All, _: &mut Self::Context) -> Self::Result {
        self.entries.values().cloned().collect()
    }
}

impl Handler<Forget> for Supervisor {
    type Result = ();

    fn handle(&mut self, message: Forget, _: &mut Self::Context) {
        self.entries.remove(&message.0.to_string());
        self.names.retain(|_, id| *id != message.0);
    }
}

/// Reserves a new name for a container. The old name is released once the new one has been written
/// to disk.
pub(crate) struct ReserveName {
    pub(crate) id: ContainerId,
    pub(crate) name: String,
}
message!(ReserveName => Result<String>);

impl Handler<ReserveName> for Supervisor {
    type Result = Result<String>;

    fn handle(&mut self, message: ReserveName, _: &mut Self::Context) -> Self::Result {
        let name = names::check(&message.name)?.to_owned();
        if self.names.get(&name) == Some(&message.id) {
            return Err(EngineError::invalid(
                "new name",
                "Renaming a container with the same name as its current name",
            ));
        }
        self.reserve(Some(&name), message.id)
    }
}

/// Releases a container name.
pub(crate) struct FreeName(pub(crate) String);
message!(FreeName => ());

impl Handler<FreeName> for Supervisor {
    type Result = ();

    fn handle(&mut self, message: FreeName, _: &mut Self::Context) {
        self.names.remove(&message.0);
    }
}

/// Records which container an exec instance belongs to.
pub(crate) struct NoteExec {
    pub(crate) exec: ExecId,
    pub(crate) container: ContainerId,
}
message!(NoteExec => ());

impl Handler<NoteExec> for Supervisor {
    type Result = ();

    fn handle(&mut self, message: NoteExec, _: &mut Self::Context) {
        self.note_exec(message.exec, message.container);
    }
}

/// Finds the container of an exec instance.
pub(crate) struct FindExec(pub(crate) ExecId);
message!(FindExec => Result<Entry>);

impl Handler<FindExec> for Supervisor {
    type Result = Result<Entry>;

    fn handle(&mut self, message: FindExec, _: &mut Self::Context) -> Self::Result {
        self.execs
            .get(&message.0)
            .and_then(|id| self.entries.get(&id.to_string()))
            .cloned()
            .ok_or(EngineError::NoSuch { object: "exec instance", name: message.0 })
    }
}
