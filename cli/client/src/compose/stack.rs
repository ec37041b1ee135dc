//! The parts of a stack. Specs are in the form of Docker's API, and name other objects by name.

use serde_json::{Value, json};
use shoal_model::secret::SecretKind;

/// The label with the name of the stack, on each of its objects.
pub(crate) const LABEL_STACK: &str = shoal_model::netstate::STACK_LABEL;
/// The label of a service with its image as the file has it.
pub(crate) const LABEL_IMAGE: &str = "com.docker.stack.image";

#[derive(Debug, Default)]
pub(crate) struct Stack {
    pub(crate) name: String,
    /// Only the ones that a service is attached to.
    pub(crate) networks: Vec<Network>,
    pub(crate) secrets: Vec<Secret>,
    /// Each comes after those that it depends on.
    pub(crate) services: Vec<Service>,
    /// The names of the services that no chosen profile enables.
    pub(crate) disabled: Vec<String>,
    /// What the user was told about the files.
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) name: String,
    /// `FILE:LINE`
    pub(crate) place: String,
    /// None for an external one.
    pub(crate) spec: Option<Value>,
}

impl Network {
    /// Whether it is a macvlan or ipvlan network, which puts tasks on the real network of their node.
    pub(crate) fn is_on_lan(&self) -> bool {
        let driver = self.spec.as_ref().and_then(|spec| spec.get("Driver"));
        driver.is_some_and(|driver| driver != "overlay")
    }
}

/// A secret or a config.
#[derive(Debug)]
pub(crate) struct Secret {
    pub(crate) kind: SecretKind,
    pub(crate) name: String,
    /// `FILE:LINE`
    pub(crate) place: String,
    /// None for an external one.
    pub(crate) spec: Option<Value>,
}

#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// `FILE:LINE`
    pub(crate) place: String,
    pub(crate) spec: Value,
    pub(crate) dependencies: Vec<Dependency>,
    pub(crate) build: Option<Build>,
    pub(crate) pull: Option<Pull>,
}

impl Service {
    /// As the file has it.
    pub(crate) fn image(&self) -> &str {
        crate::json::text(&self.spec["Labels"][LABEL_IMAGE])
    }
}

#[derive(Debug)]
pub(crate) struct Dependency {
    pub(crate) service: String,
    pub(crate) condition: Condition,
    /// Its failure keeps the dependent service from being deployed.
    pub(crate) required: bool,
    /// New tasks of it give the dependent service new tasks too.
    pub(crate) restart: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Started,
    Healthy,
    Completed,
}

/// Where a service's image comes from, if the file says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pull {
    /// The name is resolved at each deployment.
    Always,
    /// The name is resolved when it has changed.
    Missing,
    Build,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Build {
    /// The arguments of `shoal build`.
    pub(crate) words: Vec<String>,
    pub(crate) dockerfile: Option<String>,
    /// By id.
    pub(crate) secrets: Vec<(String, Vec<u8>)>,
}

/// Names the objects of one stack.
#[derive(Clone, Copy)]
pub(super) struct Namespace<'a>(pub(super) &'a str);

impl Namespace<'_> {
    pub(super) fn scoped(self, key: &str) -> String {
        format!("{}_{key}", self.0)
    }

    /// The name of a service is one label of a DNS name, which the keys of Compose need not be.
    pub(super) fn service(self, key: &str) -> String {
        self.scoped(key.replace('.', "-").trim_end_matches(['-', '_']))
    }

    /// `labels`, which may be null, with that of the stack.
    pub(super) fn labelled(self, mut labels: Value) -> Value {
        labels[LABEL_STACK] = json!(self.0);
        labels
    }
}
