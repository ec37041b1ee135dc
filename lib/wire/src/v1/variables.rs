//! The variables that the cluster stores for a stack.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};
use std::collections::BTreeMap;

pub const VARIABLES: Endpoint<StackVariables> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/variables",
    "Returns the stored variables of a stack, and the interpolations of its versions. The stack \
     need not exist.",
);
pub const EDIT_VARIABLES: Endpoint<VariableNotes, (), VariableEdit> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/variables",
    "Sets and removes stored variables. No service changes before the stack's next deployment.",
);
pub const COMPARE_SECRETS: Endpoint<Vec<String>, (), SecretFingerprints> = Endpoint::new(
    Method::Post,
    "/stacks/{name}/compare-secrets",
    "Returns the names of the stack's secrets whose data differs from the caller's.",
);

words! {
    /// The state of a stored variable. `pending`: the next deployment applies the value. `unused`:
    /// no service or secret uses it.
    pub enum VariableState { Deployed = "deployed", Pending = "pending", Unused = "unused" }
}

objects! {
    /// Names one variable of a stack.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct VariableKey {
        /// The path of an `env_file` in the project. Empty for a variable that fills in `${NAME}`.
        file: String,
        name: String,
    }

    /// The variables of a stack, as shown to those who may deploy it.
    pub struct StackVariables {
        /// False until the cluster has the feature level to store variables.
        available: bool,
        /// Grows with each change.
        revision: u64,
        variables: Vec<StoredVariable>,
        /// The env files that are stored.
        files: Vec<String>,
        /// The names of the stack's secrets.
        secrets: Vec<String>,
        /// The interpolations of the current version, each once and without its service. Null if
        /// there is no version, or if its client has not recorded any.
        current: Option<Vec<Filling>>,
        /// The additional interpolations of earlier versions.
        earlier: Vec<Filling>,
    }

    /// A variable that the cluster stores.
    pub struct StoredVariable {
        key: VariableKey,
        /// Null if only secrets use it.
        value: Option<String>,
        state: VariableState,
    }
    omitempty {
        /// The value was not set by an admin, so a version that uses it has only a deployer's
        /// rights.
        by_deployer: bool,
    }

    /// An interpolation: one string of a version into which variables were substituted.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Filling {
        /// The name of its service. Empty for a text outside of the services.
        service: String,
        /// The path of keys to the string, starting at its service, or else at the top of the file.
        path: Vec<String>,
        pieces: Vec<TextPiece>,
    }

    /// A part of an interpolated string: the value of one variable, or the literal text between two
    /// variables.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct TextPiece { text: String }
    omitempty {
        variable: Option<VariableKey>,
        /// The variable's name in the version's template. It distinguishes two variables that have
        /// the same name.
        placeholder: String,
        /// The value comes from the cluster's stored variables, and not from the environment or a
        /// file in git.
        stored: bool,
    }

    /// A part of a secret's data: a reference to one variable, or the literal text between two
    /// variables.
    pub struct SecretPiece {
        text: String,
        variable: Option<VariableKey>,
        /// The number of following pieces that make up the variable's default. They are replaced if
        /// the variable has a value.
        default_pieces: u32,
        /// The file uses the variable outside of its secrets too.
        shared: bool,
    }

    /// The variables that a version has used.
    pub struct TakenVariables {
        /// The `Revision` of the stored variables when the files were read. If they have changed
        /// since, a version that stores variables is rejected, unless a deployer made the change
        /// and an admin is deploying.
        revision: u64,
        /// The variables to store.
        values: Vec<TakenVariable>,
        removed: Vec<VariableKey>,
        /// The env files whose variables are all stored.
        files: Vec<String>,
        /// How variables make up the data of secrets, by the secrets' names. It is never returned.
        secrets: BTreeMap<String, Vec<SecretPiece>>,
        /// The names of the variables that were left blank.
        blank: Vec<String>,
        /// The stored values that the version uses.
        used: Vec<TakenVariable>,
        fillings: Vec<Filling>,
        /// The resolved file with placeholders in place of the values. Empty if it has none.
        template: String,
    }

    /// A variable that a deployment stores or uses.
    pub struct TakenVariable {
        key: VariableKey,
        /// Null if only secrets use it.
        value: Option<String>,
    }

    /// The variables to set and to remove, in one atomic change.
    pub struct VariableEdit {
        /// The values by their names.
        set: BTreeMap<String, String>,
        remove: Vec<String>,
        /// Change the variables only in this env file. If null, each is changed wherever the stack
        /// has that name.
        file: Option<String>,
    }

    /// Notes for the user about an edit of variables.
    pub struct VariableNotes { notes: Vec<String> }

    /// The body of [`COMPARE_SECRETS`].
    pub struct SecretFingerprints {
        /// The SHA-256 of the data in hexadecimal digits, by the names of the secrets.
        secrets: BTreeMap<String, String>,
    }
}

impl VariableKey {
    /// Returns the file name to show to users: the path of the env file, or else `.env`.
    pub fn shown_file(&self) -> &str {
        if self.file.is_empty() { ".env" } else { &self.file }
    }
}

impl Filling {
    /// The whole text.
    pub fn text(&self) -> String {
        self.pieces.iter().map(|piece| piece.text.as_str()).collect()
    }

    /// The pieces that are values of variables.
    pub fn variables(&self) -> impl Iterator<Item = (&VariableKey, &TextPiece)> {
        self.pieces.iter().filter_map(|piece| Some((piece.variable.as_ref()?, piece)))
    }
}

impl StackVariables {
    /// The values that the current version was deployed with.
    pub fn deployed(&self) -> BTreeMap<&VariableKey, &TextPiece> {
        self.current.iter().flatten().flat_map(Filling::variables).collect()
    }
}
