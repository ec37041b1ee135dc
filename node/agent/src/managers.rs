//! The managers that this node trusts.
//!
//! A former manager can sign a certificate for any id. So once the cluster has a former manager,
//! manager lists include each manager's key, and only those keys are trusted. Such a list is
//! *pinned*: it is replaced only by a newer list from one of the listed managers, or by the user.

use shoal_model::Version;
use shoal_model::messages::session::ManagerPeer;
use shoal_transport::Expect;
use std::net::SocketAddr;
use tokio::sync::watch;

pub(crate) struct Managers {
    /// The managers that were specified when the node joined.
    seeds: Vec<ManagerPeer>,
    known: watch::Sender<Known>,
}

/// A list of managers, and the store version at which it was current.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    /// The managers, with the last known leader first.
    pub(crate) list: Vec<ManagerPeer>,
    pub(crate) as_of: Version,
}

impl Managers {
    pub(crate) fn new(seeds: Vec<ManagerPeer>) -> Self {
        Self { seeds, known: watch::Sender::default() }
    }

    pub(crate) fn known(&self) -> Known {
        self.known.borrow().clone()
    }

    /// Returns the known managers. The list is empty until this node has received a list from a
    /// manager.
    pub(crate) fn list(&self) -> Vec<ManagerPeer> {
        self.known.borrow().list.clone()
    }

    /// Signals each change of the list.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Known> {
        self.known.subscribe()
    }

    /// Replaces the list of managers with a list from the leader or from the user. An empty list is
    /// ignored, because it would leave this node with no manager to contact.
    pub(crate) fn replace(&self, list: Vec<ManagerPeer>, as_of: Version) {
        if !list.is_empty() {
            let new = Known { list, as_of };
            self.known.send_if_modified(|known| std::mem::replace(known, new).list != known.list);
        }
    }

    /// Applies a list of managers from a manager that is not the leader. If that manager lags, its
    /// list is older than this node's. An older list may include a former manager, so it is ignored
    /// if this node's list is pinned. It may also omit every working manager, so if this node's
    /// list is not pinned, the two lists are merged.
    pub(crate) fn redirect(&self, mut list: Vec<ManagerPeer>, as_of: Version) {
        let known = self.known();
        if as_of >= known.as_of {
            self.replace(list, as_of);
        } else if is_pinned(&self.candidates()) {
            tracing::debug!("ignoring an outdated manager list from a lagging manager");
        } else if is_pinned(&list) {
            // A cluster never goes back from pinned to unpinned lists, so this pinned list can't be
            // older than ours. Its version is lower because the cluster was restored from a backup,
            // and is reusing version numbers.
            self.replace(list, as_of);
        } else {
            add_missing(&mut list, &known.list);
            self.replace(list, known.as_of);
        }
    }

    pub(crate) fn put_first(&self, leader: SocketAddr) {
        self.known.send_if_modified(|Known { list, .. }| {
            let place = list.iter().position(|manager| manager.addr == leader).unwrap_or(0);
            if place > 0 {
                list[..=place].rotate_right(1);
            }
            place > 0
        });
    }

    /// Returns the manager addresses to try when opening a session, with the last known leader
    /// first.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.candidates().iter().map(|manager| manager.addr).collect()
    }

    /// Returns the identity that the manager at one of the [`Self::addresses`] must prove.
    pub(crate) fn expect_at(&self, addr: SocketAddr) -> Expect {
        let all = self.candidates();
        // The list may have changed since the address was taken from it, so an unknown address
        // falls back to the first entry.
        let entry = all.iter().find(|manager| manager.addr == addr).or(all.first());
        entry.map_or(Expect::AnyManager, Expect::listed)
    }

    fn candidates(&self) -> Vec<ManagerPeer> {
        let mut all = self.list();
        if !is_pinned(&all) {
            add_missing(&mut all, &self.seeds);
        }
        all
    }
}

/// Appends each manager in `others` whose address is not yet in `list`.
fn add_missing(list: &mut Vec<ManagerPeer>, others: &[ManagerPeer]) {
    for other in others {
        if list.iter().all(|manager| manager.addr != other.addr) {
            list.push(other.clone());
        }
    }
}

fn is_pinned(list: &[ManagerPeer]) -> bool {
    list.iter().any(|manager| manager.key.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::NodeId;

    fn peer(number: u8, has_key: bool) -> ManagerPeer {
        let node_id = NodeId::from_bits(number.into());
        let key = has_key.then_some([number; 32]);
        ManagerPeer { node_id, addr: ([10, 0, 0, number], 2377).into(), key }
    }

    #[test]
    fn neither_a_seed_nor_a_lagging_manager_brings_a_former_manager_back() {
        let former = peer(1, false);
        let present = peer(2, true);
        let managers = Managers::new(vec![former.clone()]);
        assert_eq!(managers.expect_at(former.addr), Expect::AnyManager);
        managers.replace(vec![present.clone()], Version(9));
        managers.redirect(vec![former.clone(), peer(2, false)], Version(8));
        assert_eq!(managers.addresses(), [present.addr]);
        assert_eq!(managers.expect_at(former.addr), Expect::exactly(&present));
        managers.redirect(vec![peer(3, true), present], Version(10));
        assert_eq!(managers.addresses().len(), 2);
    }

    #[test]
    fn a_lagging_manager_makes_a_node_forget_no_manager() {
        let [first, second, third, fourth] = [1, 2, 3, 4].map(|number| peer(number, false));
        let managers = Managers::new(vec![first.clone()]);
        managers.replace(vec![second.clone(), third.clone(), first.clone()], Version(9));
        // Simulate the first manager losing its log and replaying old entries, from when it was the
        // only manager. Its stale list must not remove the other managers.
        for version in [2, 3] {
            managers.redirect(vec![first.clone()], Version(version));
            assert_eq!(managers.list(), [first.clone(), second.clone(), third.clone()]);
        }
        // A lagging manager may still know the new leader, so its stale list is merged in.
        managers.redirect(vec![fourth.clone(), first.clone()], Version(4));
        assert_eq!(managers.list(), [fourth.clone(), first, second, third]);
        managers.redirect(vec![fourth.clone()], Version(9));
        assert_eq!(managers.list(), [fourth]);
    }

    #[test]
    fn a_pinned_list_replaces_one_without_keys_whatever_its_version() {
        let managers = Managers::new(Vec::new());
        managers.replace(vec![peer(1, false)], Version(9));
        managers.redirect(vec![peer(2, true)], Version(3));
        assert_eq!(managers.list(), [peer(2, true)]);
    }
}
