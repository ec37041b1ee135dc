//! The resources that quotas count, and the limit for each.

const MIB: u64 = 1 << 20;

/// A cluster-wide resource that stacks consume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    Stacks,
    Services,
    Tasks,
    OneOffs,
    Networks,
    Secrets,
    Volumes,
    Routes,
    StoredBytes,
    TaskSpecBytes,
    TaskFileBytes,
    NetworkBytes,
}

impl Measure {
    pub(super) const ALL: [Self; 12] = [
        Self::Stacks,
        Self::Services,
        Self::Tasks,
        Self::OneOffs,
        Self::Networks,
        Self::Secrets,
        Self::Volumes,
        Self::Routes,
        Self::StoredBytes,
        Self::TaskSpecBytes,
        Self::TaskFileBytes,
        Self::NetworkBytes,
    ];

    /// Returns the limit for one quota, and the unit text that follows the number in messages.
    pub(super) const fn share(self) -> (u64, &'static str) {
        match self {
            Self::Stacks => (200, "stacks"),
            Self::Services => (500, "services"),
            Self::Tasks => (1_000, "tasks"),
            Self::OneOffs => (32, "tasks of `svc run`"),
            Self::Networks => (100, "networks"),
            Self::Secrets => (2_000, "secrets and configs"),
            Self::Volumes => (1_000, "volumes"),
            Self::Routes => (500, "routes"),
            Self::StoredBytes => (64 * MIB, "bytes of specs, secrets, configs and versions"),
            Self::TaskSpecBytes => (16 * MIB, "bytes in the specs of all tasks"),
            Self::TaskFileBytes => (64 * MIB, "bytes of mounted secrets and configs"),
            Self::NetworkBytes => (
                4 * MIB,
                "bytes of network state (including the users and pages of each route, and the \
                 aliases of each task)",
            ),
        }
    }
}

/// An amount of each measure.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Footprint([u64; Measure::ALL.len()]);

impl Footprint {
    pub(super) const fn get(&self, measure: Measure) -> u64 {
        self.0[measure as usize]
    }

    pub(super) const fn add(&mut self, measure: Measure, amount: u64) {
        self.0[measure as usize] = self.get(measure).saturating_add(amount);
    }

    /// Keeps the larger amount of each measure.
    pub(super) fn raise_to(&mut self, other: &Self) {
        self.0 = Measure::ALL.map(|measure| self.get(measure).max(other.get(measure)));
    }
}
