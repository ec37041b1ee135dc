//! A Compose file value that records its source location, and the size limits on all values
//! together.

use crate::error::{Error, Result};
use crate::filled::{Filled, Variables};
use crate::report::Report;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

/// The size limit of one file.
pub const FILE_BYTES_MAX: usize = 4 << 20;
/// Total size limit for files, aliases, variables and `extends`. A few lines could otherwise fill
/// memory.
const TOTAL_BYTES_MAX: usize = 64 << 20;
/// A fixed charge per file on top of its size, so that the number of reads is bounded too.
const FILE_COST_BYTES: usize = 16 << 10;
const PATH_BYTES_MAX: usize = 4_096;
const NAME_BYTES_MAX: usize = 255;

pub(crate) type Entries = BTreeMap<String, Node>;

/// A Compose file, with the directory and the variables against which its paths and `${NAME}`
/// references are resolved.
#[derive(Debug)]
pub(crate) struct SourceFile {
    /// The file's name, as messages show it.
    pub(crate) name: String,
    /// The absolute directory that relative paths start from. Empty for a text that has no project
    /// directory.
    pub(crate) dir: PathBuf,
    pub(crate) variables: Rc<Variables>,
    /// Whether the variables in the file have been replaced by their values.
    pub(crate) interpolated: bool,
    /// The report that all files of the project share.
    pub(crate) report: Rc<Report>,
}

#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) source: Rc<SourceFile>,
    pub(crate) line: usize,
    /// The nearest mapping key above this node.
    pub(crate) key: Rc<str>,
    pub(crate) tag: Option<Tag>,
    pub(crate) body: Body,
    /// Whether the node has a YAML anchor, so that it may be reused elsewhere.
    pub(crate) is_anchored: bool,
    /// If the value is a path: the base that it was relative to as the user wrote it.
    pub(crate) path_start: PathStart,
    /// The interpolated text that the value came from, with its variables.
    pub(crate) filled: Option<Rc<Filled>>,
}

/// The base from which a path is resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathStart {
    Root,
    /// The directory of the Compose file that contains the path.
    Directory,
    Home,
}

/// A YAML tag that controls how a value is merged over an earlier value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tag {
    Reset,
    Override,
}

/// The content of a node. Scalars stay text until their key determines their type, so `1.10` and
/// `0440` are not altered.
#[derive(Debug, Clone)]
pub(crate) enum Body {
    Null,
    /// Written without quotes.
    Plain(String),
    Text(String),
    List(Vec<Node>),
    Map(Entries),
    /// An invalid value, whose error is already in the report.
    Wrong,
}

impl Node {
    /// Returns the root node for a whole file.
    pub(crate) fn top(source: SourceFile) -> Self {
        let source = source.into();
        Self {
            source,
            line: 1,
            key: "".into(),
            tag: None,
            body: Body::Null,
            filled: None,
            is_anchored: false,
            path_start: PathStart::Root,
        }
    }

    /// A node with another value, and with this node's file, line and key.
    pub(crate) fn with(&self, body: Body) -> Self {
        Self {
            source: self.source.clone(),
            line: self.line,
            key: self.key.clone(),
            tag: None,
            body,
            filled: self.filled.clone(),
            is_anchored: false,
            path_start: PathStart::Root,
        }
    }

    pub(crate) fn with_text(&self, text: impl Into<String>) -> Self {
        self.with(Body::Text(text.into()))
    }

    pub(crate) fn with_filled(&self, filled: Filled) -> Self {
        let node = self.with_text(filled.text.as_str());
        Self { filled: Some(Rc::new(filled)), ..node }
    }

    /// Returns the data of a secret or config, if it came from variables.
    pub(crate) fn secret_text(&self) -> Option<&Filled> {
        match self.text_at("environment") {
            Some(name) => self.source.variables.get(name),
            None => self.get("content")?.filled.as_deref(),
        }
    }

    /// A mapping of these texts, with this node's file, line and key.
    pub(crate) fn with_texts(&self, pairs: &[(&str, &str)]) -> Self {
        let entries = pairs.iter().map(|(key, text)| ((*key).to_owned(), self.with_text(*text)));
        self.with(Body::Map(entries.collect()))
    }

    /// `FILE:LINE`
    pub(crate) fn place(&self) -> String {
        format!("{}:{}", self.source.name, self.line)
    }

    fn message(&self, problem: impl Display) -> String {
        match &*self.key {
            "" => format!("{}: {problem}", self.place()),
            key => format!("{}: `{}`: {problem}", self.place(), key.escape_debug()),
        }
    }

    pub(crate) fn error(&self, problem: impl Display) -> Error {
        match self.body {
            Body::Wrong => Error::Reported,
            _ => Error::Invalid(self.message(problem)),
        }
    }

    /// Returns an error which says that `what` was expected instead of this node's value.
    pub(crate) fn expected(&self, what: &str) -> Error {
        self.error(format!(
            "`{}`: expected {what}",
            self.as_text().unwrap_or_default().escape_debug()
        ))
    }

    /// Returns the value of `result`, or adds its error to the report at this node's line and
    /// returns `None`.
    pub(crate) fn reported<T>(&self, result: Result<T>) -> Option<T> {
        result.map_err(|err| self.source.report.error(&self.source.name, self.line, err)).ok()
    }

    /// Adds an error to the report, without stopping the load.
    pub(crate) fn refuse(&self, problem: impl Display) {
        self.reported::<()>(Err(self.error(problem)));
    }

    /// Changes the node. If that fails, the error is reported, and later readers of the node report
    /// no further errors.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Self) -> Result<()>) {
        let result = change(self);
        if self.reported(result).is_none() {
            self.body = Body::Wrong;
        }
    }

    pub(crate) fn warn(&self, text: impl Display) {
        self.source.report.warn(&self.source.name, self.line, self.message(text));
    }

    /// Warns that the node has no effect.
    pub(crate) fn disregard(&self, why: &str) {
        self.warn(format!("it has no effect: {why}"));
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.body, Body::Null)
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        match &self.body {
            Body::Plain(text) | Body::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn text(&self) -> Result<&str> {
        self.as_text().ok_or_else(|| self.error("expected a single value"))
    }

    /// Reads a name. Its length is limited, because a name is repeated wherever its object is used.
    pub(crate) fn name(&self) -> Result<&str> {
        let name = Some(self.text()?).filter(|name| name.len() <= NAME_BYTES_MAX);
        name.ok_or_else(|| self.error("the name is too long"))
    }

    pub(crate) fn items(&self) -> Result<&[Self]> {
        match &self.body {
            Body::Null => Ok(&[]),
            Body::List(items) => Ok(items),
            _ => Err(self.error("expected a list")),
        }
    }

    pub(crate) fn entries(&self) -> Result<Vec<(&str, &Self)>> {
        match &self.body {
            Body::Null => Ok(Vec::new()),
            Body::Map(entries) => Ok(entries.iter().map(|(key, node)| (&**key, node)).collect()),
            _ => Err(self.error("expected a mapping")),
        }
    }

    /// Returns the mapping's entries for modification. An absent value first becomes an empty
    /// mapping.
    pub(crate) fn entries_mut(&mut self) -> Result<&mut Entries> {
        if self.is_null() {
            self.body = Body::Map(Entries::new());
        }
        let error = self.error("expected a mapping");
        match &mut self.body {
            Body::Map(entries) => Ok(entries),
            _ => Err(error),
        }
    }

    /// The mapping under `key`, which is added if it is absent.
    pub(crate) fn section(&mut self, key: &str) -> Result<&mut Entries> {
        let empty = self.with(Body::Null);
        self.entries_mut()?.entry(key.to_owned()).or_insert(empty).entries_mut()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let Body::Map(entries) = &self.body else { return None };
        entries.get(key).filter(|node| !node.is_null())
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Body::Map(entries) = &mut self.body else { return None };
        entries.get_mut(key)
    }

    pub(crate) fn text_at(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_text()
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        let Body::Map(entries) = &mut self.body else { return None };
        entries.remove(key).filter(|node| !node.is_null())
    }

    /// The items of a list, or the values of a mapping.
    pub(crate) fn children(&self) -> Vec<&Self> {
        match &self.body {
            Body::List(items) => items.iter().collect(),
            Body::Map(entries) => entries.values().collect(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn children_mut(&mut self) -> Vec<&mut Self> {
        match &mut self.body {
            Body::List(items) => items.iter_mut().collect(),
            Body::Map(entries) => entries.values_mut().collect(),
            _ => Vec::new(),
        }
    }

    /// Whether both nodes have the same value, ignoring their locations and quoting.
    pub(crate) fn has_value_of(&self, other: &Self) -> bool {
        match (&self.body, &other.body) {
            (Body::Null, Body::Null) => true,
            (Body::List(own), Body::List(others)) => {
                own.len() == others.len() && own.iter().zip(others).all(|(a, b)| a.has_value_of(b))
            }
            (Body::Map(own), Body::Map(others)) => {
                own.keys().eq(others.keys())
                    && own.values().zip(others.values()).all(|(a, b)| a.has_value_of(b))
            }
            _ => self.as_text().is_some() && self.as_text() == other.as_text(),
        }
    }

    /// Whether this node or any of its descendants has a YAML anchor.
    pub(crate) fn has_anchor(&self) -> bool {
        self.is_anchored || self.children().into_iter().any(Self::has_anchor)
    }

    pub(crate) fn depth(&self) -> usize {
        1 + self.children().into_iter().map(Self::depth).max().unwrap_or(0)
    }

    fn bytes(&self) -> usize {
        let own = size_of::<Self>() + self.key.len() + self.as_text().map_or(0, str::len);
        let own = own + self.filled.as_deref().map_or(0, Filled::bytes);
        own + self.children().into_iter().map(Self::bytes).sum::<usize>()
    }

    /// Whether the node comes from a text without a project directory, so that no other file can be
    /// read.
    pub(crate) fn is_standalone(&self) -> bool {
        self.source.dir.as_os_str().is_empty()
    }

    /// The absolute path that `text` means in this node's file.
    pub(crate) fn path_of(&self, text: &str) -> Result<PathBuf> {
        let path = match text.strip_prefix("~/").or((text == "~").then_some("")) {
            None => joined(&self.source.dir, text.as_ref()),
            Some(rest) => {
                let home = self.source.variables.get("HOME");
                let home = home.ok_or_else(|| self.error("`~` needs the variable HOME"))?;
                joined(home.text.as_ref(), rest.as_ref())
            }
        };
        if path.is_relative() && self.is_standalone() {
            return Err(self.error(format!("`{text}` is a relative path: use an absolute path")));
        }
        if path.as_os_str().len() > PATH_BYTES_MAX {
            return Err(self.error("the path is too long"));
        }
        Ok(path)
    }

    pub(crate) fn path(&self) -> Result<PathBuf> {
        self.path_of(self.text()?)
    }
}

/// Joins paths lexically, as Docker does, because the path may be on another machine.
pub(crate) fn joined(dir: &Path, path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in dir.join(path).components() {
        match part {
            Component::ParentDir => drop(out.pop()),
            Component::CurDir => {}
            part => out.push(part),
        }
    }
    out
}

/// Reads files, and tracks their total size after expansion.
pub(crate) struct Files<'a> {
    read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
    spent: Cell<usize>,
}

impl<'a> Files<'a> {
    pub(crate) fn new(read: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>) -> Self {
        Self { read, spent: Cell::new(0) }
    }

    pub(crate) fn spend(&self, bytes: usize) -> io::Result<()> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        if self.is_spent() {
            let most = TOTAL_BYTES_MAX >> 20;
            return Err(io::Error::other(format!(
                "aliases, variables, `extends` and `include` expand to more than {most} MiB"
            )));
        }
        Ok(())
    }

    /// Charges a spec that was built for `node` to the size budget, because every service can
    /// duplicate content that appears only once in the files.
    pub(crate) fn spend_on(&self, spec: &impl serde::Serialize, node: &Node) -> Result<()> {
        let bytes = serde_json::to_vec(spec).map_or(0, |json| json.len());
        self.spend(bytes).map_err(|err| node.error(err))
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.spent.get() > TOTAL_BYTES_MAX
    }

    pub(crate) fn copy(&self, node: &Node) -> Result<Node> {
        self.spend(node.bytes()).map_err(|err| node.error(err))?;
        Ok(node.clone())
    }

    pub(crate) fn bytes(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = (self.read)(path)?;
        if bytes.len() > FILE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "it is larger than {} MiB",
                FILE_BYTES_MAX >> 20
            )));
        }
        self.spend(FILE_COST_BYTES + bytes.len())?;
        Ok(bytes)
    }

    pub(crate) fn text(&self, path: &Path) -> io::Result<String> {
        let text = String::from_utf8(self.bytes(path)?).map_err(io::Error::other)?;
        Ok(text.trim_start_matches('\u{feff}').to_owned())
    }
}

/// The error for a file that cannot be read, at the node that names it.
pub(crate) fn unreadable(by: Option<&Node>, path: &Path, err: io::Error) -> Error {
    match by {
        Some(node) => node.error(format!("failed to read `{}`: {err}", path.display())),
        None => Error::file("read", path, &err),
    }
}
