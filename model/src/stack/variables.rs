//! The variables of a stack: what the cluster stores for its next deployments, and where each
//! version has filled them in. See docs/reference/variables.md.

use crate::image::digest::Digest;
use crate::primitives::redacted::Redacted;
use crate::{IdentityId, Meta, StackId};
use serde::{Deserialize, Serialize};
use sha2::Digest as _;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum encoded bytes of one [`StackVariables`].
pub const VARIABLES_BYTES_MAX: usize = 512 << 10;

/// Names one variable of a stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VariableKey {
    /// The path of an `env_file` in the project. Empty for the variables that fill in `${NAME}`.
    pub file: String,
    pub name: String,
}

/// The values by their keys. `None` stands for a variable that only secrets use.
pub type VariableValues = BTreeMap<VariableKey, Option<Redacted<String>>>;

/// What the next deployments of a stack take in place of the files that git does not have. It may
/// be older than the stack, and is removed with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVariables {
    pub id: StackId,
    pub meta: Meta,
    /// The name of the stack.
    pub stack: String,
    pub values: VariableValues,
    /// The env files that are stored, even those without a variable.
    pub files: BTreeSet<String>,
    /// How variables make up the data of secrets, by the secrets' names. No answer has these.
    pub secrets: BTreeMap<String, Vec<SecretPiece>>,
    /// The secrets of which a variable was set since they were last deployed.
    pub due_secrets: BTreeSet<String>,
    /// The values that no admin has set, each with its deployer if that is known.
    pub deployers: BTreeMap<VariableKey, Option<IdentityId>>,
    /// Whoever has read a lower [`VariablesView::revision`] has missed a change of an admin.
    pub admins_revision: u64,
    /// The variables that had an admin's value until a deployer replaced or removed it, each with
    /// that deployer if it is known.
    pub displaced: BTreeMap<VariableKey, Option<IdentityId>>,
}

/// One text of a version into which variables were filled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filling {
    /// The name of its service. Empty for a text outside of the services.
    pub service: String,
    /// The keys that lead to it from the service, or else from the top of the file.
    pub path: Vec<String>,
    pub pieces: Vec<TextPiece>,
}

/// A part of a text: the value of one variable, or what the file has between two of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextPiece {
    pub text: Redacted<String>,
    pub variable: Option<VariableKey>,
    /// The variable's name in the version's template, which tells two of one name apart.
    pub placeholder: String,
    /// The value is the stored one, and neither the environment's nor that of a file in git.
    pub is_stored: bool,
}

/// A part of a secret's data: the place of one variable, or the text between two of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretPiece {
    pub text: Redacted<String>,
    pub variable: Option<VariableKey>,
    /// How many of the next pieces are the variable's default, which a value replaces.
    pub default_pieces: u32,
    /// The file uses the variable outside of its secrets too.
    pub is_shared: bool,
}

/// What a deployment changes in the [`StackVariables`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenVariables {
    /// The [`VariablesView::revision`] with which the files were read.
    pub revision: u64,
    pub values: Vec<(VariableKey, Option<Redacted<String>>)>,
    pub removed: Vec<VariableKey>,
    pub files: Vec<String>,
    pub secrets: BTreeMap<String, Vec<SecretPiece>>,
    /// The names of the variables that were left blank.
    pub blank: Vec<String>,
    /// The values that the version has from the cluster.
    pub used: Vec<(VariableKey, Option<Redacted<String>>)>,
}

/// What a user sets and removes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariableEdit {
    pub stack: String,
    /// The env file whose variables are edited. `None`: each variable is edited wherever the stack
    /// has its name.
    pub file: Option<String>,
    /// By name. `None` removes the variable.
    pub values: BTreeMap<String, Option<Redacted<String>>>,
}

/// What those who may deploy a stack learn of its variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariablesView {
    /// The cluster has the feature level to store variables.
    pub is_available: bool,
    /// Grows with each change. It is 0 while nothing is stored.
    pub revision: u64,
    pub values: Vec<(VariableKey, Option<Redacted<String>>, VariableState)>,
    /// The values that no admin has set.
    pub by_deployers: BTreeSet<VariableKey>,
    pub files: Vec<String>,
    /// The names of the stack's secrets.
    pub secrets: Vec<String>,
    /// The interpolations of the current version, each once and without its service. `None`: there
    /// is no version, or its client has not recorded any.
    pub current: Option<Vec<Filling>>,
    /// The further interpolations of earlier versions.
    pub earlier: Vec<Filling>,
}

/// How a stored value relates to the current version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VariableState {
    Deployed,
    /// The value takes effect with the next deployment.
    Pending,
    /// No service and no secret uses the value.
    Unused,
}

impl Filling {
    /// The whole text.
    pub fn text(&self) -> String {
        self.pieces.iter().map(|piece| piece.text.0.as_str()).collect()
    }

    /// The pieces that are values of variables.
    pub fn variables(&self) -> impl Iterator<Item = (&VariableKey, &TextPiece)> {
        self.pieces.iter().filter_map(|piece| Some((piece.variable.as_ref()?, piece)))
    }
}

/// The data that the pieces make up.
pub fn joined(pieces: &[SecretPiece]) -> String {
    pieces.iter().map(|piece| piece.text.0.as_str()).collect()
}

/// What a client sends in place of a secret's data, to learn whether the cluster has the same.
pub fn fingerprint(data: &[u8]) -> String {
    Digest::from_sha256(sha2::Sha256::digest(data).into()).hex().to_owned()
}

/// `` `NAME` ``, or `` `NAME` of `FILE` ``
impl fmt::Display for VariableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.name.escape_debug())?;
        if self.file.is_empty() { Ok(()) } else { write!(f, " of `{}`", self.file.escape_debug()) }
    }
}
