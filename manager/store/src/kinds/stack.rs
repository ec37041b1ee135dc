//! Stacks and their parts. A stack refers only to versions whose parts are all stored, and those
//! parts can't be removed.

use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::DeploymentId;
use shoal_model::stack::variables::StackVariables;
use shoal_model::stack::{Stack, StackPart, StackVersion};
use shoal_model::store::command::{ObjectKey, Rejection};
use std::sync::Arc;

impl Indexed for Stack {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.name))
    }
}

impl Rules for Stack {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        if self.expiry.is_some() != before.expiry.is_some() {
            return Some("an expiry can't be added to or removed from an existing stack");
        }
        (self.name != before.name).then_some("its name can't change")
    }

    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let is_known = |new: &StackVersion| {
            let mut known = before.into_iter().flat_map(Self::versions);
            known.any(|old| (old.deployment_id, old.parts) == (new.deployment_id, new.parts))
        };
        if self
            .versions()
            .all(|version| is_known(version) || state.has_parts_of(&self.name, version))
        {
            return Ok(());
        }
        Err(invalid(ObjectKey::Stack(self.id), "parts of a version are missing"))
    }
}

impl Indexed for StackPart {}

impl Rules for StackPart {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.stack != before.stack).then_some("its stack can't change")
    }

    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let names_it = |version: &StackVersion| version.deployment_id == self.deployment_id;
        if before.is_none() && state.stacks().any(|stack| stack.versions().any(names_it)) {
            let key = ObjectKey::StackPart(self.deployment_id, self.index);
            return Err(invalid(key, "its version is committed already"));
        }
        Ok(())
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        state.version_of(self).map(|_| "a version of its stack needs it")
    }
}

impl Indexed for StackVariables {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.stack))
    }
}

impl Rules for StackVariables {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.stack != before.stack)
            .then_some("the stack that the variables belong to can't change")
    }
}

impl State {
    /// The stored variables of the stack with this name.
    pub fn variables_of(&self, stack: &str) -> Option<&StackVariables> {
        self.tables.all_stack_variables.by_name(Name::in_cluster(stack)).map(|stored| &**stored)
    }

    /// The stack with this name.
    pub fn stack_by_name(&self, name: &str) -> Option<&Stack> {
        self.tables.stacks.by_name(Name::in_cluster(name)).map(|stack| &**stack)
    }

    /// The parts of a deployment, in their order.
    pub fn parts_of(&self, id: DeploymentId) -> impl Iterator<Item = &Arc<StackPart>> {
        self.tables.stack_parts.range((id, u32::MIN)..=(id, u32::MAX))
    }

    /// The stack version that a part belongs to. `None` if the part is not committed yet, or its
    /// version is no longer kept.
    pub fn version_of(&self, part: &StackPart) -> Option<&StackVersion> {
        self.stack_by_name(&part.stack)?
            .versions()
            .find(|version| version.deployment_id == part.deployment_id)
    }

    /// Whether the store has exactly the parts that this version of the stack `name` expects.
    pub(crate) fn has_parts_of(&self, name: &str, version: &StackVersion) -> bool {
        let found =
            self.parts_of(version.deployment_id).map(|part| (part.stack.as_str(), part.index));
        found.eq((0..version.parts).map(|index| (name, index)))
    }
}
