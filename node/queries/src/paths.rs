//! Inspects the paths that tasks bind-mount. Any of them may be on a network file system that
//! hangs.

use shoal_engine::EngineHandle;
use shoal_model::primitives::error::chain;
use shoal_model::storage::host_path::{InspectPaths, PathKind, PathReport};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

const WAIT_MAX: Duration = Duration::from_secs(3);

/// A lock for each path that is being inspected, so that a hanging path blocks only one thread.
static TURNS: Mutex<BTreeMap<String, Arc<Mutex<()>>>> = Mutex::const_new(BTreeMap::new());

/// Reports on each path that can be inspected within the timeout.
pub(crate) async fn inspect(
    engine: &EngineHandle,
    question: InspectPaths,
) -> BTreeMap<String, PathReport> {
    let mut looks = Vec::new();
    for path in question.paths {
        let maker = question.makes_missing.then(|| engine.clone());
        looks.push(timeout(WAIT_MAX, look(path, maker)));
    }
    let reports = futures_util::future::join_all(looks).await;
    TURNS.lock().await.retain(|_, turn| Arc::strong_count(turn) > 1);
    reports.into_iter().flatten().flatten().collect()
}

async fn look(path: String, maker: Option<EngineHandle>) -> Option<(String, PathReport)> {
    let turn = Arc::clone(TURNS.lock().await.entry(path.clone()).or_default());
    let turn = turn.lock_owned().await;
    let looking = shoal_spawn::spawn_blocking(move || {
        let _turn = turn;
        if let Some(Err(err)) = maker.map(|engine| engine.make_bind_source(Path::new(&path))) {
            tracing::warn!(err = %chain(&err), "failed to create the source path of a bind mount");
        }
        let report = report(Path::new(&path)).ok()?;
        Some((path, report))
    });
    looking.await.ok()?
}

fn report(path: &Path) -> io::Result<PathReport> {
    let found = match path.metadata() {
        Err(err) if matches!(err.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(PathReport { kind: PathKind::Missing, content: None });
        }
        found => found?,
    };
    let is_empty = if found.is_dir() {
        // A directory that can't be read counts as not empty, because a file server may let the
        // task's user read it and refuse root.
        path.read_dir().is_ok_and(|mut entries| {
            entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
        })
    } else if found.is_file() {
        found.len() == 0
    } else {
        return Ok(PathReport { kind: PathKind::Special, content: None });
    };
    let changed_ns = found.ctime().wrapping_mul(1_000_000_000).wrapping_add(found.ctime_nsec());
    let content = (!is_empty).then(|| (found.ino(), changed_ns));
    Ok(PathReport { kind: PathKind::Files, content })
}
