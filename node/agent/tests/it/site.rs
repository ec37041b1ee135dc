//! A test fixture: one engine with a small image. Everything that the engine created is removed
//! afterwards.

use crate::shared::{Leftovers, busybox_tar, options};
use shoal_agent::EngineRuntime;
use shoal_engine::{EngineHandle, EngineOptions};
use shoal_model::spec::ContainerSpec;
use shoal_model::{NodeId, Task, TaskId, TaskSpec, TaskStatus, testing};
use std::sync::Arc;

/// Owns the engine's directories. Dropping it removes them, along with any leftover containers.
pub(crate) struct Site {
    /// This is dropped before `_dir`, because that directory says where the engine's containers
    /// are.
    leftovers: Leftovers,
    _dir: tempfile::TempDir,
}

impl Site {
    /// Starts a separate engine for one test, in the subnet 10.214.`subnet`.0/24.
    pub(crate) async fn new(subnet: u8) -> (Self, EngineHandle, EngineRuntime) {
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), &format!("10.214.{subnet}.1/24"));
        let run_root = options.run_root.clone();
        let site = Self { leftovers: Leftovers(options.clone()), _dir: dir };
        let engine = EngineHandle::start(options).await.unwrap();
        let changes = ["CMD [\"sh\"]".to_owned(), "ENV PATH=/bin".to_owned()];
        let tar = std::io::Cursor::new(busybox_tar(&[]));
        let name = shoal_image::Reference::parse("busybox").ok();
        let import = shoal_image::Import { name, changes: changes.into(), ..Default::default() };
        engine.image_import(tar, import).await.unwrap();
        let runtime = EngineRuntime::new(engine.clone(), &run_root);
        (site, engine, runtime)
    }

    pub(crate) fn options(&self) -> &EngineOptions {
        &self.leftovers.0
    }
}

/// A task that runs a program of the image.
pub(crate) fn task(args: &[&str], change: impl FnOnce(&mut TaskSpec)) -> Task {
    let mut spec = TaskSpec {
        container: ContainerSpec {
            image: "busybox".to_owned(),
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            ..ContainerSpec::default()
        },
        ..TaskSpec::default()
    };
    change(&mut spec);
    Task {
        node_id: Some(NodeId::from_bits(1)),
        spec: Arc::new(spec),
        status: TaskStatus::default(),
        ..testing::task(TaskId::from_bits(7))
    }
}
