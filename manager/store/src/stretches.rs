//! Sets of addresses as ranges, so that a search for a free address skips thousands of neighbours
//! at once.

use imbl::OrdMap;
use shoal_model::NetworkId;
use std::net::Ipv4Addr;

/// The last address of each range, keyed by network and first address. Adjacent ranges are always
/// merged, so the value does not depend on the order in which addresses were added.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Stretches(OrdMap<(NetworkId, u32), u32>);

impl Stretches {
    pub(crate) fn insert(&mut self, network: NetworkId, address: Ipv4Addr) {
        let address = address.to_bits();
        if self.around(network, address).is_some() {
            return;
        }
        let below = address.checked_sub(1).and_then(|below| self.around(network, below));
        let above = address.checked_add(1).and_then(|above| self.0.remove(&(network, above)));
        let first = below.map_or(address, |(first, _)| first);
        self.0.insert((network, first), above.unwrap_or(address));
    }

    pub(crate) fn remove(&mut self, network: NetworkId, address: Ipv4Addr) {
        let address = address.to_bits();
        let Some((first, last)) = self.around(network, address) else { return };
        self.0.remove(&(network, first));
        if first < address {
            self.0.insert((network, first), address - 1);
        }
        if address < last {
            self.0.insert((network, address + 1), last);
        }
    }

    /// The first and last address of each range in a network, lowest first.
    pub(crate) fn of(&self, network: NetworkId) -> impl Iterator<Item = (u32, u32)> {
        let own = self.0.range((network, u32::MIN)..=(network, u32::MAX));
        own.map(|((_, first), last)| (*first, *last))
    }

    fn around(&self, network: NetworkId, address: u32) -> Option<(u32, u32)> {
        let (&(of, first), &last) = self.0.get_prev(&(network, address))?;
        (of == network && address <= last).then_some((first, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn stretches_hold_exactly_the_addresses_and_never_touch(
            steps in prop::collection::vec((0_u128..2, -6_i32..6, any::<bool>()), 0..60),
        ) {
            let (mut stretches, mut plain) = (Stretches::default(), BTreeSet::new());
            for (network, offset, is_added) in steps {
                // The offset wraps around zero, so the test covers both the lowest and the highest
                // IPv4 addresses.
                let (network, bits) = (NetworkId::from_bits(network), 0_u32.wrapping_add_signed(offset));
                if is_added {
                    stretches.insert(network, Ipv4Addr::from_bits(bits));
                    plain.insert((network, bits));
                } else {
                    stretches.remove(network, Ipv4Addr::from_bits(bits));
                    plain.remove(&(network, bits));
                }
                let own = Vec::from_iter(plain.iter().filter(|it| it.0 == network).map(|it| it.1));
                let wanted = own.chunk_by(|one, next| one + 1 == *next);
                let wanted = Vec::from_iter(wanted.map(|all| (all[0], all[all.len() - 1])));
                prop_assert_eq!(Vec::from_iter(stretches.of(network)), wanted);
            }
        }
    }
}
