//! The requests of a migration from Docker. Each is idempotent.

use super::data::{DataPlan, DirectoryCopy};
use super::plan::{self, MovePlan};
use crate::client::Client;
use crate::commands::print;
use crate::commands::stack::images::exists;
use crate::commands::stack::objects::{Object, warn};
use crate::commands::volume::follow::{self, Step, new_id};
use crate::error::{CliError, Result};
use crate::wait::retry;
use futures_util::future;
use shoal_compose::{Secret, Stack};
use shoal_wire::docker::secret::SecretSpec;
use shoal_wire::docker::task_spec::Platform;
use shoal_wire::v1::from_docker::{
    DockerSurvey, MoveAction, MoveStep, READ_SECRET, SCAN, STEP, SurveyRequest, TAKE_IMAGE,
    TakenImage,
};
use shoal_wire::v1::placement::{ASSIGN_PATH, PathAssignment};
use shoal_wire::v1::volume::{ADOPT, Adoption, CANCEL, LIST, REMOVE, Volume};
use std::pin::pin;
use std::time::Duration;

/// After this long, the user is told why stopping is slow. Docker's own stop timeout is 10 s.
const SLOW_STOP: Duration = Duration::from_secs(12);

/// A client for migrating one project from the Docker daemons of all nodes.
pub(super) struct DockerNodes<'a> {
    pub(super) client: &'a Client,
    pub(super) project: &'a str,
}

impl DockerNodes<'_> {
    pub(super) async fn scan(&self) -> Result<Vec<DockerSurvey>> {
        self.examine(SurveyRequest::default()).await
    }

    pub(super) async fn examine(&self, request: SurveyRequest) -> Result<Vec<DockerSurvey>> {
        retry(self.client, || self.client.v1(&SCAN, &[self.project]).body(&request).send()).await
    }

    /// The external secrets and configs that the cluster lacks.
    pub(super) async fn missing_secrets(&self, stack: &Stack) -> Result<Vec<Secret>> {
        let mut missing = stack.secrets.clone();
        missing.retain(|secret| secret.spec.is_none());
        for noun in ["secret", "config"] {
            let present: Vec<Object> = self.client.get(&[&format!("{noun}s")]).json().await?;
            missing.retain(|it| {
                plan::noun(it) != noun || present.iter().all(|own| own.name() != it.name)
            });
        }
        Ok(missing)
    }

    pub(super) async fn take_secrets(&self, plan: &MovePlan) -> Result<()> {
        for (secret, place) in &plan.secrets {
            let (noun, name) = (plan::noun(secret), secret.name.clone());
            print(&format!("Taking {noun} {name}\n"))?;
            let content = self.client.v1(&READ_SECRET, &[self.project]).body(place).send().await?;
            let spec = SecretSpec { name, data: Some(content.data), ..SecretSpec::default() };
            self.client.post(&[&format!("{noun}s"), "create"]).body(&spec).send().await?;
        }
        Ok(())
    }

    /// Checks that the images which are neither copied from Docker nor built are available.
    pub(super) async fn check_other_images(&self, plan: &MovePlan, stack: &Stack) -> Result<()> {
        let mut names: Vec<_> = stack.services.iter().map(|service| service.image()).collect();
        names.retain(|name| {
            plan.images.iter().all(|image| image.name != *name)
                && stack.services.iter().all(|it| it.build.is_none() || it.image() != *name)
        });
        let found = future::join_all(names.iter().map(|name| exists(self.client, name))).await;
        let Some((name, _)) = names.iter().zip(found).find(|(_, is)| !is) else { return Ok(()) };
        Err(CliError::Refused(format!(
            "image `{name}` is not in the cluster or a registry, and Docker runs no image of that \
             name, or several: run `shoal login`, or `docker save {name} | shoal load`"
        )))
    }

    pub(super) async fn take_images(&self, plan: &MovePlan, stack: &mut Stack) -> Result<()> {
        for image in &plan.images {
            print(&format!("Taking image {}\n", image.name))?;
            let take = || self.client.v1(&TAKE_IMAGE, &[self.project]).body(image).send();
            let TakenImage { digest, os, architecture } = retry(self.client, take).await?;
            plan::pin(stack, &image.name, &digest, &[Platform { architecture, os }]);
        }
        Ok(())
    }

    /// Runs a migration step on each node that has a part of the project. A Swarm's managers go
    /// first, because the other nodes only wait for their tasks to stop.
    pub(super) async fn step(
        &self,
        scans: &[DockerSurvey],
        action: MoveAction,
        services: &[String],
    ) -> Result<()> {
        let involved =
            scans.iter().filter(|it| !it.containers.is_empty() || !it.services.is_empty());
        let (managers, others): (Vec<_>, Vec<_>) = involved.partition(|node| node.swarm_manager);
        for node in managers.into_iter().chain(others) {
            self.step_on(node, action, services).await?;
        }
        Ok(())
    }

    /// Stops the Docker containers of these services, and waits until they have exited.
    pub(super) async fn stop(
        &self,
        stack: &Stack,
        scans: &[DockerSurvey],
        services: &[String],
    ) -> Result<()> {
        let mut writers = plan::swarm_writers(stack, scans);
        writers.retain(|name| services.contains(name));
        let mut stopping = pin!(async {
            if !writers.is_empty() {
                self.step(scans, MoveAction::WindDown, &writers).await?;
            }
            self.step(scans, MoveAction::Stop, services).await
        });
        if let Ok(outcome) = tokio::time::timeout(SLOW_STOP, &mut stopping).await {
            return outcome;
        }
        eprintln!(
            "A container is still stopping, and may be writing its data, so the migration waits. \
             If it hangs, end it with `docker kill` on its machine, and the migration continues."
        );
        stopping.await
    }

    /// Tells the nodes that the stack was deployed. The stack runs even if this notification fails.
    pub(super) async fn finish(&self, scans: &[DockerSurvey]) {
        if let Err(error) = self.step(scans, MoveAction::Finish, &[]).await {
            warn(format!(
                "failed to record the end of the migration, so repeat the command: {error}"
            ));
        }
    }

    /// Restarts the containers that the migration stopped. A failure on one node does not affect
    /// the others.
    pub(super) async fn resume(&self, scans: &[DockerSurvey]) -> Result<()> {
        let mut errors = Vec::new();
        for node in scans.iter().filter(|node| node.saved_in.is_some()) {
            let outcome = self.step_on(node, MoveAction::Resume, &[]).await;
            errors.extend(outcome.err().and_then(|error| error.text()));
        }
        if errors.is_empty() { Ok(()) } else { Err(CliError::Several(errors.join("\n"))) }
    }

    async fn step_on(
        &self,
        node: &DockerSurvey,
        action: MoveAction,
        services: &[String],
    ) -> Result<()> {
        let step = MoveStep { node: node.node_id.clone(), action, services: services.to_vec() };
        retry(self.client, || self.client.v1(&STEP, &[self.project]).body(&step).send()).await
    }

    pub(super) async fn adopt(&self, data: &DataPlan) -> Result<()> {
        for used in &data.host_paths {
            let request = PathAssignment { path: used.path.clone(), from: None };
            retry(self.client, || {
                self.client.v1(&ASSIGN_PATH, &[&used.node_id]).body(&request).send()
            })
            .await?;
        }
        let volumes = retry(self.client, || self.client.v1(&LIST, &[]).send()).await?;
        let adoptions = data.copies.iter().map(|copy| self.adopt_one(copy, copy.present(&volumes)));
        future::try_join_all(adoptions).await.map(drop)
    }

    async fn adopt_one(&self, copy: &DirectoryCopy, present: Option<&Volume>) -> Result<()> {
        let id = new_id()?;
        let (volume, name) = match present {
            Some(volume) => (self.at_rest(volume).await?, volume.id.clone()),
            None => (
                Volume { id: id.clone(), ..Volume::default() },
                format!("{}@{}", copy.volume, copy.node_id),
            ),
        };
        let (node, from) = (Some(copy.node_id.clone()), Some(copy.path.clone()));
        // The copies of all volumes are consistent with each other, because nothing is writing to
        // them.
        let request = Adoption { id, node, from, node_is_off: false, force: true };
        retry(self.client, || self.client.v1(&ADOPT, &[&name]).body(&request).send()).await?;
        follow::operation(self.client, &volume, &request.id).await
    }

    /// Ends any volume operation that an earlier attempt has left running.
    async fn at_rest(&self, volume: &Volume) -> Result<Volume> {
        if volume.operation.is_some() {
            // The error is ignored, because the cancellation is refused if the operation is about
            // to finish anyway.
            drop(self.client.v1(&CANCEL, &[&volume.id]).send().await);
        }
        follow::watch(self.client, &volume.id, |now| {
            Ok(if now.operation.is_none() {
                Step::Done(now.clone())
            } else {
                Step::Pending(String::new())
            })
        })
        .await
    }

    /// Makes the cluster forget the volumes of a failed attempt, so that no later deployment
    /// mistakes them for the newest data.
    pub(super) async fn forget_copies(&self, before: &[Volume], data: &DataPlan) {
        let volumes = self.client.v1(&LIST, &[]).send().await.unwrap_or_default();
        let made = data.copies.iter().filter(|copy| copy.present(before).is_none());
        for volume in made.filter_map(|copy| copy.present(&volumes)) {
            let Volume { id, name, node, .. } = volume;
            let forgetting = async {
                self.at_rest(volume).await?;
                self.client.v1(&REMOVE, &[id]).send().await
            };
            match forgetting.await {
                Ok(()) if volume.awaits_data => {}
                Ok(()) => eprintln!(
                    "To free the disk space used by the copied data, run `shoal volume rm {name}` \
                     on {node}."
                ),
                Err(error) => warn(format!(
                    "volume `{name}` could not be removed, and its data is out of date: \
                         {error}"
                )),
            }
        }
    }
}
