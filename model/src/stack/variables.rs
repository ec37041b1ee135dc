//! The variables of a stack: the values that the cluster stores for future deployments, and where
//! each version interpolated them. See docs/reference/variables.md.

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
    /// The path of an `env_file` in the project. Empty for a variable that is used in `${NAME}`
    /// interpolation.
    pub file: String,
    pub name: String,
}

/// The values of variables, by key. The value is `None` for a variable that only secrets use.
pub type VariableValues = BTreeMap<VariableKey, Option<Redacted<String>>>;

/// The stored variables that future deployments of a stack use in place of files that are not in
/// git. The record may be created before the stack, and is removed with the stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackVariables {
    pub id: StackId,
    pub meta: Meta,
    /// The name of the stack.
    pub stack: String,
    pub values: VariableValues,
    /// The paths of the stored env files, including files that define no variable.
    pub files: BTreeSet<String>,
    /// For each secret name, how the secret's data is composed from variables. Never included in a
    /// response.
    pub secrets: BTreeMap<String, Vec<SecretPiece>>,
    /// The secrets that use a variable that was set after they were last deployed.
    pub due_secrets: BTreeSet<String>,
    /// The variables whose values were not set by an admin. Each maps to the deployer who set it,
    /// if known.
    pub deployers: BTreeMap<VariableKey, Option<IdentityId>>,
    /// The revision of the last change by an admin. A client that read a lower
    /// [`VariablesView::revision`] has missed that change.
    pub admins_revision: u64,
    /// The variables whose admin-set value a deployer has replaced or removed. Each maps to that
    /// deployer, if known.
    pub displaced: BTreeMap<VariableKey, Option<IdentityId>>,
}

/// An interpolation: one text in a version into which variables were substituted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filling {
    /// The name of the service that contains the text. Empty for a text outside of the services.
    pub service: String,
    /// The key path of the text, relative to its service, or to the top of the file if it is in no
    /// service.
    pub path: Vec<String>,
    pub pieces: Vec<TextPiece>,
}

/// A part of an interpolated text: either one variable's value, or the literal text between two
/// variables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextPiece {
    pub text: Redacted<String>,
    pub variable: Option<VariableKey>,
    /// The variable's name in the version's template. It distinguishes two variables with the same
    /// name.
    pub placeholder: String,
    /// Whether the value came from the cluster's stored variables, rather than from the environment
    /// or a file in git.
    pub is_stored: bool,
}

/// A part of a secret's data: either a reference to one variable, or the literal text between two
/// variables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretPiece {
    pub text: Redacted<String>,
    pub variable: Option<VariableKey>,
    /// How many of the following pieces form the variable's default. A value for the variable
    /// replaces those pieces.
    pub default_pieces: u32,
    /// Whether the stack file also uses the variable outside of its secrets.
    pub is_shared: bool,
}

/// The changes that a deployment makes to the [`StackVariables`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenVariables {
    /// The [`VariablesView::revision`] that the client had when it read the files.
    pub revision: u64,
    pub values: Vec<(VariableKey, Option<Redacted<String>>)>,
    pub removed: Vec<VariableKey>,
    pub files: Vec<String>,
    pub secrets: BTreeMap<String, Vec<SecretPiece>>,
    /// The names of the variables that were left blank.
    pub blank: Vec<String>,
    /// The stored values that the version took from the cluster.
    pub used: Vec<(VariableKey, Option<Redacted<String>>)>,
}

/// A user's request to set and remove variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariableEdit {
    pub stack: String,
    /// The env file whose variables are edited. With `None`, each variable is edited wherever the
    /// stack has a variable of that name.
    pub file: Option<String>,
    /// The new values, by variable name. `None` removes the variable.
    pub values: BTreeMap<String, Option<Redacted<String>>>,
}

/// A stack's variables as shown to users who may deploy the stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VariablesView {
    /// Whether the cluster's feature level supports storing variables.
    pub is_available: bool,
    /// The revision of the stored variables, which increases with each change. It is 0 while
    /// nothing is stored.
    pub revision: u64,
    pub values: Vec<(VariableKey, Option<Redacted<String>>, VariableState)>,
    /// The variables whose values were not set by an admin.
    pub by_deployers: BTreeSet<VariableKey>,
    pub files: Vec<String>,
    /// The names of the stack's secrets.
    pub secrets: Vec<String>,
    /// The interpolations of the current version, deduplicated and without their service names.
    /// `None` if there is no version, or its client did not record interpolations.
    pub current: Option<Vec<Filling>>,
    /// Additional interpolations that occur only in earlier versions.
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

/// Concatenates the pieces into the secret's data.
pub fn joined(pieces: &[SecretPiece]) -> String {
    pieces.iter().map(|piece| piece.text.0.as_str()).collect()
}

/// Returns a fingerprint of a secret's data. A client sends it instead of the data, to check
/// whether the cluster has the same data.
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
