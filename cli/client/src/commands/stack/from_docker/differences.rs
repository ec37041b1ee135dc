//! Compares the project on this computer with what Docker's containers run with. Pure.
//!
//! A container may have written to the server's files, and the server may have its own `.env`,
//! secrets or override file. A difference names a file or a variable, and never a value.

use super::data::containers_of;
use crate::commands::stack::project::SentPath;
use shoal_compose::{Service, Stack};
use shoal_model::secret::SecretKind;
use shoal_tree::fingerprint::of_bytes;
use shoal_wire::docker::mount::Mount;
use shoal_wire::v1::from_docker::{
    DockerContainer, DockerMount, DockerSurvey, Fingerprints, MountContent, WantedPrints,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Maximum number of names in one message.
const NAMES_MAX: usize = 20;

/// The names of the files and variables that differ, grouped by the part that was compared.
#[derive(Debug, Default)]
pub(super) struct Differences(BTreeMap<ComparedPart, BTreeSet<String>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ComparedPart {
    Files { node: String, path: String, local: String },
    Settings { service: String },
}

/// The project on this computer.
pub(super) struct LocalProject<'a> {
    pub(super) stack: &'a Stack,
    pub(super) sent: &'a BTreeMap<String, SentPath>,
}

impl Differences {
    /// Returns a message for each compared part that has a difference not among the `accepted`
    /// ones.
    pub(super) fn beyond(&self, accepted: &Self) -> Vec<String> {
        let sentences = self.0.iter().filter_map(|(place, names)| {
            let is_new =
                |name: &&String| accepted.0.get(place).is_none_or(|it| !it.contains(*name));
            let mut new = names.iter().filter(is_new).map(String::as_str);
            let mut listed: Vec<_> = new.by_ref().take(NAMES_MAX).collect();
            listed.extend(new.next().map(|_| "and more"));
            (!listed.is_empty()).then(|| place.sentence(&listed.join(", ")))
        });
        sentences.collect()
    }
}

impl ComparedPart {
    fn sentence(&self, names: &str) -> String {
        match self {
            Self::Files { node, path, local } => format!(
                "{path} on {node} differs from the local `{local}`, in {names}. Stop whatever \
                 writes to it in Docker, and copy it to this computer. For a directory, you can \
                 instead write `x-paths: {{{local}: data}}`, so that the migration copies the \
                 server's data"
            ),
            Self::Settings { service } => format!(
                "{service} differs in Docker, in {names}. Copy the server's `.env`, override file \
                 and secrets to this computer, or run the command in the project's directory on \
                 the server"
            ),
        }
    }
}

impl LocalProject<'_> {
    /// Returns the fingerprints to request from the nodes, keyed by container id.
    pub(super) fn questions(&self, scans: &[DockerSurvey]) -> BTreeMap<String, WantedPrints> {
        let mut all = BTreeMap::new();
        for service in &self.stack.services {
            for (node, container) in containers_of(scans, &service.name) {
                let replaced =
                    container.mounts.iter().filter(|it| self.sent_for(service, it).is_some());
                let trees =
                    replaced.map(|it| (it.source.clone(), self.skipped(node, container, it)));
                let secrets = self.secrets(service).into_keys().collect();
                all.insert(container.id.clone(), WantedPrints { trees: trees.collect(), secrets });
            }
        }
        all
    }

    /// Compares the local project with Docker's containers. `scans` contain the fingerprints that
    /// were requested with [questions](Self::questions).
    pub(super) fn compare(&self, scans: &[DockerSurvey]) -> Differences {
        let mut all = BTreeMap::<ComparedPart, BTreeSet<String>>::new();
        let unknown = Fingerprints::default();
        for service in &self.stack.services {
            for (node, container) in containers_of(scans, &service.name) {
                let prints = node.prints.get(&container.id).unwrap_or(&unknown);
                let names = all
                    .entry(ComparedPart::Settings { service: service.name.clone() })
                    .or_default();
                names.extend(of_process(service, prints));
                names.extend(self.of_secrets(service, container, prints));
                for mount in &container.mounts {
                    let Some(ours) = self.sent_for(service, mount) else { continue };
                    let skipped = self.skipped(node, container, mount);
                    let names = of_tree(ours, prints.trees.get(&mount.source), &skipped);
                    let (path, local) = (mount.source.clone(), ours.name.clone());
                    let place = ComparedPart::Files { node: node.node.clone(), path, local };
                    all.entry(place).or_default().extend(names);
                }
            }
        }
        Differences(all)
    }

    fn sent_for(&self, service: &Service, theirs: &DockerMount) -> Option<&SentPath> {
        self.sent.get(&successor(service, theirs)?.source)
    }

    /// Returns the paths below the mount `outer` that are not compared: those that another mount
    /// hides, and those that become a volume or stay a bind mount.
    fn skipped(
        &self,
        node: &DockerSurvey,
        container: &DockerContainer,
        outer: &DockerMount,
    ) -> Vec<String> {
        let below = |path: &str, top: &str| {
            let inner = Path::new(path).strip_prefix(top).ok()?.display().to_string();
            (!inner.is_empty()).then_some(inner)
        };
        let hidden = container.mounts.iter().filter_map(|it| below(&it.target, &outer.target));
        let mut all: Vec<_> = hidden.collect();
        for service in &self.stack.services {
            let own = node.containers.iter().filter(|it| it.service == service.name);
            let kept = own.flat_map(|it| &it.mounts).filter(|it| {
                successor(service, it).is_some_and(|ours| !self.sent.contains_key(&ours.source))
            });
            all.extend(kept.filter_map(|it| below(&it.source, &outer.source)));
        }
        all
    }

    /// The fingerprint of each secret and config, by its path. An external one and a template have
    /// none.
    fn secrets(&self, service: &Service) -> BTreeMap<String, Option<String>> {
        let spec = &service.spec.task_template.container_spec;
        let secrets = spec.secrets.iter().map(|it| (SecretKind::Secret, "/run/secrets", it));
        let configs = spec.configs.iter().map(|it| (SecretKind::Config, "/", it));
        let all = secrets.chain(configs).map(|(kind, directory, used)| {
            let found =
                self.stack.secrets.iter().find(|it| it.kind == kind && it.name == used.name);
            let plain = found.and_then(|it| it.spec.as_ref()).filter(|it| it.templating.is_none());
            let print = plain.and_then(|it| it.data.as_ref()).map(|data| of_bytes(&data.0));
            (Path::new(directory).join(&used.file.name).display().to_string(), print)
        });
        all.collect()
    }

    /// Finds the secrets and configs whose content differs, and those that only Docker's container
    /// can read.
    fn of_secrets(
        &self,
        service: &Service,
        container: &DockerContainer,
        prints: &Fingerprints,
    ) -> Vec<String> {
        let ours = self.secrets(service);
        let changed = prints.secrets.iter().filter(|(path, theirs)| {
            ours.get(*path).and_then(Option::as_ref).is_some_and(|print| print != *theirs)
        });
        let dropped = container.mounts.iter().filter(|it| {
            !it.writable
                && matches!(it.content, MountContent::File | MountContent::Directory)
                && successor(service, it).is_none()
                && !ours.contains_key(&it.target)
        });
        let paths = changed.map(|(path, _)| path).chain(dropped.map(|it| &it.target));
        paths.map(|path| format!("`{path}`")).collect()
    }
}

fn successor<'a>(service: &'a Service, theirs: &DockerMount) -> Option<&'a Mount> {
    let mut mounts = service.spec.task_template.container_spec.mounts.iter();
    mounts.find(|ours| Path::new(&ours.target) == Path::new(&theirs.target))
}

fn of_tree(
    ours: &SentPath,
    theirs: Option<&BTreeMap<String, String>>,
    skipped: &[String],
) -> Vec<String> {
    let Some(theirs) = theirs else {
        return vec!["files that are too many, too large or unreadable".to_owned()];
    };
    let mut names = unequal(&ours.prints, theirs);
    names.retain(|name| !skipped.iter().any(|it| Path::new(name).starts_with(it)));
    let shown =
        |name: &str| if name.is_empty() { "its content".to_owned() } else { format!("`{name}`") };
    names.into_iter().map(shown).collect()
}

fn of_process(service: &Service, prints: &Fingerprints) -> Vec<String> {
    let Fingerprints { process: Some(theirs), image, .. } = prints else { return Vec::new() };
    let spec = &service.spec.task_template.container_spec;
    let mut ours = image.variables.clone();
    for line in &spec.env {
        let Some((name, value)) = line.split_once('=') else {
            ours.remove(line);
            continue;
        };
        // For a templated value, use the fingerprint from Docker's container, because a template
        // expands differently in each task.
        let filled = theirs.variables.get(name).filter(|_| value.contains("{{"));
        ours.insert(name.to_owned(), filled.cloned().unwrap_or_else(|| of_bytes(value)));
    }
    let variables = unequal(&ours, &theirs.variables).into_iter();
    let mut names: Vec<_> = variables.map(|name| format!("variable `{name}`")).collect();
    for (name, ours, theirs, usual) in [
        ("its entrypoint", &spec.command, &theirs.entrypoint, &image.entrypoint),
        ("its command", &spec.args, &theirs.command, &image.command),
    ] {
        let is_unset = ours.iter().all(String::is_empty) && (theirs.is_empty() || theirs == usual);
        if !is_unset && Vec::from_iter(ours.iter().map(of_bytes)) != *theirs {
            names.push(name.to_owned());
        }
    }
    names
}

fn unequal<'a>(
    one: &'a BTreeMap<String, String>,
    other: &'a BTreeMap<String, String>,
) -> BTreeSet<&'a str> {
    let names = one.keys().chain(other.keys()).map(String::as_str);
    names.filter(|name| one.get(*name) != other.get(*name)).collect()
}
