//! A string that records which variables were interpolated into it, and where each of them came
//! from.

use shoal_wire::v1::variables::{SecretPiece, VariableKey};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The variables that describe this computer and this command. They are never stored in the
/// cluster, or read from it.
pub(crate) const OF_COMMAND: [&str; 3] = ["HOME", "PWD", "COMPOSE_PROJECT_NAME"];

pub(crate) type Variables = BTreeMap<String, Filled>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Filled {
    pub(crate) text: String,
    /// The ranges of the text that are variable values, in order.
    pub(crate) spans: Vec<(Range<usize>, Rc<Variable>)>,
    /// The ranges of the text that are defaults for unset variables. Outer ranges come before
    /// nested ones.
    pub(crate) defaults: Vec<(Range<usize>, VariableKey)>,
    /// The variables whose values appear in the text, directly or through other variables.
    pub(crate) shown: Vec<Rc<Variable>>,
    /// The variables that were only tested for having a value, as in `${NAME:+other}`.
    pub(crate) tested: Vec<Rc<Variable>>,
}

#[derive(Debug)]
pub(crate) struct Variable {
    pub(crate) key: VariableKey,
    pub(crate) value: String,
    pub(crate) origin: Origin,
    /// The variables from the cluster that this variable's line in an env file refers to.
    pub(crate) inputs: Vec<Rc<Variable>>,
}

/// Where a value came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The process's environment, or a line of a file that refers to an environment variable.
    Environment,
    /// A file that is part of the commit.
    Git,
    /// Any other file of this computer.
    Local,
    Cluster,
    /// The cluster stores the variable, but never reveals its value.
    Hidden,
    Unset,
}

impl Variable {
    pub(crate) const fn is_from_cluster(&self) -> bool {
        matches!(self.origin, Origin::Cluster | Origin::Hidden)
    }
}

impl Filled {
    pub(crate) fn plain(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// A variable that belongs to no env file.
    pub(crate) fn named(name: &str, value: &str, origin: Origin) -> Self {
        Self::plain(value)
            .into_variable(VariableKey { file: String::new(), name: name.into() }, origin)
    }

    /// Records that the whole text is the value of the variable `key`.
    pub(crate) fn into_variable(mut self, key: VariableKey, origin: Origin) -> Self {
        let is_of_command = key.file.is_empty() && OF_COMMAND.contains(&key.name.as_str());
        let all = self.shown.iter().chain(&self.tested);
        let inputs = all.filter(|it| it.is_from_cluster()).cloned().collect();
        let variable = Rc::new(Variable { key, value: self.text.clone(), origin, inputs });
        // A line in a git-tracked file is treated like text in the Compose file, so it keeps the
        // positions of its variable values.
        let keeps_spans = origin == Origin::Git && !self.spans.is_empty();
        if !is_of_command && !keeps_spans && origin != Origin::Unset {
            self.spans = vec![(0..self.text.len(), variable.clone())];
            self.defaults.clear();
        }
        self.shown.push(variable);
        self
    }

    pub(crate) fn push(&mut self, other: Self) {
        let start = self.text.len();
        let moved = other.spans.into_iter().map(|(at, it)| (start + at.start..start + at.end, it));
        self.spans.extend(moved);
        let moved =
            other.defaults.into_iter().map(|(at, it)| (start + at.start..start + at.end, it));
        self.defaults.extend(moved);
        self.text.push_str(&other.text);
        self.shown.extend(other.shown);
        self.tested.extend(other.tested);
    }

    /// Records that the text is the default for the unset variable `name`.
    pub(crate) fn in_place_of(mut self, name: &str) -> Self {
        let key = VariableKey { file: String::new(), name: name.to_owned() };
        self.defaults.insert(0, (0..self.text.len(), key));
        self
    }

    /// Splits the text into pieces, so that the cluster can later substitute a new value for each
    /// variable.
    pub(crate) fn secret_pieces(&self) -> Vec<SecretPiece> {
        // Each mark is a tuple of a range in the text, the variable there, and the offset at which
        // that variable's default ends.
        let mut marks: Vec<(Range<usize>, Option<&VariableKey>, usize)> = Vec::new();
        for (at, key) in &self.defaults {
            marks.extend([(at.start..at.start, Some(key), at.end), (at.end..at.end, None, 0)]);
        }
        marks.extend(self.spans.iter().map(|(at, variable)| (at.clone(), Some(&variable.key), 0)));
        marks.push((self.text.len()..self.text.len(), None, 0));
        marks.sort_by_key(|(at, ..)| (at.start, at.end));
        let mut parts: Vec<(Range<usize>, Option<&VariableKey>, usize)> = Vec::new();
        let mut start = 0;
        for (at, key, end) in marks {
            parts.extend([(start..at.start, None, 0), (at.clone(), key, end)]);
            start = at.end;
        }
        parts.retain(|(at, key, _)| key.is_some() || at.start < at.end);
        let pieces = parts.iter().enumerate().map(|(index, (at, key, end))| {
            let inside = parts[index + 1..].iter().take_while(|(next, ..)| next.start < *end);
            SecretPiece {
                text: self.text[at.clone()].to_owned(),
                variable: key.cloned(),
                default_pieces: u32::try_from(inside.count()).unwrap_or(u32::MAX),
                shared: false,
            }
        });
        pieces.collect()
    }

    /// Records that the text was chosen depending on whether `other` has a value.
    pub(crate) fn after_testing(mut self, other: Option<Self>) -> Self {
        self.tested.extend(other.and_then(|mut other| other.shown.pop()));
        self
    }

    /// Returns the first variable with this origin whose value appears in the text.
    pub(crate) fn first_of(&self, origin: Origin) -> Option<&Variable> {
        self.shown.iter().map(|variable| &**variable).find(|variable| variable.origin == origin)
    }

    pub(crate) fn has(&self, origin: Origin) -> bool {
        self.first_of(origin).is_some()
    }

    /// Returns the approximate memory size of a copy.
    pub(crate) fn bytes(&self) -> usize {
        let uses = self.spans.len() + self.defaults.len() + self.shown.len() + self.tested.len();
        self.text.len() + uses * size_of::<Variable>()
    }
}
