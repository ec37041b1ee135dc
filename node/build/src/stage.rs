//! The state of a stage between two instructions.

use crate::key::CacheKey;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_dockerfile::{Scope, Settings, Variables, json_bytes};
use shoal_image::{Digest, HistoryLine, Image, NewConfig, machine_of};
use shoal_model::Timestamp;
use shoal_model::spec::Platform;
use shoal_tree::budget::Budget;
use std::collections::BTreeMap;

/// The approximate size in bytes of one entry in [`Steps`].
const STEP_BYTES: usize = 128;
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The field of an image's configuration that lists its steps, for `--cache-from`.
pub(crate) const STEPS_FIELD: &str = "shoal.steps";

#[derive(Clone)]
pub(crate) struct Stage {
    /// The stage's position in the Dockerfile.
    pub(crate) index: usize,
    /// The 1-based number of the current instruction.
    pub(crate) step: usize,
    /// The image at the root of this stage's chain of FROM instructions.
    pub(crate) base: Image,
    /// The platform of the result, if it differs from the base image's platform.
    pub(crate) platform: Option<Platform>,
    /// An image with the stage's layers so far. Its configuration is not used.
    pub(crate) files: Image,
    pub(crate) settings: Settings,
    /// The ARG values that no later ENV has replaced. They take precedence over the environment
    /// variables in the settings, and are not stored in the image.
    pub(crate) args: Variables,
    pub(crate) author: String,
    pub(crate) history: Vec<Value>,
    pub(crate) steps: Steps,
}

/// Steps, keyed by their cache keys in hexadecimal.
pub(crate) type Steps = BTreeMap<String, ListedStep>;

/// The time of a step in RFC 3339 format, and the index of its layer if it has one.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListedStep(pub(crate) String, pub(crate) Option<usize>);

/// Returns the image configuration field that lists `steps`. `None` marks an image whose layers
/// don't correspond to its steps.
pub(crate) fn steps_field(steps: Option<&Steps>) -> serde_json::Map<String, Value> {
    [(STEPS_FIELD.to_owned(), serde_json::to_value(steps).unwrap_or_default())]
        .into_iter()
        .collect()
}

impl Stage {
    pub(crate) fn on(base: Image) -> Self {
        let mut settings = Settings::new(&base.json["config"]);
        if !settings.environment().contains_key("PATH") {
            settings.set_variable("PATH", DEFAULT_PATH);
        }
        let files = base.clone();
        let history = base.history();
        Self {
            index: 0,
            step: 0,
            base,
            platform: None,
            files,
            settings,
            args: Variables::new(),
            author: String::new(),
            history,
            steps: Steps::new(),
        }
    }

    /// Returns the initial state of a stage that is built on this one. In the new stage,
    /// environment variables from the settings take precedence over inherited arguments.
    pub(crate) fn child(mut self) -> Self {
        let environment = self.settings.environment();
        self.args.retain(|name, _| !environment.contains_key(name));
        Self { settings: Settings::new(&self.settings.fields.into()), ..self }
    }

    /// Returns the variables in scope. If an ARG and an ENV have the same name, the later one wins.
    pub(crate) fn scope(&self, escape: char, budget: &Budget) -> Scope {
        Scope {
            variables: self.settings.environment().into_iter().chain(self.args.clone()).collect(),
            escape,
            budget: budget.clone(),
        }
    }

    /// Returns the approximate memory size of a copy of this value, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let args = self.args.iter().map(|(name, value)| name.len() + value.len());
        let lines = self.history.iter().map(json_bytes);
        self.settings.bytes()
            + self.steps.len() * STEP_BYTES
            + self.author.len()
            + args.chain(lines).sum::<usize>()
    }

    /// The chain id of the top layer, which identifies the content of all files.
    pub(crate) fn top(&self) -> Option<&Digest> {
        self.files.layers.last().map(|layer| &layer.chain_id)
    }

    /// Appends a step to the stage. If the step has changed any files, also records the image that
    /// contains them.
    pub(crate) fn advance(
        &mut self,
        key: &CacheKey,
        text: &str,
        created: Timestamp,
        files: Option<Image>,
    ) {
        let place = files.is_some().then_some(self.files.layers.len());
        self.steps.insert(key.0.hex().to_owned(), ListedStep(created.rfc3339(), place));
        let created_by = Some(text.to_owned());
        let empty_layer = files.is_none();
        let line = HistoryLine {
            created: Some(created.rfc3339()),
            created_by,
            empty_layer,
            comment: None,
        };
        self.history.push(line.into());
        if let Some(files) = files {
            self.files = files;
        }
    }

    pub(crate) fn configuration(&self) -> NewConfig {
        let times =
            self.steps.values().filter_map(|ListedStep(time, _)| Timestamp::from_rfc3339(time));
        NewConfig {
            machine: self.platform.as_ref().map_or_else(|| self.base.machine(), machine_of),
            created: times.max().map(|time| time.rfc3339()),
            author: self.author.clone(),
            config: self.settings.fields.clone(),
            history: self.history.clone(),
            other: steps_field(Some(&self.steps)),
        }
    }
}
