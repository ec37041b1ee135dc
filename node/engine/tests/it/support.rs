//! Helpers that create engines for tests, and the image that those engines run.

use crate::shared::{self, Leftovers, busybox_tar};
use futures_util::StreamExt as _;
use shoal_engine::{
    AttachOptions, ContainerConfig, ContainerInfo, EngineHandle, EngineOptions, LogOptions,
    RemoveOptions, WaitCondition,
};
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

/// Options that attach a client to all of a container's streams, for use before its start.
pub(crate) const ALL_STREAMS: AttachOptions =
    AttachOptions { stdin: true, stdout: true, stderr: true, logs: false, stream: true };

/// The directories of one test engine. They are removed when the test ends.
pub(crate) struct Site {
    /// This is dropped before `dir`, because the cleanup finds the engine's containers in that
    /// directory.
    _leavings: Leftovers,
    dir: tempfile::TempDir,
    subnet: u8,
}

static NEXT_SUBNET: AtomicU8 = AtomicU8::new(1);

impl Site {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let subnet = NEXT_SUBNET.fetch_add(1, Ordering::Relaxed);
        Self { _leavings: Leftovers(options(dir.path(), subnet)), dir, subnet }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the options for this site's engine.
    pub(crate) fn options(&self) -> EngineOptions {
        options(self.path(), self.subnet)
    }

    pub(crate) fn subnet(&self) -> u8 {
        self.subnet
    }

    pub(crate) async fn engine(&self) -> EngineHandle {
        EngineHandle::start(self.options()).await.unwrap()
    }

    /// An engine with the test image.
    pub(crate) async fn engine_with_image(&self) -> EngineHandle {
        let engine = self.engine().await;
        import(&engine).await;
        engine
    }

    /// Returns the number of pinned namespaces, each of which is a file in the namespace directory.
    pub(crate) fn namespaces(&self) -> usize {
        std::fs::read_dir(self.path().join("run/netns")).map_or(0, Iterator::count)
    }

    /// Returns the number of container directories, including hidden ones.
    pub(crate) fn container_dirs(&self) -> usize {
        std::fs::read_dir(self.path().join("data/containers")).map_or(0, Iterator::count)
    }

    /// The number of this engine's veth links. Its bridge does not count.
    pub(crate) fn links(&self) -> usize {
        let tag = self.options().instance;
        let prefix = format!("s{}v", tag.as_str());
        let links = nix::net::if_::if_nameindex().unwrap();
        links.iter().filter(|link| link.name().to_string_lossy().starts_with(&prefix)).count()
    }

    /// Returns the number of this engine's shim processes.
    pub(crate) fn shims(&self) -> usize {
        let mark = self.path().to_string_lossy().into_owned();
        std::fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok())
            .filter(|line| {
                let line = String::from_utf8_lossy(line);
                line.contains("shim\0--bundle") && line.contains(&mark)
            })
            .count()
    }

    /// Waits until no namespace, link, shim or container directory is left.
    pub(crate) async fn assert_clean(&self) {
        eventually("no namespace, link, shim or container directory is left", || {
            let left = (self.namespaces(), self.links(), self.shims(), self.container_dirs());
            if left == (0, 0, 0, 0) { Ok(()) } else { Err(format!("{left:?}")) }
        })
        .await;
    }

    /// Removes every container, shuts the engine down, and drops the site.
    pub(crate) async fn close(self, engine: EngineHandle) {
        let all = shoal_engine::ListFilter { all: true, ..Default::default() };
        for info in engine.list(all).await.unwrap() {
            let options = RemoveOptions { force: true, volumes: true };
            engine.remove(&info.id.to_string(), options).await.unwrap();
        }
        self.assert_clean().await;
        engine.shutdown().await;
    }
}

/// Settings of an engine below `dir`.
pub(crate) fn options(dir: &Path, subnet: u8) -> EngineOptions {
    shared::options(dir, &format!("10.213.{subnet}.1/24"))
}

/// Polls `check` until it succeeds. After 60 seconds, panics with the last error from `check`.
pub(crate) async fn eventually(what: &str, mut check: impl FnMut() -> Result<(), String>) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match check() {
            Ok(()) => return,
            Err(seen) if Instant::now() > deadline => panic!("not so: {what}; last seen: {seen}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

/// Imports busybox as `busybox:latest`.
pub(crate) async fn import(engine: &EngineHandle) {
    let tar = std::io::Cursor::new(image_tar());
    let changes = ["CMD [\"sh\"]".to_owned(), "ENV PATH=/bin".to_owned()];
    let name = shoal_image::Reference::parse("busybox").ok();
    let import = shoal_image::Import { name, changes: changes.into(), ..Default::default() };
    engine.image_import(tar, import).await.unwrap();
}

fn image_tar() -> Vec<u8> {
    busybox_tar(&[
        ("etc/passwd", b"root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:w:/var/www:/bin/sh\n"),
        ("etc/group", b"root:x:0:\nwww:x:34:\nextra:x:50:web\n"),
        ("data/seed", b"from the image\n"),
    ])
}

/// Returns the configuration of a container that runs a shell command.
pub(crate) fn shell(line: &str) -> ContainerConfig {
    ContainerConfig {
        image: "busybox".to_owned(),
        cmd: Some(vec!["sh".to_owned(), "-c".to_owned(), line.to_owned()]),
        ..ContainerConfig::default()
    }
}

/// Runs a container until it exits, and returns its id, exit code and output.
pub(crate) async fn run(engine: &EngineHandle, config: ContainerConfig) -> (String, i32, String) {
    let id = engine.create(None, config).await.unwrap().id.to_string();
    engine.start_container(&id).await.unwrap();
    let code = engine.wait(&id, WaitCondition::NotRunning).await.unwrap().exit_code;
    let output = log_text(engine, &id).await;
    (id, code, output)
}

/// The container's output.
pub(crate) async fn log_text(engine: &EngineHandle, id: &str) -> String {
    let entries = engine.logs(id, LogOptions::default()).await.unwrap();
    let lines: Vec<_> = entries.map(|entry| entry.unwrap().line).collect().await;
    String::from_utf8(lines.concat()).unwrap()
}

/// Creates and starts a container, and returns its id.
pub(crate) async fn launch(
    engine: &EngineHandle,
    name: Option<&str>,
    config: ContainerConfig,
) -> String {
    let name = name.map(str::to_owned);
    let id = engine.create(name, config).await.unwrap().id.to_string();
    engine.start_container(&id).await.unwrap();
    id
}

/// Waits until the container's state satisfies `done`, and returns that state.
pub(crate) async fn until_info(
    engine: &EngineHandle,
    id: &str,
    what: &str,
    done: impl Fn(&ContainerInfo) -> bool,
) -> ContainerInfo {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let info = engine.inspect(id).await.unwrap();
        if done(&info) {
            return info;
        }
        assert!(Instant::now() < deadline, "not {what}: {:?}", info.state);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
