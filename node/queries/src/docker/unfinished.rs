//! Finds the moves that have begun to stop a project, and were neither finished nor undone.

use super::api::{Docker, Result};
use super::objects::Listed;
use super::project::{Project, directory, file_of};
use shoal_engine::EngineHandle;
use std::collections::BTreeSet;

/// The names of their projects. A move about which Docker gives no answer counts too.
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

/// Whether the noted move can still be continued. A user who has removed Compose's containers, or
/// has stopped Docker, has given it up.
async fn can_go_on(note: &Project) -> Result<bool> {
    let Some(docker) = Docker::find().await? else { return Ok(false) };
    let present: Vec<Listed> = docker.get("/containers/json?all=1").await?;
    let is_noted = |it: &Listed| note.containers.iter().any(|own| !own.task && own.id == it.id);
    Ok(!note.services.is_empty() || present.iter().any(is_noted))
}
