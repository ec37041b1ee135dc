//! Finds the services that others wait for with `service_healthy`, but that have no way to report
//! readiness.

use super::images::Built;
use crate::client::Client;
use futures_util::future;
use shoal_compose::{Condition, Service};
use shoal_wire::docker::image::ImageInspect;

/// Returns a warning for each service that is waited for but can't report readiness. In a plan, a
/// service whose image is not built yet gets no warning.
pub(super) async fn warnings(client: &Client, services: &[Service], built: &Built) -> Vec<String> {
    let mut questions = Vec::new();
    for awaited in services.iter().filter(|service| !declares_readiness(service)) {
        let waiting = services.iter().find(|other| awaits_health(other, awaited));
        let is_unbuilt = built.is_planned && built.images.contains(awaited.image());
        if let Some(waiting) = waiting.filter(|_| !is_unbuilt) {
            questions.push(warning(client, awaited, waiting));
        }
    }
    future::join_all(questions).await.into_iter().flatten().collect()
}

async fn warning(client: &Client, awaited: &Service, waiting: &Service) -> Option<String> {
    let proviso = match image_has_check(client, awaited.image()).await {
        Some(true) => return None,
        Some(false) => "",
        None => "unless its image has one, ",
    };
    Some(format!(
        "{}: service `{}` has no health check, so {proviso}`{}` waits only until its container runs: give it a \
         `healthcheck`",
        awaited.place, awaited.name, waiting.name
    ))
}

fn awaits_health(waiting: &Service, awaited: &Service) -> bool {
    let mut dependencies = waiting.dependencies.iter();
    dependencies.any(|on| on.service == awaited.name && on.condition == Condition::Healthy)
}

/// Whether the service has a readiness signal. A job is ready when it completes, and a service with
/// a route when its port is open. A `healthcheck` without a test also counts, since it can only be
/// meant to configure the image's health check.
fn declares_readiness(service: &Service) -> bool {
    let spec = &service.spec;
    spec.task_template.container_spec.healthcheck.is_some()
        || spec.shoal.readiness.check.is_some()
        || !spec.shoal.routes.is_empty()
        || spec.mode.replicated_job.is_some()
        || spec.mode.global_job.is_some()
}

/// Whether the image defines a health check. Returns `None` if the daemon does not have the image.
async fn image_has_check(client: &Client, image: &str) -> Option<bool> {
    let found: ImageInspect = client.get(&["images", image, "json"]).json().await.ok()?;
    let kind = found.config.get("Healthcheck").and_then(|check| check["Test"][0].as_str());
    Some(kind.is_some_and(|kind| kind != "NONE"))
}
