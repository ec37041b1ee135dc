//! The relative paths that a project binds. See docs/reference/bind-mounts.md.
//!
//! `scan` inspects a path on this machine, `choice` decides whether it is uploaded or becomes a
//! data directory, and `parcel` packs and uploads the files. Nothing is uploaded until every path
//! has been decided.

mod choice;
mod parcel;
mod scan;

use super::objects::warn;
use crate::args::stack::DeployArgs;
use crate::checkout::Checkout;
use crate::client::Client;
use crate::commands::prune::confirm;
use crate::error::{CliError, Result};
use choice::{Choice, Facts};
use futures_util::future;
use parcel::Parcel;
use scan::{Found, Scan};
use shoal_compose::{BoundPath, PathKind, PathSource, Project, Stack};
use shoal_model::primitives::error::escaped;
use shoal_model::storage::uploaded_mount::volume_key;
use shoal_wire::v1::stack::{Dialect, StackBasis};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::sync::Arc;

pub(super) use parcel::StoredFiles;

/// How each of a project's bind mount paths was resolved.
#[derive(Clone, Default)]
pub(super) struct Paths {
    pub(super) checkout: Arc<Checkout>,
    parcels: Vec<Parcel>,
    /// The uploaded paths, keyed by image. Filled only for a migration from Docker.
    pub(super) sent: BTreeMap<String, SentPath>,
    /// An output line for each path, and whether the line describes a change to the stack.
    lines: Vec<(String, bool)>,
}

/// A path of the project, with the fingerprint of each file in it.
#[derive(Clone)]
pub(super) struct SentPath {
    pub(super) name: String,
    pub(super) prints: BTreeMap<String, String>,
}

impl Paths {
    /// Decides how each bind mount path is handled, and records the decisions in `project`.
    /// `directory` is the project's real path.
    pub(super) fn settle(
        project: &mut Project<'_>,
        (stack, basis, stored): (&str, &StackBasis, &StoredFiles),
        directory: &Path,
        args: &DeployArgs,
    ) -> Result<Self> {
        let bound = project.bound_paths();
        let checkout = Arc::new(Checkout::of(directory, project.first_file()));
        let paths = Self { checkout, ..Self::default() };
        if !project.travels(basis) {
            if let Some(BoundPath { name, local, place, .. }) = bound.last() {
                warn(escaped(&format!(
                    "{place}: in this stack a relative bind mount is a path on the server, so \
                     `{name}` means `{}` on the server. To upload files with the release and turn \
                     data directories into volumes, write `x-dialect: compose` at the top of the \
                     Compose file",
                    local.display()
                )));
            }
            return Ok(paths);
        }
        let mut sorting = Sorting {
            project,
            stack,
            basis,
            stored,
            directory,
            args,
            bound: &bound,
            stated: project.stated_kinds(),
            settled: BTreeMap::new(),
            paths,
        };
        for name in sorting.stated.keys().filter(|name| !directory.join(name).exists()) {
            if bound.iter().all(|path| path.name != *name) {
                warn(escaped(&format!("`x-paths` names `{name}`, which no enabled service binds")));
            }
        }
        let mut errors = Vec::new();
        for path in &bound {
            if let Err(error) = sorting.add(path) {
                let why = error.text().unwrap_or_default();
                errors.insert(0, escaped(&format!("{}: `{}`: {why}", path.place, path.name)));
            }
        }
        if !errors.is_empty() {
            return Err(CliError::Refused(errors.join("\n") + "\nNothing was changed."));
        }
        let Sorting { settled, paths, .. } = sorting;
        project.settle(settled);
        Ok(paths)
    }

    /// Describes how each path is handled. Unchanged paths are listed only in a plan.
    pub(super) fn text(&self, is_plan: bool) -> String {
        let lines = self.lines.iter().rev().filter(|(_, is_news)| is_plan || *is_news);
        lines.map(|(line, _)| escaped(line) + "\n").collect()
    }

    /// Sends the files that the manager lacks, and pins their mounts.
    pub(super) async fn send(&self, client: &Client, stack: &mut Stack) -> Result<()> {
        let mut pinned = BTreeMap::new();
        for some in self.parcels.chunks(parcel::AT_ONCE_MAX) {
            let sent = some.iter().map(|parcel| parcel.send(client, &stack.name));
            let names = some.iter().map(|parcel| parcel.image.clone());
            pinned.extend(names.zip(future::try_join_all(sent).await?));
        }
        for service in &mut stack.services {
            for mount in &mut service.spec.task_template.container_spec.mounts {
                if let Some(image) = pinned.get(&mount.source) {
                    mount.source.clone_from(image);
                }
            }
        }
        Ok(())
    }
}

/// The state for classifying the bind mount paths one by one, innermost first.
struct Sorting<'a, 'b> {
    project: &'a Project<'b>,
    stack: &'a str,
    basis: &'a StackBasis,
    stored: &'a StoredFiles,
    directory: &'a Path,
    args: &'a DeployArgs,
    bound: &'a [BoundPath],
    stated: BTreeMap<String, PathKind>,
    settled: BTreeMap<String, PathSource>,
    paths: Paths,
}

impl Sorting<'_, '_> {
    fn add(&mut self, path: &BoundPath) -> Result<()> {
        let name = &path.name;
        let stated = self.stated.get(name).copied();
        if stated == Some(PathKind::Host) {
            let line = format!("path {name}: {} on the server", path.local.display());
            self.paths.lines.push((line, false));
            return Ok(());
        }
        let before = self.remembered(name);
        let scan = Scan::of(path, &|inner| self.stays_here(path, inner))?;
        let overlaps = |other: &&BoundPath| {
            let is_around = path.local.starts_with(&other.local) && other.name != ".";
            is_around || other.local.starts_with(&path.local)
        };
        let is_written = self.bound.iter().filter(overlaps).any(|other| other.is_writable);
        let mut outer = name.match_indices('/').map(|(end, _)| &name[..end]);
        let facts = Facts {
            name,
            found: &scan.found,
            stated,
            before: before.as_ref(),
            is_writable: path.is_writable || (is_written && scan.found == Found::Nothing),
            outer_data: outer.find(|outer| self.remembered(outer) == Some(PathSource::Data)),
            is_moving_in: self.args.from_docker,
        };
        let is_data = match choice::choose(&facts) {
            Choice::Files => false,
            Choice::Data => true,
            Choice::Ask(doubt) => ask_kind(name, &doubt)?,
            Choice::Confirm(doubt) => {
                let way_out = format!("move it away, or write `x-paths: {{{name}: files}}`");
                agree(name, &doubt, &way_out).map(|()| false)?
            }
            Choice::Refuse(why) => return Err(CliError::Refused(why)),
        };
        if !is_data {
            return self.add_files(path, &scan, before.as_ref());
        }
        let is_filled = !matches!(scan.found, Found::Nothing | Found::Placeholders);
        let note = if is_filled { "; its local content is not uploaded" } else { "" };
        let volume = format!("{}_{}", self.stack, volume_key(name));
        let line = format!("path {name}: data directory, stored in volume {volume}{note}");
        // Without git, new source files can't be told from a developer's own data, so notify the
        // user.
        let may_be_sources = stated.is_none() && scan.found == Found::Untracked;
        self.paths.lines.push((line, before != Some(PathSource::Data) || may_be_sources));
        self.settled.insert(name.clone(), PathSource::Data);
        Ok(())
    }

    fn add_files(
        &mut self,
        path: &BoundPath,
        scan: &Scan,
        before: Option<&PathSource>,
    ) -> Result<()> {
        let name = &path.name;
        // Only `--allow-read` or the user's answer permits sending a path outside of the project.
        // The Compose files can't permit it, because they may be untrusted.
        let mut allowed = self.args.allow_read.iter().filter_map(|path| path.canonicalize().ok());
        let real = &scan.real;
        let is_empty = scan.found == Found::Placeholders && scan.entries.len() == 1;
        if !is_empty
            && !real.starts_with(self.directory)
            && !allowed.any(|dir| real.starts_with(dir))
        {
            let real = real.display();
            let doubt =
                format!("it resolves to `{real}`, outside of the project, and would be uploaded");
            agree(name, &doubt, &format!("allow that with `--allow-read {real}`"))?;
        }
        let goes_over = self.basis.dialect == Dialect::Swarm;
        if goes_over && path.is_writable && !self.stated.contains_key(name) {
            let doubt = "this machine's files would be used instead of the server's, which the \
                 services may have modified";
            agree(
                name,
                doubt,
                &format!("write `x-paths: {{{name}: files}}`, or `data` or `host`"),
            )?;
        }
        let parcel =
            Parcel::pack(self.stack, path, scan, &self.paths.checkout, (before, self.stored))?;
        let source = PathSource::Files(parcel.image.clone());
        let is_news = before != Some(&source);
        if before.is_some_and(|it| !parcel.is_known_to(it)) && !self.stated.contains_key(name) {
            check_change(name, &scan.found)?;
        }
        let state = match (before, is_news) {
            (None, _) => "new",
            (_, true) => "changed",
            (_, false) => "unchanged",
        };
        let note = if path.is_writable { "; what a task writes stays on its node" } else { "" };
        let amount = scan.amount();
        let line = format!("path {name}: files of the release ({amount}), {state}{note}");
        self.paths.lines.push((line, is_news));
        if self.args.from_docker {
            let prints = scan.prints().map_err(CliError::file("read", real))?;
            self.paths.sent.insert(parcel.image.clone(), SentPath { name: name.clone(), prints });
        }
        self.paths.parcels.push(parcel);
        self.settled.insert(name.clone(), source);
        Ok(())
    }

    /// Whether the directory at `inner` in `outer` is a data directory or a server path, even if no
    /// enabled service mounts it now.
    fn stays_here(&self, outer: &BoundPath, inner: &Path) -> bool {
        let local = outer.local.join(inner);
        let bound = self.bound.iter().find(|other| other.local == local);
        let name = bound
            .map_or_else(|| format!("{}/{}", outer.name, inner.display()), |it| it.name.clone());
        match (self.stated.get(&name), self.settled.get(&name)) {
            (Some(kind), _) => *kind != PathKind::Files,
            (None, Some(source)) => *source == PathSource::Data,
            // Return true for a bind mount path that is still undecided, because a separate error
            // is reported for that path.
            (None, None) => bound.is_some() || self.remembered(&name) == Some(PathSource::Data),
        }
    }

    fn remembered(&self, name: &str) -> Option<PathSource> {
        self.project.remembered(self.stack, self.basis, name)
    }
}

/// Checks new content of a path that the stack has recorded as an uploaded bind mount. Any deployer
/// can record that, so it does not count as this user's consent to upload a directory.
fn check_change(name: &str, found: &Found) -> Result<()> {
    let way_out = format!("write `x-paths: {{{name}: files}}`");
    match found {
        Found::Placeholders => Err(CliError::Refused(format!(
            "the stack uses files uploaded from this path, but the local directory is empty: \
             fetch the files, or {way_out}"
        ))),
        Found::Untracked => agree(
            name,
            "git does not track this path, and its content would replace the files that an earlier \
             deployment has uploaded",
            &format!("{way_out}, or `data` for a new, empty volume"),
        ),
        _ => Ok(()),
    }
}

/// Asks the user whether the path is a data directory.
fn ask_kind(name: &str, doubt: &str) -> Result<bool> {
    if has_terminal() {
        eprintln!("`{name}`: {doubt}.");
        eprint!("Enter `files` to send it with each release, or `data` for a new, empty volume: ");
        let mut answer = String::new();
        io::stdin().read_line(&mut answer).map_err(CliError::io("read from standard input"))?;
        if let word @ ("files" | "data") = answer.trim() {
            return Ok(word == "data");
        }
    }
    Err(CliError::Refused(format!(
        "{doubt}: write `x-paths: {{{name}: files}}` at the top of the file to send it with each \
         release, or `x-paths: {{{name}: data}}` for a new, empty volume"
    )))
}

/// Shows the warning `doubt`, and fails unless the user confirms.
fn agree(name: &str, doubt: &str, way_out: &str) -> Result<()> {
    if has_terminal() {
        eprintln!("`{name}`: {doubt}.");
        if confirm()? {
            return Ok(());
        }
    }
    Err(CliError::Refused(format!("{doubt}: {way_out}")))
}

fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
