//! Asks the daemon to pin a service's image to the digest that its name currently resolves to, in
//! the cluster or in a registry, so that all tasks run the same image.

use crate::client::{AuthConfig, Client};
use crate::error::{CliError, Result};
use shoal_model::image::reference::Reference;
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::task_spec::Platform;
use shoal_wire::v1::image::{ImageQuery, PIN, PinnedImage};

/// The image that a name resolves to.
#[derive(Clone)]
pub(crate) struct Pin {
    pub(crate) image: String,
    pub(crate) platforms: Vec<Platform>,
}

impl Pin {
    /// Looks up `image`, and prints the daemon's warning. `None`: the name stays as it is.
    pub(crate) async fn ask(
        client: &Client,
        image: &str,
        auth: Option<AuthConfig>,
    ) -> Result<Option<Self>> {
        let call = client.v1(&PIN, &[]).query(&ImageQuery { name: image.to_owned() });
        let answer = match call.with(|call| call.registry_auth(auth.clone())).send().await {
            Err(error) if error.is_not_found() => ask_old_daemon(client, image, auth).await?,
            answer => answer?,
        };
        let PinnedImage { image, platforms, warning } = answer;
        warning.iter().for_each(|warning| eprintln!("{warning}"));
        Ok(image.map(|image| Self { image, platforms }))
    }

    /// Pins the service's spec to exactly this image.
    pub(crate) fn apply(&self, spec: &mut ServiceSpec) {
        let task = &mut spec.task_template;
        task.container_spec.image = self.image.clone();
        task.placement.get_or_insert_default().platforms = self.platforms.clone();
    }
}

/// Resolves the image on a 0.1.0 daemon, which has only Docker's endpoint. That endpoint does not
/// report which failures are harmless, so every failure is an error.
async fn ask_old_daemon(
    client: &Client,
    image: &str,
    auth: Option<AuthConfig>,
) -> Result<PinnedImage> {
    let reference = Reference::parse(image).ok().filter(|reference| reference.digest().is_none());
    let Some(name) = reference.map(|reference| reference.familiar()) else {
        return Ok(PinnedImage::default());
    };
    let found = client.get(&["distribution", &name, "json"]).registry_auth(auth).json().await;
    found.map(|found| PinnedImage::new(&name, found)).map_err(|error| {
        CliError::Refused(format!(
            "failed to pin image `{name}`: {error}\n\
             To continue without a digest, add --no-resolve-image, or for a stack --resolve-image \
             never."
        ))
    })
}
