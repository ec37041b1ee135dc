//! Pins the image of a service to the one that the cluster or a registry has under the name now, so that all tasks run
//! the same image.

use crate::client::{AuthConfig, Client};
use crate::error::{CliError, Result};
use bollard_stubs::models::DistributionInspect;
use shoal_model::reference::Reference;
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::task_spec::Platform;

/// The image that a name stands for.
#[derive(Clone)]
pub(crate) struct Pin {
    pub(crate) image: String,
    pub(crate) platforms: Vec<Platform>,
}

impl Pin {
    /// Looks up `image`. If the registry can't resolve it, the name is left unchanged, with a warning. A name
    /// that nodes disagree on is an error.
    pub(crate) async fn ask(
        client: &Client,
        image: &str,
        auth: Option<AuthConfig>,
    ) -> Result<Option<Self>> {
        // Invalid and already pinned names are left to the daemon.
        let Some(reference) = Reference::parse(image).ok().filter(|it| it.digest().is_none())
        else {
            return Ok(None);
        };
        match Self::find(client, &reference, auth).await {
            Ok(pin) => Ok(Some(pin)),
            Err(err @ CliError::Daemon { status: 409, .. }) => Err(err),
            Err(err) => {
                eprintln!("{}", warning(&reference.familiar(), &err.to_string()));
                Ok(None)
            }
        }
    }

    /// Like [`Self::ask`], but any failure is an error.
    pub(crate) async fn find(
        client: &Client,
        reference: &Reference,
        auth: Option<AuthConfig>,
    ) -> Result<Self> {
        let name = reference.familiar();
        let call = client.get(&["distribution", &name, "json"]).registry_auth(auth);
        let found = call.json::<DistributionInspect>().await?;
        let image = match &found.descriptor.digest {
            Some(digest) => format!("{name}@{digest}"),
            None => name,
        };
        Ok(Self { image, platforms: platforms(&found) })
    }

    /// Makes the service run exactly that.
    pub(crate) fn apply(&self, spec: &mut ServiceSpec) {
        let task = &mut spec.task_template;
        task.container_spec.image = self.image.clone();
        task.placement.get_or_insert_default().platforms = self.platforms.clone();
    }
}

/// The machines that the image is for, so that no other gets a task.
fn platforms(found: &DistributionInspect) -> Vec<Platform> {
    let platforms = found.platforms.iter().map(|platform| Platform {
        architecture: platform.architecture.clone().unwrap_or_default(),
        os: platform.os.clone().unwrap_or_default(),
    });
    platforms.collect()
}

/// Docker's words, and why.
fn warning(image: &str, reason: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record its digest. Each node will access {image} \
         independently, possibly leading to different nodes running different versions of the image.\n({reason})"
    )
}
