//! Tracks which container owns each address. All local networks share one address space, so two
//! networks on the same layer 2 segment never allocate the same address.

use super::object::Pool;
use super::subnets::addresses;
use shoal_model::ContainerId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a freed address is skipped during allocation. Reusing it earlier would mean waiting for
/// its old interface to be removed.
const REST: Duration = Duration::from_secs(1);

/// How full a pool is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolUsage {
    /// The addresses in use in the subnet, including reserved ones.
    pub in_use: u64,
    /// The free addresses in the range. The count saturates.
    pub available: u64,
}

#[derive(Debug, Default)]
pub(super) struct Ipam {
    pub(super) reserved: BTreeSet<IpAddr>,
    taken: BTreeMap<IpAddr, ContainerId>,
    /// For each free address that was in use before, its last owner and the time of its release.
    former: BTreeMap<IpAddr, (ContainerId, Instant)>,
}

impl Ipam {
    pub(super) fn is_free(&self, address: IpAddr) -> bool {
        !self.taken.contains_key(&address) && !self.reserved.contains(&address)
    }

    pub(super) fn holder(&self, address: IpAddr) -> Option<ContainerId> {
        self.taken.get(&address).copied()
    }

    /// Returns the lowest free address that no other container has just released, or else any free
    /// address.
    pub(super) fn choose(
        &self,
        pool: &Pool,
        container: ContainerId,
        now: Instant,
    ) -> Option<IpAddr> {
        let free = || {
            addresses(pool.range.unwrap_or(pool.subnet)).filter(|address| self.is_free(*address))
        };
        let rested = |address: &IpAddr| {
            self.former
                .get(address)
                .is_none_or(|(last, left)| *last == container || now >= *left + REST)
        };
        free().find(rested).or_else(|| free().next())
    }

    pub(super) fn take(&mut self, address: IpAddr, container: ContainerId) {
        self.former.remove(&address);
        self.taken.insert(address, container);
    }

    pub(super) fn release(&mut self, address: IpAddr, container: ContainerId, now: Instant) {
        if self.holder(address) == Some(container) {
            self.taken.remove(&address);
            self.former.insert(address, (container, now));
        }
    }

    /// Forgets the former owners of the pool's addresses, once its network is gone.
    pub(super) fn forget(&mut self, pool: &Pool) {
        self.former.retain(|address, _| !pool.subnet.contains(address));
    }

    pub(super) fn usage(&self, pool: &Pool) -> PoolUsage {
        let used = |net: ipnet::IpNet| {
            let all = net.network()..=net.broadcast();
            (self.taken.range(all.clone()).count() + self.reserved.range(all).count()) as u64
        };
        let range = pool.range.unwrap_or(pool.subnet);
        let size = 1u128 << (range.max_prefix_len() - range.prefix_len()).min(127);
        PoolUsage {
            in_use: used(pool.subnet),
            available: size.saturating_sub(used(range).into()).try_into().unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freed_address_rests_unless_its_holder_returns_or_it_is_the_last() {
        let id = |byte| ContainerId::from_bytes([byte; 32]);
        let at = |last| IpAddr::from([10, 0, 0, last]);
        let pool = Pool::of("10.0.0.0/30".parse().unwrap());
        let mut ipam = Ipam { reserved: pool.reserved().into_iter().collect(), ..Ipam::default() };
        let now = Instant::now();
        ipam.take(at(1), id(1));
        ipam.release(at(1), id(1), now);
        assert_eq!(ipam.choose(&pool, id(1), now), Some(at(1)));
        assert_eq!(ipam.choose(&pool, id(2), now), Some(at(2)));
        assert_eq!(ipam.choose(&pool, id(2), now + REST), Some(at(1)));
        ipam.take(at(2), id(2));
        assert_eq!(ipam.choose(&pool, id(3), now), Some(at(1)));
        ipam.take(at(1), id(3));
        ipam.release(at(1), id(1), now);
        assert_eq!(ipam.choose(&pool, id(4), now), None);
        assert_eq!(ipam.usage(&pool), PoolUsage { in_use: 4, available: 0 });
    }
}
