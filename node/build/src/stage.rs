//! The state of a stage between two instructions.

use serde_json::{Value, json};
use shoal_dockerfile::{Scope, Settings, Variables, json_bytes};
use shoal_image::{Digest, Image, machine_of};
use shoal_model::Timestamp;
use shoal_model::spec::Platform;
use shoal_tree::budget::Budget;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The field of an image's configuration that lists its steps, for `--cache-from`.
pub(crate) const STEPS_FIELD: &str = "shoal.steps";

#[derive(Clone)]
pub(crate) struct Stage {
    /// Its place among the stages.
    pub(crate) index: usize,
    /// The number of the current instruction, from one.
    pub(crate) step: usize,
    /// The image that the first stage of its line started from.
    pub(crate) base: Image,
    /// The platform of the result, if that is not the base's.
    pub(crate) platform: Option<Platform>,
    /// An image with the layers so far. Its settings mean nothing.
    pub(crate) files: Image,
    pub(crate) settings: Settings,
    /// The values of ARG that no later ENV has replaced. They hide variables of the settings, and stay out of the image.
    pub(crate) args: Variables,
    pub(crate) author: String,
    pub(crate) history: Vec<Value>,
    /// By cache key: the time of each step, and the place of its layer if it has one.
    pub(crate) steps: serde_json::Map<String, Value>,
}

impl Stage {
    pub(crate) fn on(base: Image) -> Self {
        let mut settings = Settings::new(&base.json["config"]);
        if !settings.environment().contains_key("PATH") {
            settings.set_variable("PATH", DEFAULT_PATH);
        }
        let (files, history) = (base.clone(), base.history());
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
            steps: serde_json::Map::new(),
        }
    }

    /// The start of a stage that is built on this one. There, the settings' variables win over inherited arguments.
    pub(crate) fn child(mut self) -> Self {
        let environment = self.settings.environment();
        self.args.retain(|name, _| !environment.contains_key(name));
        Self { settings: Settings::new(&self.settings.fields.into()), ..self }
    }

    /// Of an ARG and an ENV with the same name, the later one counts.
    pub(crate) fn scope(&self, escape: char, budget: &Budget) -> Scope {
        Scope {
            variables: self.settings.environment().into_iter().chain(self.args.clone()).collect(),
            escape,
            budget: budget.clone(),
        }
    }

    /// About the bytes that a copy takes.
    pub(crate) fn bytes(&self) -> usize {
        let args = self.args.iter().map(|(name, value)| name.len() + value.len());
        let lines = self.history.iter().chain(self.steps.values()).map(json_bytes);
        self.settings.bytes() + self.author.len() + args.chain(lines).sum::<usize>()
    }

    /// Names the content of all files.
    pub(crate) fn top(&self) -> Option<&Digest> {
        self.files.layers.last().map(|layer| &layer.chain_id)
    }

    /// Adds a step, and the image with its files if it has changed any.
    pub(crate) fn advance(
        &mut self,
        key: &Digest,
        text: &str,
        created: Timestamp,
        files: Option<Image>,
    ) {
        let mut line = json!({ "created": created.rfc3339(), "created_by": text });
        let place = files.is_some().then_some(self.files.layers.len());
        match files {
            Some(files) => self.files = files,
            None => line["empty_layer"] = true.into(),
        }
        self.steps.insert(key.hex().to_owned(), json!([line["created"], place]));
        self.history.push(line);
    }

    pub(crate) fn configuration(&self) -> Value {
        let mut config = self.platform.as_ref().map_or_else(|| self.base.machine(), machine_of);
        let times =
            self.steps.values().filter_map(|step| Timestamp::from_rfc3339(step[0].as_str()?));
        config["created"] = times.max().map(|time| time.rfc3339()).into();
        config["config"] = self.settings.fields.clone().into();
        config["history"] = self.history.clone().into();
        config[STEPS_FIELD] = self.steps.clone().into();
        if !self.author.is_empty() {
            config["author"] = self.author.as_str().into();
        }
        config
    }
}
