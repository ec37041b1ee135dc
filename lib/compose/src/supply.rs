//! Chooses between the variables of this computer's files and those that the cluster stores.

use crate::filled::{Filled, OF_COMMAND, Origin, Variable, Variables};
use crate::node::{Body, Node, PathStart};
use shoal_wire::v1::variables::{StackVariables, TextPiece, VariableKey};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The env file that Compose reads unless another is named.
pub(crate) const USUAL_ENV_FILE: &str = ".env";
/// The keys at which a Compose file names local files. `*` matches every item or value.
const LOCAL_PATHS: &str = "include services.*.env_file services.*.label_file services.*.extends \
    services.*.security_opt services.*.build secrets.*.file configs.*.file";
/// The keys at which a Compose file names a local environment variable.
const LOCAL_NAMES: &str = "secrets.*.environment configs.*.environment";
/// The keys that determine which files and services are loaded. They are absent from the merged
/// tree.
const STRUCTURE: &str =
    "include services.*.env_file services.*.label_file services.*.extends services.*.profiles";

/// The variables that the cluster stores for a stack, and how they are combined with local files.
#[derive(Clone, Copy)]
pub struct Supply<'a> {
    pub stored: &'a StackVariables,
    /// The stack's name, which the files get as `COMPOSE_PROJECT_NAME` unless the environment has
    /// that variable.
    pub stack: Option<&'a str>,
    /// Whether a stored value takes precedence over a local file that differs.
    pub prefers_stored: bool,
    /// Whether the `.env` of the working directory counts too, as it does if the user has named no
    /// Compose file.
    pub reads_working_env: bool,
    /// Returns whether the file is committed with its current content.
    pub is_in_git: &'a dyn Fn(&Path) -> bool,
    /// Called with the project's directory and a path. Returns whether the path contains only files
    /// that git tracks.
    pub is_public: &'a dyn Fn(&Path, &Path) -> bool,
}

impl<'a> Supply<'a> {
    /// Creates a supply for a project that is in no repository, and whose local files take
    /// precedence.
    pub fn of(stored: &'a StackVariables) -> Self {
        Self {
            stored,
            stack: None,
            prefers_stored: false,
            reads_working_env: false,
            is_in_git: &|_| false,
            is_public: &|_, _| true,
        }
    }
}

/// The values that one load of the files gets from a [`Supply`], and what must be reported to the
/// cluster afterwards.
#[derive(Default)]
pub(crate) struct VariableSources<'a> {
    pub(crate) supply: Option<Supply<'a>>,
    /// The variables that the cluster stores. The value is `None` for a variable that only secrets
    /// use.
    pub(crate) stored: BTreeMap<&'a VariableKey, Option<&'a str>>,
    /// The stored variables that no admin has set.
    pub(crate) by_deployers: BTreeSet<&'a VariableKey>,
    pub(crate) deployed: BTreeMap<&'a VariableKey, &'a TextPiece>,
    /// The directory of the first Compose file.
    pub(crate) dir: PathBuf,
    /// The files that supplied values for `${NAME}`, as messages show them.
    pub(crate) variable_files: Vec<String>,
    /// The services' env files that git does not track.
    pub(crate) local_files: BTreeSet<String>,
    /// The stored variables that are missing from the local copy of their env file.
    pub(crate) lacking: BTreeSet<VariableKey>,
    /// The variables that were used to select files or profiles.
    pub(crate) structural: Vec<Rc<Variable>>,
    /// Whether a target's env file has replaced `.env` in some service.
    pub(crate) has_replaced_env: bool,
    /// The variables that a service previously got from `.env`, and lacks because a target's file
    /// has replaced `.env`.
    pub(crate) lost: BTreeSet<String>,
    /// Whether the stack's name comes from a file that git does not track.
    pub(crate) has_local_name: bool,
}

impl<'a> VariableSources<'a> {
    pub(crate) fn new(supply: Supply<'a>) -> Self {
        let all = supply.stored.variables.iter();
        let by_deployers = all.clone().filter(|it| it.by_deployer).map(|it| &it.key).collect();
        let stored = all.map(|variable| (&variable.key, variable.value.as_deref())).collect();
        Self {
            supply: Some(supply),
            stored,
            by_deployers,
            deployed: supply.stored.deployed(),
            ..Self::default()
        }
    }

    pub(crate) fn prefers_stored(&self) -> bool {
        self.supply.is_some_and(|supply| supply.prefers_stored)
    }

    pub(crate) fn has_file(&self, name: &str) -> bool {
        self.supply.is_some_and(|supply| supply.stored.files.iter().any(|file| file == name))
    }

    /// Redirects the bind mounts, secrets and configs that refer to the project's `.env` to the
    /// target's `file`.
    pub(crate) fn redirect_env(&self, root: &mut Node, file: &Path) {
        let usual = self.dir.join(USUAL_ENV_FILE);
        visit(root, "secrets.*.file configs.*.file services.*.volumes.*.source", &mut |node| {
            let start = node.as_text().and_then(|text| text.strip_suffix(USUAL_ENV_FILE));
            let Some(start) = start.filter(|_| node.path().is_ok_and(|it| it == usual)) else {
                return;
            };
            match file.strip_prefix(&self.dir) {
                Ok(name) => node.body = Body::Text(format!("{start}{}", name.display())),
                Err(_) => node
                    .refuse("the target's env file replaces `.env`, so it must be in the project"),
            }
        });
    }

    /// Records that a service gets a target's file instead of `.env`. `has` returns whether the
    /// service gets a given variable.
    pub(crate) fn note_replaced_env(&mut self, has: impl Fn(&str) -> bool) {
        self.has_replaced_env = true;
        let earlier = self.deployed.keys().filter(|key| key.file == USUAL_ENV_FILE);
        self.lost.extend(earlier.filter(|key| !has(&key.name)).map(|key| key.name.clone()));
    }

    pub(crate) fn origin_of(&self, path: &Path) -> Origin {
        let is_in_git = self.supply.is_some_and(|supply| (supply.is_in_git)(path));
        if is_in_git { Origin::Git } else { Origin::Local }
    }

    /// Returns a file's portable name, which is the same in every checkout of the project.
    /// `written` is its path as the Compose file gives it.
    pub(crate) fn name_of(&self, path: &Path, written: &str) -> String {
        path.strip_prefix(&self.dir)
            .map_or_else(|_| written.to_owned(), |it| it.display().to_string())
    }

    pub(crate) fn stored_value(&self, key: &VariableKey) -> Option<Filled> {
        if key.file.is_empty() && OF_COMMAND.contains(&key.name.as_str()) {
            return None;
        }
        let value = *self.stored.get(key)?;
        let origin = if value.is_some() { Origin::Cluster } else { Origin::Hidden };
        Some(Filled::plain(value.unwrap_or_default()).into_variable(key.clone(), origin))
    }

    pub(crate) fn stored_values(&self, file: &str) -> Variables {
        let own = self.stored.keys().filter(|key| key.file == file);
        own.filter_map(|key| Some((key.name.clone(), self.stored_value(key)?))).collect()
    }

    /// Chooses between the value in an env file's `line`, which has this `origin`, and the
    /// cluster's value.
    pub(crate) fn choose(&self, key: VariableKey, line: Filled, origin: Origin) -> Filled {
        if line.has(Origin::Environment) || line.has(Origin::Hidden) {
            let origin = if origin == Origin::Git { origin } else { Origin::Environment };
            return line.into_variable(key, origin);
        }
        let deployed = || {
            let piece = self.deployed.get(&key).filter(|_| origin == Origin::Local)?;
            Some(Filled::plain(piece.text.as_str()).into_variable(key.clone(), Origin::Cluster))
        };
        let other = self.prefers_stored().then(|| self.stored_value(&key).or_else(deployed));
        let other = other.flatten().filter(|it| it.text != line.text || it.has(Origin::Hidden));
        other.unwrap_or_else(|| line.into_variable(key, origin))
    }

    /// The values for the placeholders in the template of the current version.
    pub(crate) fn placeholders(&self) -> Variables {
        let fillings = self.supply.iter().flat_map(|supply| supply.stored.current.iter().flatten());
        let values = fillings.flat_map(|filling| filling.variables()).filter_map(|(key, piece)| {
            let as_before = Filled::plain(piece.text.as_str());
            let as_before = as_before.into_variable(key.clone(), Origin::Environment);
            let value = if piece.stored { self.stored_value(key)? } else { as_before };
            Some((piece.placeholder.clone(), value))
        });
        values.collect()
    }

    /// Continues [`Self::review`] once the short forms are expanded. Paths inside the project need
    /// checking too, because its directory contains private files, such as those of another target,
    /// and may contain symlinks.
    pub(crate) fn review_paths(&self, document: &mut Node) {
        let Some(supply) = self.supply else { return };
        let check = |node: &mut Node| {
            let is_stored = node.filled.as_ref().is_some_and(|it| it.has(Origin::Cluster));
            if is_stored && node.path().is_ok_and(|path| !(supply.is_public)(&self.dir, &path)) {
                refuse_stored(node, |_, _| true);
            }
        };
        visit(document, LOCAL_PATHS, &mut |node| check(node));
        visit(document, "services.*.volumes.*.source", &mut |node| {
            if node.path_start != PathStart::Root {
                check(node);
            }
        });
    }

    /// Checks a document that was just interpolated. Any deployer of the stack can set a stored
    /// variable, so a stored value must not select the local files or variables of the next user
    /// who deploys.
    pub(crate) fn review(&mut self, document: &mut Node) {
        visit(document, STRUCTURE, &mut |node| {
            self.structural.extend(node.filled.iter().flat_map(|filled| filled.shown.clone()));
        });
        if document.is_standalone() {
            return;
        }
        visit(document, LOCAL_NAMES, &mut |node| refuse_stored(node, |_, _| true));
        visit(document, LOCAL_PATHS, &mut |node| {
            refuse_stored(node, |text, value| {
                let is_word =
                    value.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
                (value.is_empty() || !is_word) && may_leave_project(text)
            });
        });
    }
}

/// Whether a path, or a list or an option with paths, may name a file outside of the project.
fn may_leave_project(text: &str) -> bool {
    text.contains("..") || text.split(['=', ':', ',']).any(|path| path.starts_with(['/', '~']))
}

/// Reports an error if the node uses a stored variable for which `is_unsafe` returns true.
/// `is_unsafe` receives the node's text and the variable's value.
pub(crate) fn refuse_stored(node: &mut Node, is_unsafe: fn(&str, &str) -> bool) {
    let Some(filled) = node.filled.clone() else { return };
    let mut stored = filled.shown.iter().filter(|variable| variable.origin == Origin::Cluster);
    if let Some(variable) = stored.find(|variable| is_unsafe(&filled.text, &variable.value)) {
        node.change(|node| {
            Err(node.error(format!(
                "the stored variable {} must not determine what is read from this computer: set it \
                 in the environment or in `.env`",
                variable.key.name
            )))
        });
    }
}

/// Calls `work` for every node at or below `paths`, except the plain values of a build (`args`,
/// `labels` and `dockerfile_inline`).
fn visit(node: &mut Node, paths: &str, work: &mut dyn FnMut(&mut Node)) {
    for path in paths.split(' ') {
        let (key, rest) = path.split_once('.').unwrap_or((path, ""));
        let children = match key {
            "" if matches!(&*node.key, "args" | "labels" | "dockerfile_inline") => continue,
            "" => {
                work(node);
                node.children_mut()
            }
            "*" => node.children_mut(),
            key => Vec::from_iter(node.get_mut(key)),
        };
        for child in children {
            visit(child, rest, work);
        }
    }
}
