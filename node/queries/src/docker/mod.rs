//! Inspects a project in the Docker daemon on this machine, and runs the steps that migrate the
//! project to Shoal. See docs/guides/from-docker.md.
//!
//! Nothing here removes a user's volume, image or Compose container, or starts a stopped Docker
//! daemon. A step that has started runs to completion, even if its caller cancels.

mod api;
mod content;
mod existing;
mod hold;
mod objects;
mod prints;
mod project;
mod question;
mod requests;
mod secrets;
mod steps;
mod stop_signal;
mod swarm_port;
#[cfg(test)]
mod tests;
mod unfinished;

pub use question::{AskDocker, DockerRequest};
pub use swarm_port::{is_in_swarm, is_in_swarm_blocking};
pub use unfinished::unfinished_moves;

use crate::json;
use api::{Docker, DockerError};
use shoal_engine::EngineHandle;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use tokio::sync::Mutex;

/// Held during a step, so that a rerun of a killed command waits for the step that the killed
/// command started.
static STEPPING: Mutex<()> = Mutex::const_new(());

pub(crate) async fn serve(engine: EngineHandle, request: String) -> Result<String, RpcError> {
    let (project, request): (String, DockerRequest) = json::read(&request)?;
    let answer = answer(&engine, &project, request).await;
    answer.map_err(|err| RpcError::new(ErrorCode::FailedPrecondition, chain(&err)))
}

async fn answer(
    engine: &EngineHandle,
    project: &str,
    request: DockerRequest,
) -> Result<String, DockerError> {
    api::segment(project)?;
    Ok(match (request, Docker::find().await?) {
        (DockerRequest::ExistingData(wanted), docker) => {
            json::write(&existing::find(engine, docker.as_ref(), project, &wanted.mounts).await?)
        }
        (DockerRequest::Scan(request), docker) => {
            let turn = STEPPING.lock().await;
            let saved = project::Project::saved(&project::file_of(engine, project)).await?;
            drop(turn);
            json::write(&project::scan(engine, docker.as_ref(), project, saved, request).await?)
        }
        (_, None) => return Err(DockerError::Absent),
        (DockerRequest::TakeImage(image), Some(docker)) => {
            json::write(&steps::take_image(engine, &docker, &image).await?)
        }
        (DockerRequest::ReadSecret(place), Some(docker)) => {
            json::write(&secrets::read(&docker, project, place).await?)
        }
        (DockerRequest::Step(step), Some(docker)) => {
            let _turn = STEPPING.lock().await;
            steps::take(engine, &docker, project, &step).await?;
            json::write(&())
        }
    })
}
