//! Engine startup and shutdown.

use crate::actors::Arbiters;
use crate::build_needs::BuildNeeds;
use crate::container::boot::StartAtBoot;
use crate::container::directory::Directory;
use crate::container::env::Env;
use crate::container::recover::{self, Found};
use crate::container::supervisor::{Adopt, Supervisor};
use crate::container::{forks, growth, kills, relief};
use crate::disk;
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::event::bus::EventBus;
use crate::host::{self, HostFacts};
use crate::images::ImageActor;
use crate::info::ContainerStatus;
use crate::network::Networks;
use crate::network::overlay::Overlay;
use crate::options::EngineOptions;
use crate::policy::Policy;
use crate::volume::drivers::Drivers;
use crate::volume::gates::Gates;
use crate::volume::plugins::Plugins;
use crate::volume::sources::Sources;
use crate::volume::{VolumeActor, VolumeDir};
use actix::Addr;
use parking_lot::Mutex;
use shoal_image::{ImageStore, ImageStoreOptions};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The engine state that all handles share.
pub(crate) struct Engine {
    pub(crate) env: Arc<Env>,
    pub(crate) supervisor: Addr<Supervisor>,
    pub(crate) images: Addr<ImageActor>,
    pub(crate) facts: HostFacts,
    pub(crate) build_needs: BuildNeeds,
    arbiters: Arc<Arbiters>,
}

impl Engine {
    pub(crate) async fn start(options: EngineOptions) -> Result<Self> {
        let policy = Arc::new(Policy::load(options.containers.clone())?);
        let containers_dir = options.data_root.join("containers");
        make_directories(&options)?;
        let images = open_images(&options).await?;
        let volume_dir = VolumeDir::open(options.data_root.join("volumes"))?;
        let volumes = volume_dir.load()?;
        let networks = Networks::open(&options)?;
        let node_group = shoal_runtime::NodeGroup::new(&options.cgroup_parent);
        let facts = host::facts(node_group.memory().total_bytes)?;
        load_apparmor_profile();

        let arbiters = Arbiters::start()
            .map_err(EngineError::disk("start threads for", "the engine's actors"))?;
        let arbiters = Arc::new(arbiters);
        let events = arbiters.start_shared(EventBus::new());
        let runtime = tokio::runtime::Handle::current();
        let volumes =
            arbiters.start_shared(VolumeActor::new(volume_dir.clone(), volumes, events.clone()));
        let drivers = Drivers { plugins: Plugins::default(), volumes: volumes.clone() };
        // The plugin handshakes are started now, so that the node's first description includes the
        // plugins.
        drivers.plugins.known();
        let env = Arc::new(Env {
            sources: Sources::new(
                &options.data_root,
                images.clone(),
                drivers.clone(),
                events.clone(),
            ),
            policy: tokio::sync::watch::Sender::new(policy),
            volumes,
            volume_dir,
            gates: Gates::new(&options.data_root, &options.run_root)?,
            drivers,
            events: events.clone(),
            runtime: runtime.clone(),
            images: images.clone(),
            networks,
            overlay: Overlay::open(&options)?,
            directory: OnceLock::new(),
            removed_log_sink: OnceLock::new(),
            node_group,
            machine_kills: tokio::sync::watch::Sender::new(0),
            containers_dir,
            closing: options.closing.into(),
            base_layer: crate::images::base_layer::ensure(&options.data_root),
            project_copies: tokio::sync::RwLock::default(),
            accounts: Mutex::new(BTreeMap::new()),
            options,
        });
        let supervisor =
            arbiters.start_shared(Supervisor::new(Arc::clone(&env), Arc::clone(&arbiters)));
        let find = supervisor.clone().recipient();
        let forget = supervisor.clone().recipient();
        if env.directory.set(Directory { find, forget }).is_err() {
            return Err(EngineError::ShuttingDown);
        }
        let engine = Self {
            images: arbiters.start_shared(ImageActor::new(images, runtime, events)),
            env,
            supervisor,
            facts,
            build_needs: BuildNeeds::default(),
            arbiters,
        };
        engine.recover().await?;
        engine.watch_shortages();
        Ok(engine)
    }

    /// Starts the loops that handle resource shortages on the node. They stop with the engine.
    fn watch_shortages(&self) {
        let Self { env, supervisor, .. } = self;
        let node = &env.node_group;
        shoal_spawn::spawn(kills::watch_machine(Arc::downgrade(env)));
        shoal_spawn::spawn(relief::watch(supervisor.clone(), node.clone()));
        shoal_spawn::spawn(growth::watch(supervisor.clone(), node.clone()));
        shoal_spawn::spawn(forks::watch(supervisor.clone(), node.clone(), env.events.clone()));
    }

    async fn recover(&self) -> Result<()> {
        let mut found = recover::recover(&self.env).await?;
        // The oldest containers come first. A container is younger than its dependencies, so those
        // are already waiting to start when it checks them.
        found.sort_by_key(|one| one.parts.record.created);
        crate::logging::queue::Queue::resume_orphans(&self.env.options.data_root);
        let running: Vec<_> = found
            .iter()
            .filter(|one| one.parts.shim.is_some())
            .map(|one| {
                (
                    crate::container::connect::wiring(&self.env, &one.parts.record),
                    &one.parts.state.lease,
                )
            })
            .collect();
        self.env.networks.restore(&running).await?;
        let mut wanted = Vec::new();
        for Found { parts, start } in found {
            let entry = self.supervisor.send(Adopt(parts)).await?;
            wanted.extend((start && !self.env.is_closing()).then_some(entry));
        }
        for entry in wanted {
            entry.address.send(StartAtBoot).await?;
        }
        Ok(())
    }

    /// Stops the actors. The shims keep running.
    pub(crate) async fn stop(&self) {
        let idle = matches!(self.counts().await, Ok([_, 0, 0, _]));
        if let Err(err) = self.env.networks.close(idle).await {
            // The failure is only logged, because the next start of the engine finds the leftover
            // namespaces and links.
            tracing::warn!(err = chain(&err), "failed to remove unused namespaces and links");
        }
        self.arbiters.stop();
    }

    /// Returns the numbers of all, running, paused and stopped containers, in that order.
    pub(crate) async fn counts(&self) -> Result<[usize; 4]> {
        let entries = self.supervisor.send(crate::container::supervisor::All).await?;
        let mut counts = [entries.len(), 0, 0, 0];
        for entry in entries {
            match entry.info().state.status {
                ContainerStatus::Running | ContainerStatus::Restarting => counts[1] += 1,
                ContainerStatus::Paused => counts[2] += 1,
                ContainerStatus::Created
                | ContainerStatus::Removing
                | ContainerStatus::Exited
                | ContainerStatus::Dead => {
                    counts[3] += 1;
                }
            }
        }
        Ok(counts)
    }
}

/// Where Docker looks for the CA certificates of individual registries: `HOST[:PORT]/*.crt`.
const REGISTRY_CERTS_DIR: &str = "/etc/docker/certs.d";

fn make_directories(options: &EngineOptions) -> Result<()> {
    disk::create_dir_all(&options.data_root, 0o711)?;
    // These directories are private, because images and containers can create set-user-ID programs
    // and device nodes in them.
    for name in ["containers", "images", "mounts", "volumes"] {
        disk::ensure_private_dir(&options.data_root.join(name))?;
    }
    disk::create_dir_all(&options.run_root, 0o711)?;
    Ok(())
}

async fn open_images(options: &EngineOptions) -> Result<ImageStore> {
    let store = ImageStoreOptions {
        root: options.data_root.join("images"),
        registries: options.registries.clone(),
        layers_at_once: options.layers_at_once,
        certs_dir: Some(REGISTRY_CERTS_DIR.into()),
        ..ImageStoreOptions::default()
    };
    disk::blocking("image store", move || {
        ImageStore::open(store).map_err(|err| EngineError::Image {
            kind: ErrorKind::Internal,
            message: format!("failed to open the image store: {}", chain(&err)),
        })
    })
    .await
}

/// Loads the default AppArmor profile in the background, because containers that already run need
/// it for their execs. A container's start waits for the profile, and reports a failure to load it.
fn load_apparmor_profile() {
    drop(shoal_spawn::spawn_blocking(|| {
        if let Err(err) = crate::config::apparmor::load_default() {
            tracing::error!(%err, "failed to load the default AppArmor profile");
        }
    }));
}
