//! Exceptions (`allowance` in the API): the extra permissions that admins have granted to stacks.

use crate::rules::Rules;
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::access::StackPattern;
use shoal_model::access::allowance::{Allowance, Allowed};

impl Indexed for Allowance {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(self.stacks.as_str()))
    }
}

impl Rules for Allowance {}

impl State {
    /// The exception for exactly this name or prefix.
    pub fn allowance_for(&self, stacks: &StackPattern) -> Option<&Allowance> {
        self.tables.allowances.by_name(Name::in_cluster(stacks.as_str())).map(|found| &**found)
    }

    /// Everything that exceptions allow the stack, whether they match its exact name or a prefix.
    pub fn allowed_to<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a Allowed> {
        let matching = self.allowances().filter(move |allowance| allowance.stacks.matches(stack));
        matching.flat_map(|allowance| &allowance.allowed)
    }
}
