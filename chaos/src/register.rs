//! The states in which a client may find a service after writes, some with an unknown outcome.
//!
//! Each update specifies the version that it is based on, so a superseded update can't take effect.
//! After an acknowledged write, the only possible states are that write and the later ones with an
//! unknown outcome.

use shoal_model::service::history::Rollout;
use shoal_model::{Service, ServiceSpec};

/// The values that are possible, oldest first; `None`: the service does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Register {
    possible: Vec<Option<ServiceSpec>>,
    /// Whether a removal was attempted. It may still take effect, so the client sends no further
    /// writes.
    leaving: bool,
    /// A fault has made a program of the service fail.
    has_crashed: bool,
}

impl Default for Register {
    fn default() -> Self {
        Self { possible: vec![None], leaving: false, has_crashed: false }
    }
}

impl Register {
    /// A write was acknowledged.
    pub fn acknowledged(&mut self, value: Option<ServiceSpec>) {
        self.possible = vec![value];
    }

    /// A write may have taken effect, or may do so later.
    pub fn unknown(&mut self, value: Option<ServiceSpec>) {
        self.possible.push(value);
    }

    /// Records that a removal is being attempted.
    pub fn leave(&mut self) {
        self.leaving = true;
    }

    /// A fault has made a program of the service fail.
    pub fn crashed(&mut self) {
        self.has_crashed = true;
    }

    /// Whether a removal was tried.
    pub fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Whether the service was definitely created, and has not been removed.
    pub fn is_present(&self) -> bool {
        !self.leaving && self.possible.iter().all(Option::is_some)
    }

    /// Whether the service definitely does not exist.
    pub fn is_gone(&self) -> bool {
        self.possible.iter().all(Option::is_none)
    }

    /// Records that a linearizable read returned `value`. Returns false if that result is
    /// impossible.
    pub fn read(&mut self, value: Option<&Service>) -> bool {
        let Some(place) = self.place(value) else {
            return false;
        };
        self.possible.drain(..place);
        true
    }

    /// Whether `value` may be found.
    pub fn allows(&self, value: Option<&Service>) -> bool {
        self.place(value).is_some()
    }

    fn place(&self, value: Option<&Service>) -> Option<usize> {
        let written = value.map(|service| self.rolled_back(service).unwrap_or(&service.spec));
        self.possible.iter().position(|one| one.as_ref() == written)
    }

    /// Returns the spec that the leader has legitimately rolled back, if any. A service with a
    /// route is rolled back when a new task crashes (docs/reference/updates.md), and its history
    /// then shows the write as failed. A node or network fault never justifies a rollback.
    fn rolled_back<'a>(&self, service: &'a Service) -> Option<&'a ServiceSpec> {
        let last = service.history.earlier.last()?;
        let had_reason = self.has_crashed && !last.spec.routes.is_empty();
        (had_reason && last.rollout == Rollout::Failed).then_some(&*last.spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{ServiceId, Timestamp, testing};

    fn spec(name: &str) -> Option<ServiceSpec> {
        Some(service(name).spec)
    }

    fn service(name: &str) -> Service {
        let routes = vec![crate::specs::route("shop.test")];
        let spec = ServiceSpec { name: name.to_owned(), routes, ..ServiceSpec::default() };
        testing::service(ServiceId::from_bits(1), spec)
    }

    #[test]
    fn only_a_crash_and_a_failed_version_excuse_a_write_that_is_gone() {
        let mut register = Register::default();
        register.acknowledged(spec("b"));
        let mut rolled_back = service("b");
        rolled_back.set_spec(service("a").spec, true, Timestamp::default());
        assert!(!register.allows(Some(&rolled_back)));
        register.crashed();
        assert!(register.allows(Some(&rolled_back)));
        assert!(!register.allows(Some(&service("a"))));
    }

    #[test]
    fn an_acknowledged_write_rules_out_what_was_before() {
        let mut register = Register::default();
        register.unknown(spec("a"));
        assert!(register.allows(None) && register.allows(Some(&service("a"))));
        register.acknowledged(spec("b"));
        assert!(!register.allows(None) && !register.allows(Some(&service("a"))));
        assert!(register.allows(Some(&service("b"))) && register.is_present());
    }

    #[test]
    fn a_read_rules_out_what_is_older() {
        let mut register = Register::default();
        register.acknowledged(spec("a"));
        register.unknown(spec("b"));
        assert!(register.read(Some(&service("a"))));
        assert!(register.read(Some(&service("b"))));
        assert!(!register.read(Some(&service("a"))), "a read went back");
    }
}
