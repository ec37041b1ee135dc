//! Merges many files into one tree. Handles variables, `extends`, merging, `include`, profiles and
//! env files.

use crate::error::{Error, Result};
use crate::fields::{Fields, each};
use crate::filled::{Filled, Origin, Variables};
use crate::keys::TARGETS;
use crate::node::{Body, Entries, Files, Node, SourceFile, joined, unreadable};
use crate::path_names::PathSource;
use crate::report::{Report, suggestion};
use crate::supply::{Supply, USUAL_ENV_FILE, VariableSources, refuse_stored};
use crate::targets::{self, Target};
use crate::variables::{EnvFile, Interpolation};
use crate::{merge, read, short, yaml};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Longest chain of `extends`, or of `include`.
const CHAIN_MAX: usize = 32;
/// The name of standard input among files.
const STDIN: &str = "-";
/// The variable with the name of the stack.
pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
const SECTIONS: [&str; 5] = ["services", "networks", "volumes", "secrets", "configs"];

/// All the inputs for loading a project.
pub struct Input<'a> {
    /// The working directory.
    pub dir: PathBuf,
    /// The Compose files. Later ones override earlier ones.
    pub files: &'a [PathBuf],
    /// The files to read variables from instead of `.env`.
    pub env_files: &'a [PathBuf],
    /// The target's env files, which a service reads instead if its `env_file` is the project's
    /// `.env`. If there are none, the service reads `.env`.
    pub target_env_files: &'a [PathBuf],
    pub profiles: &'a [String],
    pub variables: BTreeMap<String, String>,
    pub interpolate: bool,
    /// Reads a file by its absolute path, or standard input for `-`.
    pub read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
    /// Called with a directory and the `.env` in it, which is read implicitly. It must fail if that
    /// file is a symlink that points outside the directory.
    pub check_link: &'a dyn Fn(&Path, &Path) -> io::Result<()>,
}

/// The merged files.
pub struct Project<'a> {
    pub(crate) root: Node,
    /// The services that no chosen profile enables.
    pub(crate) disabled: Entries,
    pub(crate) files: Files<'a>,
    pub(crate) report: Rc<Report>,
    /// The path of the first Compose file.
    pub(crate) first_file: PathBuf,
    /// How each relative bind mount path was resolved, keyed by the path's name.
    pub(crate) settled: BTreeMap<String, PathSource>,
    pub(crate) sources: VariableSources<'a>,
    lacks_values: bool,
    env_paths: BTreeSet<PathBuf>,
}

impl Project<'_> {
    /// Returns the secret files and env files, which must not be copied into any image. Some of
    /// them may not exist.
    pub fn private_files(&self) -> BTreeSet<PathBuf> {
        let secrets = self.root.get("secrets").and_then(|section| section.entries().ok());
        let secrets = secrets.unwrap_or_default().into_iter();
        let paths = secrets.filter_map(|(_, secret)| secret.get("file")?.path().ok());
        let targets = self.root.get(TARGETS).map(Node::children).unwrap_or_default();
        let of_targets = targets.into_iter().filter_map(|it| it.get("env_file")?.path().ok());
        // `.env` is private even if another env file is read instead, because it then contains the
        // values of another stack.
        let usual = self.root.source.dir.join(".env");
        paths.chain(of_targets).chain([usual]).chain(self.env_paths.iter().cloned()).collect()
    }

    /// Whether a variable or an env file was missing locally. The cluster may have it stored.
    pub fn lacks_local_values(&self) -> bool {
        self.lacks_values
    }

    /// The warnings so far, each beginning with `FILE:LINE`. The conversion adds its own.
    pub fn warnings(&self) -> Vec<String> {
        self.report.warnings()
    }

    /// The name that Compose gives the project: [`PROJECT_NAME`], or else the `name` of the files,
    /// or else the name of their directory. The last two are converted to lower case, and invalid
    /// characters are removed. It may be empty.
    pub fn name(&self) -> String {
        name_of(&self.root)
    }

    /// The absolute path of the first Compose file, or `-`.
    pub fn first_file(&self) -> &Path {
        &self.first_file
    }
}

/// The project-wide settings in the Compose files: the name and the targets.
#[derive(Debug, Clone, Default)]
pub struct Heading {
    /// See [`Project::name`].
    pub name: String,
    pub targets: Vec<Target>,
}

/// Reads only the keys `name` and `x-targets`. So it works without the other variables, and without
/// the env files and secrets that a fresh clone lacks.
///
/// # Errors
/// Fails if a file is not valid YAML, or if one of these keys is invalid.
pub fn heading(input: &Input<'_>) -> Result<Heading> {
    let report = Rc::new(Report::default());
    let root = Loader::new(input, report.clone()).heading();
    let read = |root: Node| Heading {
        name: name_of(&root),
        targets: targets::read(root.get(TARGETS), &name_of(&root)),
    };
    report.outcome(root.map(read))
}

fn name_of(root: &Node) -> String {
    let source = &root.source;
    if let Some(name) =
        source.variables.get(PROJECT_NAME).map(|it| &it.text).filter(|name| !name.is_empty())
    {
        return name.clone();
    }
    let written = root.text_at("name").filter(|name| !name.is_empty());
    let directory = source.dir.file_name().unwrap_or_default().to_string_lossy();
    let mut name = written.unwrap_or(&directory).to_lowercase();
    name.retain(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_'));
    name.trim_start_matches(['-', '_']).to_owned()
}

/// Loads the project. Fails only if no tree could be built. Other errors are kept in the project,
/// and reported together with those of the conversion.
pub fn load<'a>(input: &Input<'a>) -> Result<Project<'a>> {
    let report = Rc::new(Report::default());
    merged(input, VariableSources::default(), report.clone())
        .or_else(|error| report.outcome(Err(error)))
}

/// As [`load`], with the variables that the cluster stores.
pub fn load_with<'a>(input: &Input<'a>, supply: Supply<'a>) -> Result<Project<'a>> {
    let report = Rc::new(Report::default());
    merged(input, VariableSources::new(supply), report.clone())
        .or_else(|error| report.outcome(Err(error)))
}

/// The variables of `input`, with the defaults from its env files or from the `.env` in its working
/// directory.
///
/// # Errors
/// One of those files can't be read.
pub fn variables(input: &Input<'_>) -> Result<BTreeMap<String, String>> {
    let named = |path: &PathBuf| Named { path: joined(&input.dir, path), by: None };
    let env_files: Vec<_> = input.env_files.iter().map(named).collect();
    let mut loader = Loader::new(input, Rc::default());
    let all = loader.variables(&input.dir, &env_files, &environment(input))?;
    Ok(all.into_iter().map(|(name, value)| (name, value.text)).collect())
}

fn environment(input: &Input<'_>) -> Variables {
    let all = input.variables.iter();
    all.map(|(name, it)| (name.clone(), Filled::named(name, it, Origin::Environment))).collect()
}

fn merged<'a>(
    input: &Input<'a>,
    sources: VariableSources<'a>,
    report: Rc<Report>,
) -> Result<Project<'a>> {
    let named = |path: &PathBuf| Named::by_user(&input.dir, path);
    let files: Vec<_> = input.files.iter().map(named).collect();
    let env_files: Vec<_> = input.env_files.iter().map(named).collect();
    let mut outer = environment(input);
    if input.dir.as_os_str().is_empty() {
        outer.extend(sources.placeholders());
    }
    let mut loader = Loader { sources, ..Loader::new(input, report.clone()) };
    let mut root = loader.project(&files, None, &env_files, &outer)?;
    if let Some(file) = input.target_env_files.last() {
        loader.sources.redirect_env(&mut root, &joined(&input.dir, file));
    }
    let from_variable = root.source.variables.get("COMPOSE_PROFILES").cloned().unwrap_or_default();
    let profiles: Vec<&str> = match input.profiles {
        [] => from_variable.text.split(',').map(str::trim).collect(),
        given => given.iter().map(String::as_str).collect(),
    };
    let services = root.section("services")?;
    imply_jobs(services);
    let disabled = take_disabled(services, &profiles);
    if input.interpolate {
        services.values_mut().try_for_each(|service| loader.environment(service))?;
    }
    let first_file = files.first().map(|first| first.path.clone()).unwrap_or_default();
    let Loader { fill, env_paths, sources, .. } = loader;
    Ok(Project {
        root,
        disabled,
        lacks_values: fill.lacks_values,
        files: fill.files,
        report,
        first_file,
        settled: BTreeMap::new(),
        sources,
        env_paths,
    })
}

/// A file, and the node that refers to it. There is no node if the file was named on the command
/// line.
struct Named<'a> {
    path: PathBuf,
    by: Option<&'a Node>,
}

impl<'a> Named<'a> {
    fn by_user(dir: &Path, path: &Path) -> Self {
        let path = if path == Path::new(STDIN) { path.to_owned() } else { joined(dir, path) };
        Self { path, by: None }
    }

    fn by(node: &'a Node) -> Result<Self> {
        if node.text()?.contains("://") || node.text()?.starts_with("git@") {
            return Err(node.error("remote files are not supported: download the file first"));
        }
        Ok(Self { path: node.path()?, by: Some(node) })
    }
}

struct Loader<'a, 'b> {
    input: &'b Input<'a>,
    fill: Interpolation<'a>,
    sources: VariableSources<'a>,
    /// The stack of files whose `include` is currently being processed.
    including: Vec<PathBuf>,
    /// The files that `extends` has read for the present project.
    bases: BTreeMap<PathBuf, Rc<Node>>,
    /// The env files that were looked for.
    env_paths: BTreeSet<PathBuf>,
}

impl<'a, 'b> Loader<'a, 'b> {
    fn new(input: &'b Input<'a>, report: Rc<Report>) -> Self {
        Self {
            input,
            fill: Interpolation::new(Files::new(input.read), report),
            sources: VariableSources::default(),
            including: Vec::new(),
            bases: BTreeMap::new(),
            env_paths: BTreeSet::new(),
        }
    }

    /// Merges the files, each with its includes. Relative paths in all of them are resolved from
    /// `dir`, or else from the first file's directory.
    fn project(
        &mut self,
        files: &[Named<'_>],
        dir: Option<PathBuf>,
        env_files: &[Named<'_>],
        outer: &Variables,
    ) -> Result<Node> {
        let dir = dir.or_else(|| files.first().map(|first| self.dir_of(&first.path)));
        let dir = dir.unwrap_or_default();
        let variables = Rc::new(self.variables(&dir, env_files, outer)?);
        self.bases.clear();
        let before = self.including.len();
        self.including.extend(files.iter().map(|file| file.path.clone()));
        let mut merged: Option<Node> = None;
        for file in files {
            for mut document in self.documents(file, &dir, &variables)? {
                let written = self.fill.files.copy(&document)?;
                let services = document.section("services")?.iter_mut();
                for (name, service) in services.filter(|(_, service)| !service.is_null()) {
                    match self.extended(&written, name, &mut Vec::new()) {
                        Err(error) if self.fill.files.is_spent() => return Err(error),
                        extended => service.change(|it| extended.map(|extended| *it = extended)),
                    }
                }
                self.includes(&mut document)?;
                match &mut merged {
                    Some(merged) => merge::merge(merged, document),
                    None => merged = Some(document),
                }
            }
        }
        let mut root = merged.ok_or_else(|| {
            let name = files.first().map(|first| self.name_of(&first.path)).unwrap_or_default();
            Error::Invalid(format!("{name}: the file is empty"))
        })?;
        merge::drop_resets(&mut root);
        self.including.truncate(before);
        Ok(root)
    }

    /// Merges the files, keeping only the keys of a [`Heading`].
    fn heading(&mut self) -> Result<Node> {
        let input = self.input;
        let named = |path: &PathBuf| Named::by_user(&input.dir, path);
        let files: Vec<_> = input.files.iter().map(named).collect();
        let env_files: Vec<_> = input.env_files.iter().map(named).collect();
        let first = files.first().map(|first| first.path.clone()).unwrap_or_default();
        let dir = self.dir_of(&first);
        let variables = Rc::new(self.variables(&dir, &env_files, &environment(input))?);
        let mut merged: Option<Node> = None;
        for file in &files {
            for mut document in self.parsed(file, &dir, &variables)? {
                document.entries_mut()?.retain(|key, _| key == "name" || key == TARGETS);
                self.fill.tree(&mut document)?;
                match &mut merged {
                    Some(merged) => merge::merge(merged, document),
                    None => merged = Some(document),
                }
            }
        }
        let empty = || Error::Invalid(format!("{}: the file is empty", self.name_of(&first)));
        let mut root = merged.ok_or_else(empty)?;
        merge::drop_resets(&mut root);
        Ok(root)
    }

    fn dir_of(&self, file: &Path) -> PathBuf {
        file.parent().filter(|dir| dir.is_absolute()).unwrap_or(&self.input.dir).to_owned()
    }

    fn name_of(&self, file: &Path) -> String {
        match file.to_str() {
            Some(STDIN) => "standard input".to_owned(),
            _ => file.strip_prefix(&self.input.dir).unwrap_or(file).display().to_string(),
        }
    }

    /// Returns the variables in `outer`, plus default values from the env files and the cluster.
    fn variables(
        &mut self,
        dir: &Path,
        given: &[Named<'_>],
        outer: &Variables,
    ) -> Result<Variables> {
        let mut usual = vec![Named { path: dir.join(".env"), by: None }];
        let mut scope = String::new();
        if self.including.is_empty() {
            self.sources.dir = dir.to_owned();
            if self.input.dir != dir && self.sources.supply.is_some_and(|it| it.reads_working_env) {
                usual.push(Named { path: self.input.dir.join(".env"), by: None });
            }
        } else if let Some(Named { path, .. }) = given.first().or(usual.first()) {
            let directory = dir.file_name().unwrap_or_default().to_string_lossy();
            scope = self.sources.name_of(path, &format!("../{directory}/.env"));
        }
        let mut all = self.sources.stored_values(&scope);
        let is_stored = !scope.is_empty() && !all.is_empty();
        let mut found = Variables::new();
        for Named { path, by } in if given.is_empty() { &usual[..] } else { given } {
            self.env_paths.insert(path.clone());
            let checked = if given.is_empty() {
                (self.input.check_link)(path.parent().unwrap_or(dir), path)
            } else {
                Ok(())
            };
            match checked.and_then(|()| self.fill.files.text(path)) {
                // A directory named `.env` is usually a Python virtual environment, and is no
                // error.
                Err(err) if (given.is_empty() || is_stored) && is_absent(&err) => {}
                text => {
                    let text = text.map_err(|err| unreadable(*by, path, err))?;
                    let (name, origin) = (self.name_of(path), self.sources.origin_of(path));
                    let file =
                        EnvFile { name: &name, scope: &scope, text: &text, origin, raw: false };
                    self.fill.env_file(&file, &self.sources, outer, &mut found)?;
                    self.sources
                        .variable_files
                        .extend((scope.is_empty() && !text.is_empty()).then_some(name));
                }
            }
        }
        let bytes =
            outer.iter().map(|(name, value)| size_of::<Node>() + name.len() + value.text.len());
        self.fill
            .files
            .spend(bytes.sum())
            .map_err(|err| Error::file("load the project in", dir, &err))?;
        // If an environment variable has the same value as in the local env file, treat it as
        // coming from that file, because a shell may have exported the file.
        let mut winning = outer.clone();
        winning.retain(|name, value| {
            let own = found.get(name).filter(|own| scope.is_empty() && own.has(Origin::Local));
            own.is_none_or(|own| own.text != value.text)
        });
        let stack = self.sources.supply.and_then(|supply| supply.stack);
        let name = found.get(PROJECT_NAME).filter(|_| scope.is_empty());
        self.sources.has_local_name |=
            name.is_some_and(|name| name.has(Origin::Local) && Some(name.text.as_str()) == stack);
        all.extend(found.into_iter().chain(winning));
        // As in Compose, `COMPOSE_PROJECT_NAME` is set last, so references to it within `.env` see
        // that file's own value. Every checkout gets the same name, so its origin is recorded as
        // git.
        if let Some(name) = stack.filter(|_| !outer.contains_key(PROJECT_NAME)) {
            all.insert(PROJECT_NAME.to_owned(), Filled::named(PROJECT_NAME, name, Origin::Git));
        }
        Ok(all)
    }

    /// Returns the YAML documents of a file, as written.
    fn parsed(&self, file: &Named<'_>, dir: &Path, variables: &Rc<Variables>) -> Result<Vec<Node>> {
        let text = self.fill.files.text(&file.path);
        let text = text.map_err(|err| unreadable(file.by, &file.path, err))?;
        let source = SourceFile {
            name: self.name_of(&file.path),
            dir: dir.to_owned(),
            variables: variables.clone(),
            interpolated: self.input.interpolate,
            report: self.fill.report.clone(),
        };
        let mut documents = yaml::parse(&text, source, &self.fill.files)?;
        documents.retain(|document| !document.is_null());
        Ok(documents)
    }

    fn documents(
        &mut self,
        file: &Named<'_>,
        dir: &Path,
        variables: &Rc<Variables>,
    ) -> Result<Vec<Node>> {
        let mut documents = self.parsed(file, dir, variables)?;
        for document in &mut documents {
            if self.input.interpolate {
                self.fill.tree(document)?;
                self.sources.review(document);
            }
            short::expand(document);
            self.sources.review_paths(document);
        }
        Ok(documents)
    }

    /// Returns the service `name` of `document`, merged over the service that it extends. `chain`
    /// lists the services that led here.
    fn extended(&mut self, document: &Node, name: &str, chain: &mut Vec<String>) -> Result<Node> {
        let written = document.get("services").and_then(|services| services.get(name));
        let written = written.ok_or_else(|| document.error(format!("no service `{name}`")))?;
        let mut service = self.fill.files.copy(written)?;
        let Some(extends) = service.remove("extends") else { return Ok(service) };
        let link = format!("`{name}` in {}", document.source.name);
        if chain.contains(&link) || chain.len() >= CHAIN_MAX {
            let chain = chain.join(" → ");
            return Err(extends.error(format!(
                "the references form a cycle, or too long a chain: {chain} → {link}"
            )));
        }
        chain.push(link);
        let mut fields = Fields::of(&extends)?;
        let wanted = fields.required("service", &extends)?.text()?;
        let other = fields.take("file").map(|file| self.base(file)).transpose()?;
        fields.done();
        let home = other.as_deref().unwrap_or(document);
        if home.get("services").and_then(|services| services.get(wanted)).is_none() {
            let known = home.get("services").and_then(|it| it.entries().ok()).unwrap_or_default();
            let file = &home.source.name;
            let hint = suggestion(wanted, known.iter().map(|it| it.0));
            return Err(extends.error(format!("{file} has no service `{wanted}`{hint}")));
        }
        let mut merged = service.with(self.extended(home, wanted, chain)?.body);
        merged.tag = service.tag.take();
        merge::merge(&mut merged, service);
        Ok(merged)
    }

    /// Loads the file that an `extends` refers to. Paths in that file are relative to its own
    /// directory.
    fn base(&mut self, node: &Node) -> Result<Rc<Node>> {
        let file = Named::by(node)?;
        if let Some(known) = self.bases.get(&file.path) {
            return Ok(known.clone());
        }
        let documents = self.documents(&file, &self.dir_of(&file.path), &node.source.variables)?;
        let merged = documents.into_iter().reduce(|mut merged, next| {
            merge::merge(&mut merged, next);
            merged
        });
        let base = Rc::new(merged.ok_or_else(|| node.error("the file is empty"))?);
        self.bases.insert(file.path, base.clone());
        Ok(base)
    }

    /// Merges the files that `document` includes into it, so that later files can override their
    /// content too.
    fn includes(&mut self, document: &mut Node) -> Result<()> {
        if let Some(tagged) = document.get_mut("include").filter(|node| node.tag.is_some()) {
            return Err(tagged.error("it can't be reset or overridden: use `!reset` on services"));
        }
        let Some(includes) = document.remove("include") else { return Ok(()) };
        includes.items()?.iter().try_for_each(|include| self.include(document, include))?;
        // The cached base files were read with the variables of an included project, so they can't
        // be reused.
        self.bases.clear();
        Ok(())
    }

    fn include(&mut self, root: &mut Node, include: &Node) -> Result<()> {
        let mut fields = Fields::of(include)?;
        let files = fields.required("path", include)?.items()?.iter().map(Named::by);
        let files = files.collect::<Result<Vec<_>>>()?;
        let env_files =
            fields.items("env_file").iter().map(Named::by).collect::<Result<Vec<_>>>()?;
        let dir = fields.take("project_directory").map(Node::path).transpose()?;
        fields.done();
        if let Some(again) = files.iter().find(|file| self.including.contains(&file.path)) {
            return Err(include.error(format!("{} includes itself", self.name_of(&again.path))));
        }
        if self.including.len() > CHAIN_MAX {
            return Err(include.error(format!("more than {CHAIN_MAX} files include each other")));
        }
        let included = self.project(&files, dir, &env_files, &include.source.variables)?;
        let mut fields = top_level(&included)?;
        for section in SECTIONS {
            for (name, node) in fields.entries(section) {
                let own = root.section(section)?;
                // An identical definition is no conflict, because two files may include the same
                // third file.
                if let Some(own) =
                    own.get(name).filter(|own| yaml::write(own, false) != yaml::write(node, false))
                {
                    node.refuse(format!("it conflicts with the definition at {}", own.place()));
                }
                own.insert(name.to_owned(), self.fill.files.copy(node)?);
            }
        }
        fields.done_at_top();
        Ok(())
    }

    /// Inlines the contents of `env_file` and `label_file` into the service, and fills in the
    /// variables that are listed without a value.
    fn environment(&mut self, service: &mut Node) -> Result<()> {
        for (key, section) in [("env_file", "environment"), ("label_file", "labels")] {
            let Some(files) = service.remove(key) else { continue };
            let mut found = Variables::new();
            let listed = files.reported(files.items()).unwrap_or_default();
            if key == "env_file" {
                let paths = listed.iter().filter_map(|file| file.get("path")?.path().ok());
                self.env_paths.extend(paths);
            }
            let replaced = each(listed, |file| self.env_file(file, key == "env_file", &mut found));
            // A section of the wrong shape is skipped here. The conversion reports it later.
            let Ok(entries) = service.section(section) else { continue };
            for (name, value) in found {
                entries.entry(name).or_insert_with(|| files.with_filled(value));
            }
            if replaced.contains(&true) {
                self.sources.note_replaced_env(|name| entries.contains_key(name));
            }
        }
        let build = service.get_mut("build").and_then(|build| build.get_mut("args"));
        build.map_or(Ok(()), |args| self.fill_bare(args))?;
        service.get_mut("environment").map_or(Ok(()), |variables| self.fill_bare(variables))
    }

    fn fill_bare(&self, variables: &mut Node) -> Result<()> {
        let Body::Map(variables) = &mut variables.body else { return Ok(()) };
        for (name, node) in variables.iter_mut().filter(|(_, node)| node.is_null()) {
            let Some(value) = node.source.variables.get(name).cloned() else {
                // Keep the node's existing record of variables, because the name may itself have
                // come from a variable.
                let mut filled = node.filled.as_deref().cloned().unwrap_or_default();
                filled.push(Filled::named(name, "", Origin::Unset));
                node.filled = Some(Rc::new(filled));
                continue;
            };
            refuse_stored(node, |_, _| true);
            self.fill.files.spend(value.bytes()).map_err(|err| node.error(err))?;
            *node = node.with_filled(value);
        }
        Ok(())
    }

    /// Adds the variables of one entry of `env_file` or `label_file`. Returns whether a target's
    /// env files replaced `.env`, which happens only if `is_env`.
    fn env_file(&mut self, file: &Node, is_env: bool, found: &mut Variables) -> Result<bool> {
        let mut fields = Fields::of(file)?;
        let written = fields.required("path", file)?;
        let path = written.path()?;
        let is_optional = fields.with("required", read::flag) == Some(false);
        let raw = fields.word("format", &["raw"]).is_some();
        fields.done();
        let others = self.input.target_env_files.iter().map(|it| joined(&self.input.dir, it));
        let others: Vec<_> = others.collect();
        let is_usual = path == joined(&self.sources.dir, Path::new(USUAL_ENV_FILE));
        let is_replaced = is_env && is_usual && !others.is_empty() && !others.contains(&path);
        for path in if is_replaced { others } else { vec![path] } {
            let shown = if is_replaced { &path.display().to_string() } else { written.text()? };
            let scope = self.sources.name_of(&path, shown);
            self.read_env_file(file, (path, scope), (is_optional, raw), found)?;
        }
        Ok(is_replaced)
    }

    /// `scope` is the name under which the cluster stores the file's variables.
    fn read_env_file(
        &mut self,
        file: &Node,
        (path, scope): (PathBuf, String),
        (is_optional, raw): (bool, bool),
        found: &mut Variables,
    ) -> Result<()> {
        let is_stored = self.sources.has_file(&scope);
        let text = match self.fill.files.text(&path) {
            Err(err) if is_stored && is_absent(&err) => {
                return self.stored_file(file, &scope, found);
            }
            Err(err) if is_optional && is_absent(&err) => return Ok(()),
            Ok(_) if is_stored && self.sources.prefers_stored() => {
                return self.stored_file(file, &scope, found);
            }
            text => {
                self.fill.lacks_values |= text.is_err();
                text.map_err(|err| unreadable(Some(file), &path, err))?
            }
        };
        let (name, origin) = (self.name_of(&path), self.sources.origin_of(&path));
        let lines = EnvFile { name: &name, scope: &scope, text: &text, origin, raw };
        let names = self.fill.env_file(&lines, &self.sources, &file.source.variables, found)?;
        let stored = self.sources.stored.keys().copied();
        let lacking = stored.filter(|key| key.file == scope && !names.contains(&key.name));
        self.sources.lacking.extend(lacking.cloned());
        self.sources.local_files.extend((origin == Origin::Local).then_some(scope));
        Ok(())
    }

    /// Adds the variables that the cluster stores in place of an env file.
    fn stored_file(&self, file: &Node, scope: &str, found: &mut Variables) -> Result<()> {
        let stored = self.sources.stored_values(scope);
        let bytes = stored.values().map(|value| size_of::<Node>() + value.bytes());
        self.fill.files.spend(bytes.sum()).map_err(|err| file.error(err))?;
        for (key, piece) in &self.sources.deployed {
            let name = &key.name;
            if key.file == scope && !piece.stored && !stored.contains_key(name) {
                file.refuse(format!(
                    "the variable {name} had a value that is not stored, so it now has no value: \
                     deploy with the file, or use `shoal env set --file {scope} {name}=VALUE`"
                ));
            }
        }
        found.extend(stored);
        Ok(())
    }
}

fn is_absent(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory)
}

/// Returns the top-level keys of a file, with `version` and `name` already consumed. The
/// specification ignores `version`, and [`Project::name`] reads `name`.
pub(crate) fn top_level(root: &Node) -> Result<Fields<'_>> {
    let mut fields = Fields::of(root)?;
    fields.text("version");
    fields.text("name");
    // `load` has already merged the included files into the other sections.
    fields.take("include");
    fields.disregard("models", "Shoal does not run AI models");
    Ok(fields)
}

/// Turns each service whose completion others wait for into a job. As in Compose, it is not
/// restarted unless its own settings ask for that.
pub(crate) fn imply_jobs(services: &mut Entries) {
    let mut awaited = Vec::new();
    for dependencies in services.values().filter_map(|service| service.get("depends_on")) {
        for (name, dependency) in dependencies.entries().unwrap_or_default() {
            if dependency.text_at("condition") == Some("service_completed_successfully") {
                awaited.push(name.to_owned());
            }
        }
    }
    for name in awaited {
        let Some(service) = services.get_mut(&name) else { continue };
        if service.get("deploy").and_then(|deploy| deploy.get("mode")).is_none() {
            let mode = service.with_text("replicated-job");
            let never = service.with_text("no");
            service.change(|service| {
                service.section("deploy")?.insert("mode".to_owned(), mode);
                service.entries_mut()?.entry("restart".to_owned()).or_insert(never);
                Ok(())
            });
        }
    }
}

fn take_disabled(services: &mut Entries, chosen: &[&str]) -> Entries {
    let mut disabled = Entries::new();
    for (name, mut service) in std::mem::take(services) {
        let profiles = service.remove("profiles");
        let profiles = profiles.as_ref().and_then(|profiles| profiles.reported(profiles.items()));
        let profiles = each(profiles.unwrap_or_default(), Node::text);
        let is_enabled = profiles.is_empty()
            || chosen.contains(&"*")
            || profiles.iter().any(|profile| chosen.contains(profile));
        if is_enabled { &mut *services } else { &mut disabled }.insert(name, service);
    }
    disabled
}
