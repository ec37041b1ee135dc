//! The receivers of alerts, and silences.

use crate::rules::Rules;
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::monitoring::alert::{Receiver, Silence};

impl Indexed for Receiver {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.spec.name))
    }
}

impl Rules for Receiver {}

impl Indexed for Silence {}

impl Rules for Silence {}

impl State {
    /// The receiver of alerts with this name.
    pub fn receiver_by_name(&self, name: &str) -> Option<&Receiver> {
        self.tables.receivers.by_name(Name::in_cluster(name)).map(|found| &**found)
    }
}
