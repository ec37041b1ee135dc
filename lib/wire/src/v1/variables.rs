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
    /// `pending`: the next deployment applies the value. `unused`: no service and no secret has it.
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
        /// No admin has set the value, so a version that takes it has only a deployer's rights.
        by_deployer: bool,
    }

    /// An interpolation: one string of a version into which variables were substituted.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Filling {
        /// The name of its service. Empty for a text outside of the services.
        service: String,
        /// The keys that lead to it from the service, or else from the top of the file.
        path: Vec<String>,
        pieces: Vec<TextPiece>,
    }

    /// A part of a text: the value of one variable, or what the file has between two of them.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct TextPiece { text: String }
    omitempty {
        variable: Option<VariableKey>,
        /// The variable's name in the version's template, which tells two of one name apart.
        placeholder: String,
        /// The value is the stored one, and neither the environment's nor that of a file in git.
        stored: bool,
    }

    /// A part of a secret's data: the place of one variable, or the text between two of them.
    pub struct SecretPiece {
        text: String,
        variable: Option<VariableKey>,
        /// How many of the next pieces are the variable's default, which a value replaces.
        default_pieces: u32,
        /// The file uses the variable outside of its secrets too.
        shared: bool,
    }

    /// The variables that a version has used.
    pub struct TakenVariables {
        /// The `Revision` with which the files were read. A later change refuses a version that
        /// stores something, unless a deployer has made it and an admin deploys.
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
        /// The values that the version has from the cluster.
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

    /// The variables to set and to remove, all of them or none.
    pub struct VariableEdit {
        /// The values by their names.
        set: BTreeMap<String, String>,
        remove: Vec<String>,
        /// Only in this env file. Null: wherever the stack has each name.
        file: Option<String>,
    }

    /// What the user should know about an edit.
    pub struct VariableNotes { notes: Vec<String> }

    /// The body of [`COMPARE_SECRETS`].
    pub struct SecretFingerprints {
        /// The SHA-256 of the data in hexadecimal digits, by the names of the secrets.
        secrets: BTreeMap<String, String>,
    }
}

impl VariableKey {
    /// The file as users know it.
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
