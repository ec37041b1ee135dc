//! The container metadata in log messages: its tag, and chosen labels and variables.

use super::options::{Options, invalid};
use super::tag::Tag;
use crate::config::ContainerConfig;
use crate::error::Result;
use gotmpl::Value;
use regex::Regex;
use serde::{Deserialize, Serialize};
use shoal_model::Labels;

/// The maximum length of a regular expression. Compiling one takes thousands of times its length in
/// memory.
const PATTERN_BYTES_MAX: usize = 4 << 10;

/// The metadata of the container that a log belongs to, as of its last start.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Subject {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) image_id: String,
    pub(crate) image: String,
    pub(crate) command: String,
    pub(crate) created: String,
    /// The machine's name.
    pub(crate) host: String,
    pub(crate) tag: String,
    pub(crate) attributes: Labels,
}

pub(super) fn short(id: &str) -> &str {
    id.trim_start_matches("sha256:").get(..12).unwrap_or(id)
}

/// The options `tag`, `labels`, `labels-regex`, `env` and `env-regex`.
pub(crate) struct Selection {
    pub(crate) tag: Option<String>,
    labels: Names,
    env: Names,
}

struct Names(Option<String>, Option<Regex>);

impl Names {
    fn parse(options: &mut Options, key: &str) -> Result<Self> {
        let pattern = options.read(
            &format!("{key}-regex"),
            "a regular expression of at most 4 KiB",
            &|text| {
                Some(text)
                    .filter(|it| it.len() <= PATTERN_BYTES_MAX)
                    .and_then(|it| Regex::new(it).ok())
            },
        );
        Ok(Self(options.text(key), pattern?))
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().flat_map(|list| list.split(',')).any(|listed| listed == name)
            || self.1.as_ref().is_some_and(|pattern| pattern.is_match(name))
    }
}

impl Selection {
    pub(super) fn parse(options: &mut Options) -> Result<Self> {
        let tag = options.text("tag");
        tag.as_deref().map(Tag::parse).transpose()?;
        Ok(Self {
            tag,
            labels: Names::parse(options, "labels")?,
            env: Names::parse(options, "env")?,
        })
    }

    /// Fills in the tag and the attributes. A variable wins over a label of the same name.
    pub(crate) fn describe(
        &self,
        mut subject: Subject,
        config: &ContainerConfig,
    ) -> Result<Subject> {
        let labels = config.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let env = config.env.iter().filter_map(|pair| pair.split_once('='));
        let chosen = (labels.filter(|(name, _)| self.labels.has(name)))
            .chain(env.filter(|(name, _)| self.env.has(name)));
        subject.attributes = chosen.map(|(name, value)| (name.into(), value.into())).collect();
        subject.tag = match &self.tag {
            Some(text) => Tag::parse(text)?.fill(&fields(&subject, config))?,
            None => short(&subject.id).to_owned(),
        };
        if subject.tag.contains("<no value>") {
            return Err(invalid("tag", &format!("a field does not exist: `{}`", subject.tag)));
        }
        Ok(subject)
    }
}

fn fields(subject: &Subject, config: &ContainerConfig) -> Value {
    let object = |fields: Vec<(&str, Value)>| {
        Value::Map(std::sync::Arc::new(fields.into_iter().map(|(k, v)| (k.into(), v)).collect()))
    };
    let labels =
        |all: &Labels| object(all.iter().map(|(k, v)| (k.as_str(), v.as_str().into())).collect());
    let slashed = format!("/{}", subject.name);
    let texts = [
        ("ID", short(&subject.id)),
        ("FullID", &subject.id),
        ("ContainerID", &subject.id),
        ("Name", &subject.name),
        ("ContainerName", &slashed),
        ("ImageID", short(&subject.image_id)),
        ("ImageFullID", &subject.image_id),
        ("ContainerImageID", &subject.image_id),
        ("ImageName", &subject.image),
        ("ContainerImageName", &subject.image),
        ("Command", &subject.command),
        ("Hostname", &subject.host),
        // Collectors route messages by the name `docker`, so it is kept.
        ("DaemonName", "docker"),
    ];
    let mut all = Vec::from(texts.map(|(name, text)| (name, Value::from(text))));
    all.push(("ContainerLabels", labels(&config.labels)));
    all.push(("ExtraAttributes", labels(&subject.attributes)));
    object(all)
}
