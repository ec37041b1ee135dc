//! The routers, services and middlewares that one service's labels or one file define, independent
//! of the rest of the cluster.

use crate::file::{self, FileError};
use crate::rule::{self, Term};
use crate::schema;
use crate::section::{Label, Section};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::route::traefik::{TraefikSettings, label_key};
use shoal_model::{Labels, ServiceId, ServiceSpec};
use std::collections::BTreeMap;

/// Maximum total size of a service's Traefik labels, and of a router's middlewares. Most of these
/// bytes may be repeated in every route.
pub(crate) const LABELS_BYTES_MAX: usize = 16 << 10;

/// The routers, services and middlewares of one service's labels, or of one file.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Definitions {
    /// The name of the service or of the config.
    pub(crate) name: String,
    /// The service's id, or `None` for a file.
    pub(crate) id: Option<ServiceId>,
    /// The name of the stack that the service or config belongs to. Empty if there is none.
    pub(crate) stack: String,
    /// The tasks use the `host` or `bridge` network, where no proxy can reach them.
    pub(crate) is_out_of_reach: bool,
    pub(crate) is_too_large: bool,
    labels: Labels,
    /// The value of `traefik.enable` is true.
    is_enabled: bool,
    /// The labels that Traefik would reject, or that could only have been used in its constraint
    /// expressions.
    unknown: Vec<Label>,
    pub(crate) routers: BTreeMap<String, Section>,
    /// The alternatives of each router's rule.
    pub(crate) terms: BTreeMap<String, Vec<Term>>,
    pub(crate) services: BTreeMap<String, Section>,
    pub(crate) middlewares: BTreeMap<String, Section>,
    pub(crate) tls_options: BTreeMap<String, Section>,
    /// The labels of TCP and UDP routers.
    pub(crate) stream_rules: Vec<Label>,
}

impl Definitions {
    /// Reads the labels of a service and of its containers. Service labels take precedence. Returns
    /// `None` if there are no Traefik labels, or if they disable Traefik for the service.
    pub fn of_service(id: ServiceId, spec: &ServiceSpec) -> Option<Self> {
        if !spec.has_traefik_labels() {
            return None;
        }
        let mut labels = spec.task.container.labels.clone();
        labels.extend(spec.labels.clone());
        let mut source = Self {
            name: spec.name.clone(),
            id: Some(id),
            stack: spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
            is_out_of_reach: spec.task.node_network.is_some(),
            ..Self::default()
        };
        let mut bytes = 0;
        let mut is_disabled = false;
        let mut spellings = BTreeMap::new();
        for (name, value) in &labels {
            let Some(written) = label_key(name) else { continue };
            let key = written.to_ascii_lowercase();
            let label = Label { name: name.clone(), value: value.clone() };
            bytes += name.len() + value.len();
            if key == "enable" {
                is_disabled |=
                    label.boolean() == Some(false) || value.trim().eq_ignore_ascii_case("false");
                source.is_enabled |= label.boolean() == Some(true);
            }
            let mut path = Vec::from_iter(written.splitn(4, '.'));
            // Within a service, Traefik treats names that differ only in case as the same, and
            // keeps the first spelling.
            if let [_, kind, object, _] = &mut path[..] {
                let place = (kind.to_ascii_lowercase(), object.to_ascii_lowercase());
                *object = *spellings.entry(place).or_insert(*object);
            }
            let is_repeated = !source.add(&path, &label);
            let is_disputed = key == "enable" && is_disabled && source.is_enabled;
            if is_repeated
                || is_disputed
                || !name.starts_with("traefik.")
                || !schema::is_known(&key, &label)
            {
                source.unknown.push(label);
            }
        }
        if is_disabled && !source.is_enabled {
            return None;
        }
        source.is_too_large = bytes > LABELS_BYTES_MAX;
        source.labels = labels;
        Some(source.with_terms())
    }

    /// Reads a file of Traefik's file provider, in YAML or TOML. `labels` are those of the config
    /// that holds it.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn of_file(name: &str, labels: &Labels, data: &[u8]) -> Result<Self, FileError> {
        let stack = labels.get(STACK_LABEL).cloned().unwrap_or_default();
        let mut source = Self { name: name.to_owned(), stack, ..Self::default() };
        for (names, value) in file::flatten(data)? {
            let Some(top) = names.first() else { continue };
            if !["http", "tcp", "udp", "tls"].contains(&top.to_ascii_lowercase().as_str()) {
                return Err(FileError::StaticConfiguration);
            }
            let label = Label { name: names.join("."), value };
            let rest = names.get(3..).unwrap_or_default().join(".");
            let mut path = Vec::from_iter(names.iter().take(3).map(String::as_str));
            path.push(&rest);
            // A list of mappings yields the same key more than once. None of the settings used here
            // is such a list.
            if !source.add(&path, &label) && names[1].eq_ignore_ascii_case("middlewares") {
                return Err(FileError::Repeated { key: label.name });
            }
        }
        Ok(source.with_terms())
    }

    /// Adds one setting. Returns false if the object already has it.
    fn add(&mut self, path: &[&str], label: &Label) -> bool {
        let [protocol, kind, name, rest] = path else { return true };
        let rest = rest.to_ascii_lowercase();
        let objects = match format!("{protocol}.{kind}").to_ascii_lowercase().as_str() {
            "http.routers" => &mut self.routers,
            "http.services" => &mut self.services,
            "http.middlewares" => &mut self.middlewares,
            "tls.options" if self.id.is_none() => &mut self.tls_options,
            "tcp.routers" | "udp.routers" if rest == "rule" || rest == "entrypoints" => {
                self.stream_rules.push(label.clone());
                return true;
            }
            _ => return true,
        };
        objects.entry((*name).to_owned()).or_default().insert(rest, label.clone()).is_none()
    }

    fn with_terms(mut self) -> Self {
        for (name, router) in &self.routers {
            let terms = router.get("rule").map(|rule| rule::terms(&rule.value));
            self.terms.insert(name.clone(), terms.unwrap_or_default());
        }
        self
    }

    /// If it is uncertain that Traefik exposed this service to the internet, returns the reason and
    /// a suggested fix.
    pub(crate) fn doubt(&self, settings: &TraefikSettings) -> Option<String> {
        self.id?;
        if !self.is_enabled && !settings.exposed_by_default {
            return Some(
                "the service lacks `traefik.enable=true`: add it, or use `--traefik-exposed-by-default`"
                    .to_owned(),
            );
        }
        let public = || settings.public_labels.iter().filter_map(|pair| pair.split_once('='));
        let is_public = |name: &str, value: &str| public().any(|pair| pair == (name, value));
        let has_public = self.labels.iter().any(|(name, value)| is_public(name, value));
        if !has_public && public().next().is_some() {
            return Some(
                "the service has none of the labels of `--traefik-public-label`".to_owned(),
            );
        }
        let is_explained = |label: &&Label| {
            is_public(&label.name, &label.value)
                || settings.harmless_labels.iter().any(|pattern| covers(pattern, label))
        };
        let label = self.unknown.iter().find(|label| !is_explained(label))?;
        Some(label.says(if is_of_http(label) {
            "Traefik drops a service with an unknown label or a wrong value: correct the label, \
             or list it in `--traefik-harmless-label`"
        } else {
            "this label may have kept the service off the internet: remove it, or list it in \
             `--traefik-public-label` or `--traefik-harmless-label`"
        }))
    }
}

fn is_of_http(label: &Label) -> bool {
    label.name.to_ascii_lowercase().starts_with("traefik.http.")
}

/// Whether `pattern` (`NAME`, `NAME=VALUE` or `PREFIX*`) matches the label. A prefix never matches
/// a label that could be a misspelt access control setting.
fn covers(pattern: &str, label: &Label) -> bool {
    match (pattern.split_once('='), pattern.strip_suffix('*')) {
        (Some((name, value)), _) => label.name == name && label.value == value,
        (None, Some(prefix)) => label.name.starts_with(prefix) && !is_of_http(label),
        (None, None) => label.name == pattern,
    }
}
