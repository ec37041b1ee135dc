//! Determines which values of a project come from variables and from files that git does not track.
//!
//! A value is stored in readable form only if the stored file shows it anyway. So this module works
//! on that file's tree, from which overridden keys, other profiles and secrets have been removed.

use crate::error::Result;
use crate::filled::{Filled, OF_COMMAND, Origin, Variable};
use crate::load::Project;
use crate::node::{Body, Node};
use crate::stack::{Namespace, Secret, Stack};
use crate::supply::{USUAL_ENV_FILE, VariableSources};
use shoal_model::secret::SecretKind;
use shoal_model::stack::variables::fingerprint;
use shoal_wire::v1::variables::{Filling, TakenVariable, TakenVariables, TextPiece, VariableKey};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A temporary marker for a placeholder's `${`. It is needed because writing the template doubles
/// every `$`.
const PLACEHOLDER_START: &str = "\u{e000}{";
/// The variables that choose what the project consists of.
const SETTINGS: [&str; 2] = ["COMPOSE_FILE", "COMPOSE_PROFILES"];

/// The variables that a deployment has used, and where they came from.
#[derive(Debug, Clone, Default)]
pub struct Taken {
    /// The data that is sent to the cluster.
    pub request: TakenVariables,
    /// The names of the variables whose local values differ from the cluster's, grouped by local
    /// file.
    pub differences: BTreeMap<String, BTreeSet<String>>,
    /// The secrets whose data comes from files that git does not track.
    pub local_secrets: Vec<LocalSecret>,
    /// The names of the variables whose values only the cluster had.
    pub from_cluster: BTreeSet<String>,
    /// Whether this computer has a `.env`, or a file in its place.
    pub has_local_file: bool,
    /// The variable values that were used in secrets, by variable name. A task may print such a
    /// value.
    pub in_secrets: BTreeMap<String, String>,
    /// The variables that services previously got from `.env`, and that the target's file lacks.
    pub lost: BTreeSet<String>,
    /// Whether the stack's name comes only from an untracked file, so that a fresh clone would
    /// deploy a different stack.
    pub has_local_name: bool,
    pub blanks: Vec<Blank>,
}

/// A place in the files at which a variable is not set, and has no default.
#[derive(Debug, Clone)]
pub struct Blank {
    pub variable: String,
    pub place: BlankPlace,
}

/// The location of a [`Blank`].
#[derive(Debug, Clone)]
pub enum BlankPlace {
    /// At these keys below the service with this name.
    Service(String, Vec<String>),
    /// In the data of the secret with this name, which has this fingerprint.
    Secret { name: String, fingerprint: String },
}

/// A secret whose data is not in git, and so is missing from a fresh clone.
#[derive(Debug, Clone)]
pub struct LocalSecret {
    pub name: String,
    pub file: String,
    pub fingerprint: String,
}

/// How a variable is used. A later variant takes precedence over an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Tested,
    InSecret,
    Shown,
}

impl Project<'_> {
    /// Returns the variables that `stack`, the conversion of this project, has used.
    ///
    /// # Errors
    /// Fails if a variable no longer has a value, or if a variable that only secrets use is needed
    /// elsewhere.
    pub fn taken(&self, stack: &Stack) -> Result<Taken> {
        let mut scan = self.scan(&stack.name);
        for secret in stack.secrets.iter().filter(|secret| secret.kind == SecretKind::Secret) {
            let node = self.root.get("secrets").and_then(|all| all.get(&secret.key));
            node.into_iter().for_each(|node| scan.secret(secret, node));
        }
        let is_named = self.root.text_at("name").is_some_and(|name| name == stack.name);
        scan.taken.has_local_name = self.sources.has_local_name && !is_named;
        self.report.outcome(Ok(scan.finish()))
    }

    /// Returns the interpolated texts, even if the files have errors. The errors of [`Self::taken`]
    /// are added to those that the conversion reports.
    pub fn fillings(&self, stack: &str) -> Vec<Filling> {
        self.scan(stack).taken.request.fillings
    }

    fn scan<'s>(&'s self, stack: &'s str) -> Scan<'s> {
        let (taken, uses, used, shared, placeholders) = Default::default();
        let mut scan =
            Scan { sources: &self.sources, stack, taken, uses, used, shared, placeholders };
        let (mut tree, secrets) = self.resolved();
        scan.walk(&mut tree, &mut Vec::new());
        if !scan.taken.request.fillings.is_empty() {
            let template = self.written(&tree, &secrets);
            scan.taken.request.template = template.replace(PLACEHOLDER_START, "${");
        }
        for config in self.root.get("configs").map(Node::children).unwrap_or_default() {
            let name = config.text_at("environment");
            if let Some(filled) = name.and_then(|name| config.source.variables.get(name)) {
                scan.text(config, filled, &["configs".to_owned(), config.key.to_string()], 0);
            }
        }
        let settings = SETTINGS.iter().filter_map(|name| self.root.source.variables.get(*name));
        settings.for_each(|filled| scan.note(&filled.shown, Usage::Shown));
        scan.note(&self.sources.structural, Usage::Shown);
        scan
    }
}

struct Scan<'a> {
    sources: &'a VariableSources<'a>,
    stack: &'a str,
    taken: Taken,
    uses: BTreeMap<VariableKey, (Rc<Variable>, Usage)>,
    /// The values used from the cluster, including those that a local line of the same name refers
    /// to.
    used: BTreeMap<VariableKey, Option<String>>,
    /// The variables that the stored file would show if they had a value.
    shared: BTreeSet<VariableKey>,
    placeholders: BTreeMap<String, Rc<Variable>>,
}

impl Scan<'_> {
    /// Records the texts below `node`, and puts placeholders in place of their values.
    fn walk(&mut self, node: &mut Node, path: &mut Vec<String>) {
        match &mut node.body {
            Body::List(items) => items.iter_mut().for_each(|item| self.walk(item, path)),
            Body::Map(entries) => {
                for (key, value) in entries {
                    path.push(key.clone());
                    self.walk(value, path);
                    path.pop();
                }
            }
            Body::Null | Body::Plain(_) | Body::Text(_) | Body::Wrong => self.leaf(node, path),
        }
    }

    fn leaf(&mut self, node: &mut Node, path: &[String]) {
        let Some(filled) = node.filled.clone() else { return };
        // If the node was expanded from a short syntax, the original text can be reassembled only
        // for `NAME=VALUE`.
        let name = node.as_text().and_then(|text| filled.text.strip_suffix(text));
        let start = name.filter(|name| name.is_empty() || name.ends_with('=')).map(str::len);
        let start =
            start.filter(|start| filled.spans.first().is_some_and(|it| it.0.start >= *start));
        let pieces = self.text(node, &filled, path, start.unwrap_or(0));
        let is_path =
            path.last().is_some_and(|key| ["source", "context", "file"].contains(&&**key));
        if start.is_some() && !is_path {
            let marked = pieces.into_iter().map(|piece| match piece.variable {
                Some(_) => format!("{PLACEHOLDER_START}{}}}", piece.placeholder),
                None => piece.text,
            });
            node.body = Body::Text(marked.collect());
        }
    }

    /// Records the variables that one string of the Compose file uses. Returns the string from byte
    /// `start` on, split into literal text and the values of variables.
    fn text(
        &mut self,
        node: &Node,
        filled: &Filled,
        path: &[String],
        start: usize,
    ) -> Vec<TextPiece> {
        filled.shown.iter().for_each(|variable| self.check(node, variable));
        // An empty environment variable must not cause a default to replace a stored value.
        let defaulted: BTreeSet<_> = filled.defaults.iter().map(|(_, key)| key).collect();
        for variable in &filled.tested {
            if defaulted.contains(&variable.key) && self.sources.stored.contains_key(&variable.key)
            {
                self.check(node, variable);
            }
        }
        self.note(&filled.shown, Usage::Shown);
        self.note(&filled.tested, Usage::Tested);
        self.shared.extend(filled.defaults.iter().map(|(_, key)| key.clone()));
        let pieces = self.pieces(filled, start);
        let (service, path) = match path {
            [top, key, rest @ ..] if top == "services" => {
                (Namespace(self.stack).service(key), rest)
            }
            _ => (String::new(), path),
        };
        self.note_blanks(filled, BlankPlace::Service(service.clone(), path.to_vec()));
        if !filled.spans.is_empty() {
            let filling = Filling { service, path: path.to_vec(), pieces: pieces.clone() };
            self.taken.request.fillings.push(filling);
        }
        pieces
    }

    fn note_blanks(&mut self, filled: &Filled, place: BlankPlace) {
        let unset = filled.shown.iter().find(|variable| variable.origin == Origin::Unset);
        self.taken.blanks.extend(unset.map(|it| Blank { variable: it.key.name.clone(), place }));
    }

    fn check(&self, node: &Node, Variable { key, value, origin, .. }: &Variable) {
        let (name, stack) = (&key.name, self.stack);
        let had_value = || match self.sources.stored.get(key) {
            Some(stored) => *stored != Some(""),
            None => self
                .sources
                .deployed
                .values()
                .any(|it| it.placeholder == *name && !it.text.is_empty()),
        };
        match origin {
            Origin::Hidden => node.refuse(format!(
                "only secrets use the variable {name}, so the cluster does not interpolate it \
                 anywhere else: use the secret, for example with `x-secret-env`, or set the value \
                 in `.env`"
            )),
            Origin::Unset if had_value() => node.refuse(format!(
                "the variable {name} had a value and now has none: set it in the environment, or \
                 store a value (which may be empty) with `shoal env set -p {stack} {name}=VALUE`"
            )),
            Origin::Environment if value.is_empty() && had_value() => node.refuse(format!(
                "the variable {name} had a value and is now empty in the environment: unset it, \
                 or confirm the empty value with `shoal env set -p {stack} {name}=`"
            )),
            Origin::Local
                if value.is_empty() && self.sources.stored.contains_key(key) && had_value() =>
            {
                node.refuse(format!(
                    "the variable {name} had a value and is now empty in {}: use `--variables \
                     stored`, or confirm the empty value with `shoal env set -p {stack} {name}=`",
                    self.file_of(key)
                ));
            }
            _ => {}
        }
    }

    fn note(&mut self, variables: &[Rc<Variable>], usage: Usage) {
        for variable in variables {
            if variable.is_from_cluster() {
                let value = || (variable.origin == Origin::Cluster).then(|| variable.value.clone());
                self.used.entry(variable.key.clone()).or_insert_with(value);
            }
            let first = || (variable.clone(), usage);
            let known = self.uses.entry(variable.key.clone()).or_insert_with(first);
            // At equal usage the later definition wins, because a line of an env file may redefine
            // a variable in terms of its earlier value.
            if usage >= known.1 && variable.origin != Origin::Unset {
                *known = (variable.clone(), usage);
            }
        }
    }

    fn pieces(&mut self, filled: &Filled, mut start: usize) -> Vec<TextPiece> {
        let plain = |text: &str| TextPiece { text: text.to_owned(), ..TextPiece::default() };
        let mut pieces = Vec::new();
        for (range, variable) in &filled.spans {
            pieces.push(plain(&filled.text[start..range.start]));
            pieces.push(TextPiece {
                text: variable.value.clone(),
                variable: Some(variable.key.clone()),
                placeholder: self.placeholder(variable),
                stored: matches!(variable.origin, Origin::Local | Origin::Cluster),
            });
            start = range.end;
        }
        pieces.push(plain(&filled.text[start..]));
        pieces.retain(|piece| piece.variable.is_some() || !piece.text.is_empty());
        pieces
    }

    /// Returns the placeholder name for a variable: `NAME`, or `web_env_NAME` for a variable from
    /// `web.env`.
    fn placeholder(&mut self, variable: &Rc<Variable>) -> String {
        let VariableKey { file, name } = &variable.key;
        let whole = if file.is_empty() { name.clone() } else { format!("{file}_{name}") };
        let whole = whole.trim_start_matches(|it: char| !it.is_ascii_alphabetic() && it != '_');
        let mut name = whole.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        loop {
            let holder = self.placeholders.entry(name.clone()).or_insert_with(|| variable.clone());
            if holder.key == variable.key && holder.value == variable.value {
                return name;
            }
            name.push('_');
        }
    }

    fn secret(&mut self, secret: &Secret, node: &Node) {
        let Some(data) = secret.spec.as_ref().and_then(|spec| spec.data.as_ref()) else { return };
        let sources = self.sources;
        let path = node.get("file").and_then(|file| file.path().ok());
        let path = path.filter(|path| sources.origin_of(path) == Origin::Local);
        let mut file = path.map(|path| sources.name_of(&path, &path.to_string_lossy()));
        if let Some(filled) = node.secret_text() {
            self.note(&filled.shown, Usage::InSecret);
            let (name, fingerprint) = (secret.name.clone(), fingerprint(&data.0));
            self.note_blanks(filled, BlankPlace::Secret { name, fingerprint });
            let values = filled.spans.iter().map(|(_, it)| (it.key.name.clone(), it.value.clone()));
            self.taken.in_secrets.extend(values);
            self.note(&filled.tested, Usage::Tested);
            let local =
                filled.shown.iter().find(|it| it.origin == Origin::Local && !self.agrees(it));
            file = local.map(|variable| self.file_of(&variable.key));
            let mut pieces = filled.secret_pieces();
            for piece in &mut pieces {
                piece.shared = piece.variable.as_ref().is_some_and(|key| {
                    self.shared.contains(key)
                        || self.uses.get(key).is_some_and(|it| it.1 == Usage::Shown)
                });
            }
            // If the data is a single piece, a new value replaces all of it, so the cluster needs
            // no second copy.
            if let [whole] = pieces.as_mut_slice() {
                whole.text.clear();
            }
            if pieces.iter().any(|piece| piece.variable.is_some()) {
                self.taken.request.secrets.insert(secret.name.clone(), pieces);
            }
        }
        let (name, fingerprint) = (secret.name.clone(), fingerprint(&data.0));
        self.taken.local_secrets.extend(file.map(|file| LocalSecret { name, file, fingerprint }));
    }

    fn agrees(&self, variable: &Variable) -> bool {
        self.sources.stored.get(&variable.key) == Some(&Some(variable.value.as_str()))
    }

    fn file_of(&self, key: &VariableKey) -> String {
        if key.file.is_empty() {
            self.sources.variable_files.join(" or ")
        } else {
            key.file.clone()
        }
    }

    fn differs(&mut self, key: &VariableKey) {
        let file = self.file_of(key);
        self.taken.differences.entry(file).or_default().insert(key.name.clone());
    }

    fn finish(mut self) -> Taken {
        let sources = self.sources;
        for (key, (variable, usage)) in std::mem::take(&mut self.uses) {
            if !(key.file.is_empty() && OF_COMMAND.contains(&key.name.as_str())) {
                self.settle(&variable, usage);
            }
        }
        for key in &sources.lacking {
            self.differs(key);
            self.taken.request.removed.push(key.clone());
        }
        // Remove the variables that were stored from `.env`, because their values belong to another
        // target.
        let replaced = sources.stored.keys().filter(|key| key.file == USUAL_ENV_FILE);
        let replaced = replaced.filter(|_| sources.has_replaced_env).map(|key| (*key).clone());
        self.taken.request.removed.extend(replaced);
        self.taken.lost.clone_from(&sources.lost);
        let used = self.used.into_iter().map(|(key, value)| TakenVariable { key, value });
        self.taken.request.used = used.collect();
        self.taken.has_local_file = !sources.variable_files.is_empty();
        self.taken.request.files = sources.local_files.iter().cloned().collect();
        self.taken.request.revision = sources.supply.map_or(0, |supply| supply.stored.revision);
        self.taken
    }

    /// Decides what the cluster stores of one variable.
    fn settle(&mut self, variable: &Variable, usage: Usage) {
        let Variable { key, value, origin, inputs } = variable;
        let stored = self.sources.stored.get(key).copied();
        let deployed = self.sources.deployed.get(key);
        let differs = match (origin, stored) {
            (Origin::Local | Origin::Git, Some(Some(stored))) => stored != value.as_str(),
            // The cluster hides the value of a variable that only secrets use, so the data of those
            // secrets is compared instead. Here only an empty value counts as different.
            (Origin::Local, Some(None)) => value.is_empty(),
            (Origin::Git, Some(None)) => true,
            // A newly added line is not a difference, because it replaces no existing value.
            (Origin::Local, None) => deployed.is_some_and(|it| it.text != *value),
            _ => false,
        };
        if differs {
            self.differs(key);
        }
        if *origin == Origin::Cluster {
            self.taken.from_cluster.insert(key.name.clone());
        }
        let is_readable = match usage {
            Usage::Shown => true,
            Usage::InSecret => value.is_empty(),
            Usage::Tested => value.is_empty() || self.agrees(variable),
        };
        let request = &mut self.taken.request;
        let wanted = match origin {
            Origin::Local | Origin::Cluster => is_readable.then(|| value.clone()),
            // Store only the variable's name, so that a default does not later replace its value in
            // the secret.
            Origin::Environment if usage == Usage::InSecret && !is_readable => None,
            Origin::Git => return request.removed.extend(stored.map(|_| key.clone())),
            Origin::Unset => return request.blank.push(key.name.clone()),
            Origin::Environment | Origin::Hidden => return,
        };
        if stored != Some(wanted.as_deref()) {
            // A value that is derived from a deployer's value must not be stored as set by an
            // admin.
            if inputs.iter().any(|input| self.sources.by_deployers.contains(&input.key)) {
                self.used.entry(key.clone()).or_insert_with(|| wanted.clone());
            }
            request.values.push(TakenVariable { key: key.clone(), value: wanted });
        }
    }
}

#[cfg(test)]
mod tests;
