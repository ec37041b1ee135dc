//! A stack from Compose files, with its specs as the JSON that is sent to Docker's API.

use crate::error::{CliError, Result};
use serde_json::{Value, json};
pub(crate) use shoal_compose::{
    Build, Condition, FILE_BYTES_MAX, Input, LABEL_STACK, PROJECT_NAME, Pull, load,
};
use shoal_compose::{Dependency, LABEL_IMAGE, Project};
use shoal_model::secret::SecretKind;
use shoal_wire::docker::labels::HasSettings;

/// See [`shoal_compose::Stack`].
pub(crate) struct Stack {
    pub(crate) name: String,
    pub(crate) networks: Vec<Network>,
    pub(crate) secrets: Vec<Secret>,
    pub(crate) services: Vec<Service>,
    pub(crate) disabled: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

pub(crate) struct Network {
    pub(crate) name: String,
    pub(crate) place: String,
    pub(crate) spec: Option<Value>,
}

pub(crate) struct Secret {
    pub(crate) kind: SecretKind,
    pub(crate) name: String,
    pub(crate) place: String,
    pub(crate) spec: Option<Value>,
}

pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) place: String,
    pub(crate) spec: Value,
    pub(crate) dependencies: Vec<Dependency>,
    pub(crate) build: Option<Build>,
    pub(crate) pull: Option<Pull>,
}

impl Service {
    /// The image as the file names it.
    pub(crate) fn image(&self) -> &str {
        crate::json::text(&self.spec["Labels"][LABEL_IMAGE])
    }
}

impl From<shoal_compose::Error> for CliError {
    fn from(err: shoal_compose::Error) -> Self {
        Self::Refused(err.to_string())
    }
}

/// See [`shoal_compose::convert`].
pub(crate) fn convert(project: &Project<'_>, name: &str, with_data: bool) -> Result<Stack> {
    let shoal_compose::Stack { name, networks, secrets, services, disabled, warnings } =
        shoal_compose::convert(project, name, with_data)?;
    let network = |shoal_compose::Network { name, place, spec }| Network {
        name,
        place,
        spec: spec.map(|it| json!(it)),
    };
    let secret = |shoal_compose::Secret { kind, name, place, spec }| Secret {
        kind,
        name,
        place,
        spec: spec.map(with_labels),
    };
    let service = |shoal_compose::Service { name, place, spec, dependencies, build, pull }| {
        Service { name, place, spec: with_labels(spec), dependencies, build, pull }
    };
    Ok(Stack {
        name,
        networks: networks.into_iter().map(network).collect(),
        secrets: secrets.into_iter().map(secret).collect(),
        services: services.into_iter().map(service).collect(),
        disabled,
        warnings,
    })
}

fn with_labels(mut spec: impl HasSettings + serde::Serialize) -> Value {
    spec.settings_to_labels();
    json!(spec)
}
