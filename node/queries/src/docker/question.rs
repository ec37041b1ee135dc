//! The queries about a node's Docker daemon, which share one RPC method.

use crate::json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shoal_model::rpc::query::NodeQuery;
use shoal_model::rpc::{Method, RpcError};
use shoal_wire::v1::from_docker::{
    DockerImage, MoveStep, SecretPlace, SurveyRequest, WantedVolumes,
};
use std::marker::PhantomData;
use std::time::Duration;

/// The deadline for the inspection that an ordinary deployment waits for.
const LOOK_DEADLINE: Duration = Duration::from_secs(15);
/// The deadline for work that copies an image, visits every file, or waits for a database to end.
const WORK_DEADLINE: Duration = Duration::from_mins(60);

/// The body of one of the routes in [`shoal_wire::v1::from_docker`].
#[derive(Debug, Serialize, Deserialize)]
pub enum DockerRequest {
    ExistingData(WantedVolumes),
    #[serde(rename = "Survey")]
    Scan(SurveyRequest),
    TakeImage(DockerImage),
    ReadSecret(SecretPlace),
    Step(MoveStep),
}

/// Forwards a `DockerRequest` to a node. `A` is the type of that node's part of the route's
/// response.
#[derive(Debug)]
pub struct AskDocker<A> {
    project: String,
    request: DockerRequest,
    answer: PhantomData<fn() -> A>,
}

impl<A> AskDocker<A> {
    /// Creates a query about the Compose project or Swarm stack with this name.
    pub fn new(project: String, request: DockerRequest) -> Self {
        Self { project, request, answer: PhantomData }
    }
}

impl<A: DeserializeOwned + Send + 'static> NodeQuery for AskDocker<A> {
    const METHOD: Method = Method::Docker;
    const IS_REPEATABLE: bool = false;
    type Request = String;
    type Frame = String;
    type Answer = A;

    fn deadline(&self) -> Duration {
        let is_look = matches!(self.request, DockerRequest::ExistingData(_));
        if is_look { LOOK_DEADLINE } else { WORK_DEADLINE }
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        json::write(&(&self.project, &self.request))
    }

    /// The answer's texts are not escaped here, because paths must stay exact. The client escapes
    /// them where it shows them.
    fn check(&self, text: Self::Frame) -> Result<A, RpcError> {
        json::read_resources(&text)
    }
}
