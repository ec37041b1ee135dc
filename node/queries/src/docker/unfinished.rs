//! Finds the migrations that have started to stop a project, and were neither finished nor undone.

use super::api::{Docker, Result};
use super::objects::Listed;
use super::project::{Project, directory, file_of};
use shoal_engine::EngineHandle;
use std::collections::BTreeSet;

/// Returns the project names of the unfinished migrations. A migration also counts if Docker does
/// not respond to the query about it.
pub async fn unfinished_moves(engine: &EngineHandle) -> BTreeSet<String> {
    let files = directory(engine).read_dir().into_iter().flatten().flatten();
    let names: Vec<String> = files
        .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".json")?.to_owned()))
        .collect();
    let mut unfinished = BTreeSet::new();
    for name in names {
        if let Ok(Some(note)) = Project::saved(&file_of(engine, &name)).await
            && !note.is_finished
            && can_go_on(&note).await.unwrap_or(true)
        {
            unfinished.insert(name);
        }
    }
    unfinished
}

/// Whether the saved migration can still be continued. It counts as abandoned if the user has
/// removed the Compose containers or stopped Docker.
async fn can_go_on(note: &Project) -> Result<bool> {
    let Some(docker) = Docker::find().await? else { return Ok(false) };
    let present: Vec<Listed> = docker.get("/containers/json?all=1").await?;
    let is_noted = |it: &Listed| note.containers.iter().any(|own| !own.task && own.id == it.id);
    Ok(!note.services.is_empty() || present.iter().any(is_noted))
}
