//! Collects the refusals of one request. Also contains the rules for names and labels, which apply
//! to all kinds of objects.

use super::neighbours::Neighbours;
use crate::Failure;
use shoal_model::access::allowance::Allowed;
use shoal_model::access::{Access, MissingGrant, Role};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::primitives::error::printable;
use shoal_model::rpc::ErrorCode;
use shoal_model::{Labels, NetworkId, Service, ServiceSpec, is_named_after};
use shoal_store::State;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

/// The maximum number of refusals in one answer. `REFUSAL_CHARS_MAX` bounds the characters of each.
const REFUSALS_MAX: usize = 20;
const REFUSAL_CHARS_MAX: usize = 1_000;

const DENIED: &str = "permission denied: ";

/// Reserved label prefixes. Shoal and Docker's tools act on such labels, or may do so in a later
/// version.
const RESERVED_LABELS: [&str; 2] = ["com.docker.", "shoal."];

/// The context in which specs are checked.
#[derive(Clone, Copy)]
pub(super) enum Occasion<'a> {
    /// The specs are requested by a deployer, or by the leader on a deployer's behalf.
    Request(&'a Access),
    /// The specs are already stored. Only the privileges that they give a container are checked,
    /// not their names or the resources that they have claimed.
    Stored,
}

/// Checks the specs of one stack against the list of what a deployer may set. Each method adds its
/// refusals, and [`Self::finish`] returns them all.
pub(crate) struct Check<'a> {
    pub(super) state: &'a State,
    pub(super) stack: &'a str,
    pub(super) occasion: Occasion<'a>,
    pub(super) allowed: Vec<&'a Allowed>,
    /// The names of the networks that the request declares, by the ids that its services use.
    pub(super) declared_networks: BTreeMap<NetworkId, String>,
    /// How many of the request's networks do not exist yet.
    pub(super) new_networks: usize,
    /// Whether the stack is a preview. The leader drops the backups that a preview declares.
    pub(super) is_preview: bool,
    /// Whether any image is accepted, because an admin has built or resolved the services' images.
    pub(super) takes_any_image: bool,
    /// The source location and the object, used as the prefix of each refusal.
    pub(super) place: String,
    pub(super) subject: String,
    pub(super) refusals: Vec<String>,
    /// Whether any refusal suggests a command with which an admin can allow the setting.
    has_remedy: bool,
    /// The stack's previous specs. Their routes and ports need no grant, unless another stack uses
    /// them.
    pub(super) inherited: Vec<&'a ServiceSpec>,
    /// Set for an automatic rollback: the refusals that also apply to the service's current spec.
    /// They do not block the rollback.
    pub(super) tolerated: Option<Vec<String>>,
    pub(super) neighbours: Neighbours<'a>,
    /// Caches whether the caller's other stacks are locked. Filled on demand.
    pub(super) locks: RefCell<BTreeMap<String, bool>>,
}

impl<'a> Check<'a> {
    /// Creates a check for a request from a deployer of `stack`.
    pub(crate) fn new(state: &'a State, access: &'a Access, stack: &'a str) -> Self {
        Self::on(Occasion::Request(access), state, stack)
    }

    pub(super) fn on(occasion: Occasion<'a>, state: &'a State, stack: &'a str) -> Self {
        Self {
            state,
            stack,
            occasion,
            allowed: state.allowed_to(stack).collect(),
            declared_networks: BTreeMap::new(),
            new_networks: 0,
            is_preview: state.stack_by_name(stack).is_some_and(|found| found.expiry.is_some()),
            takes_any_image: false,
            place: String::new(),
            subject: String::new(),
            refusals: Vec::new(),
            has_remedy: false,
            inherited: Vec::new(),
            tolerated: None,
            neighbours: Neighbours::new(state, stack),
            locks: RefCell::default(),
        }
    }

    /// Records that the request creates the stack as a preview.
    pub(crate) const fn creates_preview(&mut self) {
        self.is_preview = true;
    }

    /// Treats the routes and ports of these specs as belonging to the stack, although no service
    /// currently uses them.
    pub(crate) fn inherits(&mut self, specs: Vec<&'a ServiceSpec>) {
        self.inherited = specs;
    }

    /// Ends the check.
    ///
    /// # Errors
    /// Fails if there are any refusals, with one line for each.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        if self.refusals.is_empty() {
            return Ok(());
        }
        let lines = self.refusals.join("\n") + &self.for_all_previews().unwrap_or_default();
        Err(Failure::new(ErrorCode::PermissionDenied, format!("{DENIED}{lines}")))
    }

    /// Returns a final hint for a preview, because the commands suggested in its refusals would
    /// cover only this preview, not the next one.
    fn for_all_previews(&self) -> Option<String> {
        let Occasion::Request(access) = self.occasion else { return None };
        if !self.is_preview || !self.has_remedy {
            return None;
        }
        let grants = access.grants().iter().filter(|grant| grant.role == Role::Deployer);
        let own = grants.flat_map(|grant| &grant.stacks).filter(|own| own.matches(self.stack));
        let prefixes = own.filter(|own| own.as_str().ends_with('*') && own.as_str() != "*");
        let prefix = prefixes.max_by_key(|own| own.as_str().len())?;
        Some(format!(
            "\nThat command covers only this preview. To cover all previews, replace the stack's \
             name with '{prefix}', and any host name with a wildcard such as \
             '*.preview.example.com'."
        ))
    }

    pub(super) fn begin(&mut self, kind: &str, name: &str) {
        self.subject = format!("{kind} `{name:.100}`");
    }

    pub(super) fn refuse(&mut self, field: &str, problem: impl Display) {
        if self.refusals.len() >= REFUSALS_MAX {
            return;
        }
        let line = format!("{}{}: `{field}`: {problem}", self.place, self.subject);
        let line = printable(&line, REFUSAL_CHARS_MAX);
        let is_tolerated = self.tolerated.as_ref().is_some_and(|lines| lines.contains(&line));
        if !is_tolerated && !self.refusals.contains(&line) {
            self.refusals.push(line);
        }
    }

    /// Like [`Self::refuse`], for a problem whose message includes the command with which an admin
    /// can allow it.
    pub(super) fn refuse_with_remedy(&mut self, field: &str, problem: impl Display) {
        let before = self.refusals.len();
        self.refuse(field, problem);
        self.has_remedy |= self.refusals.len() > before;
    }

    /// Clears the refusals collected so far, and ignores the same refusals from now on.
    pub(super) fn tolerate_refusals(&mut self) {
        self.tolerated = Some(std::mem::take(&mut self.refusals));
        self.has_remedy = false;
    }

    /// Refuses a setting that no grant or exception can allow, if `is_set` is true. `what`
    /// completes the sentence "only an admin can".
    pub(super) fn admins_only(&mut self, is_set: bool, field: &str, what: impl Display) {
        if is_set {
            self.refuse(field, format_args!("only an admin can {what}"));
        }
    }

    /// Refuses a setting unless the stack has an exception for it, and suggests the command that
    /// adds one.
    pub(super) fn require_allowed(&mut self, entry: &Allowed, field: &str, problem: impl Display) {
        if !self.allowed.contains(&entry) {
            let stack = self.stack;
            let hint = format!("an admin can run `shoal stack allow {stack} {entry}`");
            self.refuse_with_remedy(field, format_args!("{problem}: {hint}"));
        }
    }

    pub(super) fn require_grant(&mut self, field: &str, granted: Result<(), MissingGrant>) {
        if let Err(missing) = granted {
            self.refuse_with_remedy(field, missing.reason());
        }
    }

    pub(super) const fn caller(&self) -> Option<&'a Access> {
        match self.occasion {
            Occasion::Request(access) => Some(access),
            Occasion::Stored => None,
        }
    }

    pub(super) const fn is_stored(&self) -> bool {
        matches!(self.occasion, Occasion::Stored)
    }

    /// Whether a service is returning to an earlier spec. In that case, checks that affect no other
    /// stack are skipped.
    pub(super) const fn is_rollback(&self) -> bool {
        self.tolerated.is_some()
    }

    pub(super) fn is_own(&self, stack: Option<&str>) -> bool {
        stack == Some(self.stack)
    }

    /// The stack's service of this name.
    pub(super) fn own_service(&self, name: &str) -> Option<&'a Service> {
        let found = self.state.service_by_name(name).map(|service| &**service);
        found.filter(|service| self.is_own(service.stack()))
    }

    /// Whether a new object of the stack may have this name.
    pub(super) fn is_own_name(&self, name: &str) -> bool {
        is_named_after(name, self.stack) && !self.neighbours.is_of_longer_stack(name)
    }

    /// Whether the name refers to an object of this stack, either now or once it is created.
    /// `holder` is the stack of the existing object with that name, if there is one.
    pub(super) fn is_own_object(&self, name: &str, holder: Option<Option<&str>>) -> bool {
        holder.map_or_else(|| self.is_own_name(name), |stack| self.is_own(stack))
    }

    /// Checks the name of an object that is created or changed.
    pub(super) fn name(&mut self, name: &str, holder: Option<Option<&str>>) {
        if self.is_stored() || self.is_own_object(name, holder) {
            return;
        }
        let stack = self.stack;
        if is_named_after(name, stack) {
            self.refuse("Name", "the name belongs to another stack: choose another");
        } else {
            self.refuse("Name", format_args!("a deployer's names must begin with `{stack}_`"));
        }
    }

    /// Checks that the labels specify this stack.
    pub(super) fn stack_label(&mut self, labels: &Labels) {
        if !self.is_stored() && !self.is_rollback() && !labels.contains_key(STACK_LABEL) {
            let stack = self.stack;
            self.refuse("Labels", format_args!("add the label `{STACK_LABEL}={stack}`"));
        }
    }

    /// Refuses reserved labels, except for those in `harmless` and those that the object already
    /// `has`.
    pub(super) fn labels(
        &mut self,
        field: &str,
        labels: &Labels,
        has: Option<&Labels>,
        harmless: &[&str],
    ) {
        if self.is_stored() || self.is_rollback() {
            return;
        }
        let stack = self.stack;
        for (key, value) in labels {
            if key == STACK_LABEL {
                if value != stack {
                    self.refuse(field, format_args!("`{STACK_LABEL}` must be `{stack}`"));
                }
                continue;
            }
            let lower = key.to_ascii_lowercase();
            let is_new = has.and_then(|has| has.get(key)) != Some(value);
            let is_reserved = RESERVED_LABELS.iter().any(|start| lower.starts_with(start))
                && !harmless.contains(&key.as_str());
            self.admins_only(is_new && is_reserved, field, format_args!("set the label `{key}`"));
        }
    }
}
