//! Manages the floating IPs that this machine owns. The leader assigns each address to a node, and
//! resends its orders every second.
//!
//! * `addresses` adds them to links, and finds and removes them.
//! * `wire` announces an address on its link, and detects other machines that claim it.
//! * `guard` decides when to announce an address, and when to release it without an order from the
//!   leader.
//! * `pause` delays new connections while an address is handed over.
//!
//! Nothing is persisted. The kernel keeps an address while the daemon restarts, and a reboot
//! removes it.

mod addresses;
mod error;
mod guard;
mod pause;
mod wire;

pub use addresses::forget_floating_addresses;
pub use error::FloatingError;

use crate::InstanceTag;
use addresses::{Addresses, Link};
use guard::Guard;
use shoal_model::Version;
use shoal_model::ingress::floating_ip::{
    AddressBinding, AddressOrder, FloatingOrders, FloatingReport, Obstacle, Role,
};
use shoal_model::primitives::error::chain;
use shoal_model::primitives::quote::Quote;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use wire::Wire;

/// For this long after an order was received, an order from an older version of the store is
/// treated as a delayed message. After that, it is assumed to come from a cluster that was
/// restored.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// Carries out the leader's orders about floating IPs. It does nothing until it receives the first
/// order.
#[derive(Clone)]
pub struct FloatingHandle {
    tag: InstanceTag,
    holdings: Arc<Mutex<Holdings>>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct Holdings {
    last_order: Option<(Version, Instant)>,
    guards: BTreeMap<IpAddr, Guard>,
    /// The addresses for which new connections may currently be paused.
    paused: BTreeSet<IpAddr>,
}

impl FloatingHandle {
    /// A handle for the addresses of the daemon with this tag.
    pub fn new(tag: InstanceTag) -> Self {
        Self { tag, holdings: Arc::default(), changes: watch::Sender::new(()) }
    }

    /// Signals whenever the machine has gained or lost a floating IP.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Resumes monitoring the addresses that an earlier daemon has left on links.
    ///
    /// # Errors
    /// Fails if a netlink request fails, or the kernel refuses to open a socket.
    pub async fn resume(&self) -> Result<(), FloatingError> {
        let mut holdings = self.holdings.lock().await;
        let kernel = Addresses::read(&self.tag).await?;
        for (address, index) in kernel.floating() {
            if let Some(link) = kernel.link(index).await?.filter(Link::is_shared) {
                self.guard(&mut holdings, address, &link)?;
            }
        }
        Ok(())
    }

    /// Removes all addresses, because the node is no longer part of its cluster.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn release(&self) -> Result<(), FloatingError> {
        let mut holdings = self.holdings.lock().await;
        *holdings = Holdings::default();
        let kernel = Addresses::read(&self.tag).await?;
        for (address, _) in kernel.floating() {
            kernel.remove(address).await?;
        }
        pause::remove_leftovers(&self.tag).await
    }

    /// Configures exactly the addresses that `orders` assign to this node, and removes all others.
    ///
    /// # Errors
    /// Fails if newer orders have already arrived, or the kernel can't remove an address. A failure
    /// to add an address is returned in the report instead.
    pub async fn obey(&self, orders: &FloatingOrders) -> Result<FloatingReport, FloatingError> {
        let mut holdings = self.holdings.lock().await;
        let is_newer = |(version, at): (Version, Instant)| {
            version > orders.version && at.elapsed() < DELAY_MAX
        };
        if holdings.last_order.is_some_and(is_newer) {
            return Err(FloatingError::Outdated);
        }
        holdings.last_order = Some((orders.version, Instant::now()));
        let role = |address: &IpAddr| orders.addresses.get(address).map(|order| order.role);
        let is_wanted = |address: &IpAddr| role(address).is_some_and(Role::has_address);
        holdings.guards.retain(|address, _| is_wanted(address));
        let kernel = Addresses::read(&self.tag).await?;
        for (address, _) in kernel.floating() {
            if is_wanted(&address) {
                continue;
            }
            kernel.remove(address).await?;
            tracing::info!(%address, "released a floating IP");
            self.changes.send_replace(());
        }
        let mut report = FloatingReport::new();
        for (address, order) in &orders.addresses {
            let obstacle = self.follow(&mut holdings, &kernel, *address, order).await;
            let failed = |err: FloatingError| Some(Obstacle::Failed(Quote::new(chain(&err))));
            report.insert(*address, obstacle.unwrap_or_else(failed));
        }
        // A failure is only logged: pausing new connections merely avoids failed requests, and the
        // address moves without it.
        if let Err(err) = self.pause(&mut holdings, orders).await {
            tracing::warn!(err = %chain(&err), "failed to pause new connections for a hand-over");
        }
        Ok(report)
    }

    /// Carries out the order for one address. Returns the obstacle that prevents it, if any.
    async fn follow(
        &self,
        holdings: &mut Holdings,
        kernel: &Addresses,
        address: IpAddr,
        order: &AddressOrder,
    ) -> Result<Option<Obstacle>, FloatingError> {
        if kernel.is_configured_by_others(address) {
            // An address that something else has configured is an obstacle, unless the order binds
            // it to the loopback device. Providers tell their customers to configure such an
            // address on every machine, and that does no harm.
            return Ok((order.place != AddressBinding::Loopback).then_some(Obstacle::Configured));
        }
        let Some(link) = kernel.link_for(address, &order.place).await? else {
            return Ok(Some(Obstacle::NoLink));
        };
        if !link.is_running {
            return Ok(Some(Obstacle::LinkDown));
        }
        if order.role == Role::Probe && link.is_shared() {
            return Ok(Wire::open(address, &link)?.find_owner().await?.map(Obstacle::Rival));
        }
        if !order.role.has_address() {
            return Ok(None);
        }
        if kernel.add(address, &link).await? {
            tracing::info!(%address, link = %link.name, "took a floating IP");
            holdings.guards.remove(&address);
            self.changes.send_replace(());
        }
        if !link.is_shared() {
            return Ok(None);
        }
        let guard = self.guard(holdings, address, &link)?;
        if let Role::Hold { is_contested } = order.role {
            guard.confirm(is_contested);
        }
        Ok(guard.rival().map(Obstacle::Rival))
    }

    fn guard<'a>(
        &self,
        holdings: &'a mut Holdings,
        address: IpAddr,
        link: &Link,
    ) -> Result<&'a Guard, FloatingError> {
        let guard = match holdings.guards.remove(&address).filter(Guard::is_running) {
            Some(guard) => guard,
            None => Guard::start(self.tag.clone(), address, Wire::open(address, link)?),
        };
        Ok(holdings.guards.entry(address).or_insert(guard))
    }

    /// Starts and ends connection pauses. After starting a new pause, waits for the open
    /// connections to close.
    async fn pause(
        &self,
        holdings: &mut Holdings,
        orders: &FloatingOrders,
    ) -> Result<(), FloatingError> {
        let pauses = |(address, order): &(&IpAddr, &AddressOrder)| match order.role {
            Role::HandOver => true,
            Role::Keep => holdings.paused.contains(*address),
            Role::Probe | Role::StandBy | Role::Hold { .. } => false,
        };
        let wanted: BTreeSet<IpAddr> =
            orders.addresses.iter().filter(pauses).map(|(address, _)| *address).collect();
        if wanted == holdings.paused {
            return Ok(());
        }
        let is_new = !wanted.is_subset(&holdings.paused);
        pause::set(&self.tag, &wanted).await?;
        holdings.paused = wanted;
        if is_new {
            pause::until_idle(&holdings.paused).await;
        }
        Ok(())
    }
}
