//! Tracks the addresses in each network: those in the store, plus new allocations that are not
//! stored yet.
//!
//! Each node uses addresses from blocks that it has leased, so that a new task changes nothing on
//! other nodes. When no block is left, an unused address is moved from another node's lease. Blocks
//! are allocated from the bottom of the range, and virtual IPs from the top.

use super::blocks::{self, SINGLE};
use super::error::AllocationError;
use ipnet::Ipv4Net;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::network::{AddressLease, Endpoint, NetworkAttachment};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Meta, Network, NetworkId, NodeId, Task};
use shoal_store::{State, holds_node, is_reserved};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::Ipv4Addr;

/// A draft of address assignments. [`Addresses::into_actions`] returns the actions that make the
/// leases match it.
pub struct Addresses<'a> {
    state: &'a State,
    networks: BTreeMap<NetworkId, Book<'a>>,
}

impl<'a> Addresses<'a> {
    /// Starts with only the allocations in `state`.
    pub const fn new(state: &'a State) -> Self {
        Self { state, networks: BTreeMap::new() }
    }

    /// Allocates an address in each of `networks` for a task or container on `node`. On failure,
    /// the addresses already allocated are released.
    ///
    /// `seed` selects among the free addresses, so that a just-freed address is rarely reused
    /// immediately.
    ///
    /// # Errors
    /// See [`AllocationError`].
    pub fn endpoints(
        &mut self,
        networks: &[NetworkAttachment],
        node: NodeId,
        seed: u128,
    ) -> Result<Vec<Endpoint>, AllocationError> {
        self.endpoints_after(networks, node, seed, None)
    }

    /// Works like [`Self::endpoints`], but reuses the addresses of `predecessor`, an earlier task
    /// on the same node, if it still has them or they are free.
    ///
    /// # Errors
    /// See [`AllocationError`].
    pub fn endpoints_after(
        &mut self,
        networks: &[NetworkAttachment],
        node: NodeId,
        seed: u128,
        predecessor: Option<&Task>,
    ) -> Result<Vec<Endpoint>, AllocationError> {
        let former = |network_id| {
            predecessor?.endpoints.iter().find(|it| it.network_id == network_id).map(|it| it.ipv4)
        };
        let is_held = predecessor.is_some_and(holds_node);
        let mut given: Vec<Endpoint> = Vec::with_capacity(networks.len());
        for attachment in networks {
            let taken = self.book(attachment.network_id).and_then(|book| {
                let former = former(attachment.network_id);
                let kept = former.filter(|address| is_held || book.reclaim(node, *address));
                Ok((kept.map_or_else(|| book.take(node, seed), Ok)?, book.network))
            });
            match taken {
                Ok((address, network)) => given.push(endpoint(network, address, attachment)),
                Err(err) => {
                    for endpoint in
                        given.iter().filter(|it| !is_held || former(it.network_id).is_none())
                    {
                        self.reverted(endpoint, node);
                    }
                    return Err(err);
                }
            }
        }
        Ok(given)
    }

    /// Gives the requested address to a container on `node`, if it is free.
    ///
    /// # Errors
    /// See [`AllocationError`].
    pub fn fixed(
        &mut self,
        attachment: &NetworkAttachment,
        node: NodeId,
        address: Ipv4Addr,
    ) -> Result<Endpoint, AllocationError> {
        let book = self.book(attachment.network_id)?;
        book.claim(node, address)?;
        Ok(endpoint(book.network, address, attachment))
    }

    /// Allocates a virtual IP. Prefers the highest address that is not in use, leased or recently
    /// freed. Falls back to the address that has been free longest, and then to the highest leased
    /// but unused address.
    ///
    /// # Errors
    /// See [`AllocationError`].
    pub(crate) fn virtual_address(
        &mut self,
        network: NetworkId,
    ) -> Result<Ipv4Addr, AllocationError> {
        self.book(network)?.take_virtual()
    }

    /// Returns the lease changes, ordered so that each is valid once the earlier ones are applied.
    pub fn into_actions(self) -> Vec<StoreAction> {
        let mut shrunk = Vec::new();
        let mut grown = Vec::new();
        for book in self.networks.into_values() {
            for (node_id, draft) in book.leases {
                match draft.change {
                    Change::None => {}
                    Change::Shrunk => shrunk.push(action(book.network.id, node_id, draft)),
                    Change::Grown => grown.push(action(book.network.id, node_id, draft)),
                }
            }
        }
        shrunk.into_iter().chain(grown).collect()
    }

    fn reverted(&mut self, endpoint: &Endpoint, node: NodeId) {
        if let Some(book) = self.networks.get_mut(&endpoint.network_id) {
            book.free_of(node).push(endpoint.ipv4);
            let count = book.free_of(node).len();
            if let Some(rich) = &mut book.rich {
                rich.push((count, Reverse(node)));
            }
        }
    }

    fn book(&mut self, id: NetworkId) -> Result<&mut Book<'a>, AllocationError> {
        let state = self.state;
        let network = state.network(id).ok_or(AllocationError::NoNetwork(id))?;
        Ok(self.networks.entry(id).or_insert_with(|| Book {
            state,
            network,
            leases: BTreeMap::new(),
            free: BTreeMap::new(),
            rich: None,
            moves: false,
            full: false,
            occupied: None,
        }))
    }
}

fn endpoint(network: &Network, ipv4: Ipv4Addr, attachment: &NetworkAttachment) -> Endpoint {
    Endpoint {
        network_id: network.id,
        ipv4,
        ipv6: network.subnets.ipv6_of(ipv4),
        aliases: attachment.aliases.clone(),
    }
}

fn action(network_id: NetworkId, node_id: NodeId, draft: Draft) -> StoreAction {
    let meta = draft.stored;
    if draft.blocks.is_empty() {
        return StoreAction::Remove {
            key: ObjectKey::Lease(network_id, node_id),
            version: meta.map(|meta| meta.version),
        };
    }
    let stored = meta.is_some();
    let lease = Object::Lease(Box::new(AddressLease {
        network_id,
        node_id,
        meta: meta.unwrap_or_default(),
        blocks: draft.blocks,
    }));
    if stored { StoreAction::Update(lease) } else { StoreAction::Create(lease) }
}

/// How a lease differs from the stored one. A lease changes only once per entry, so a draft never
/// both shrinks and grows the same lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Change {
    #[default]
    None,
    Shrunk,
    Grown,
}

/// The planned state of a lease.
#[derive(Debug, Clone, Default)]
struct Draft {
    /// The metadata of the stored lease, if there is one.
    stored: Option<Meta>,
    blocks: BTreeSet<Ipv4Net>,
    change: Change,
}

/// The address allocation of one network.
struct Book<'a> {
    state: &'a State,
    network: &'a Network,
    /// The leases examined so far.
    leases: BTreeMap<NodeId, Draft>,
    /// Leased but unused addresses, for the nodes examined so far.
    free: BTreeMap<NodeId, Vec<Ipv4Addr>>,
    /// Nodes with their number of free addresses, largest first. Built when an address first has to
    /// move between nodes. An entry may be outdated, but every node that can give up an address has
    /// one.
    rich: Option<BinaryHeap<(usize, Reverse<NodeId>)>>,
    /// Whether some node has spare addresses but can't give them up, because its lease has grown in
    /// this draft.
    moves: bool,
    /// No unleased block is left. Within a draft, leased blocks are split but never freed.
    full: bool,
    /// The ranges (first, last) of leased addresses and virtual IPs, computed on first use.
    occupied: Option<Occupied>,
}

/// Sorted, disjoint address ranges, as (first, last).
#[derive(Debug, Clone, Default)]
struct Occupied {
    stretches: BTreeSet<(u32, u32)>,
    /// The total number of addresses in the ranges.
    addresses: u64,
}

impl Occupied {
    fn add(&mut self, block: Ipv4Net) {
        self.add_stretch(ends(block));
    }

    fn add_stretch(&mut self, (first, last): (u32, u32)) {
        if self.stretches.insert((first, last)) {
            self.addresses += u64::from(last - first) + 1;
        }
    }

    fn remove(&mut self, block: Ipv4Net) {
        if self.stretches.remove(&ends(block)) {
            self.addresses -= blocks::size(block);
        }
    }
}

fn ends(block: Ipv4Net) -> (u32, u32) {
    (block.network().to_bits(), block.broadcast().to_bits())
}

impl Book<'_> {
    fn take(&mut self, node: NodeId, seed: u128) -> Result<Ipv4Addr, AllocationError> {
        if self.free_of(node).is_empty() {
            self.grow(node)?;
        }
        let free = self.free_of(node);
        let count = free.len() as u128;
        if count == 0 {
            return Err(self.exhausted());
        }
        // The remainder is less than the length of `free`, so the conversion can't fail.
        let place = usize::try_from(seed % count).unwrap_or(0);
        Ok(free.remove(place))
    }

    /// Reuses an address that the node had before, unless it is in use or leased to another node.
    fn reclaim(&mut self, node: NodeId, address: Ipv4Addr) -> bool {
        if !self.is_occupied(address) {
            return self.claim(node, address).is_ok();
        }
        let free = self.free_of(node);
        free.iter().position(|it| *it == address).map(|index| free.remove(index)).is_some()
    }

    fn claim(&mut self, node: NodeId, address: Ipv4Addr) -> Result<(), AllocationError> {
        let bad = |problem: String| AllocationError::BadAddress {
            network: self.network.spec.name.clone(),
            address,
            problem,
        };
        let subnet = self.network.subnets.ipv4;
        if !subnet.contains(&address) {
            return Err(bad(format!("it is not in the network's subnet {subnet}")));
        }
        if is_reserved(self.network, address) {
            return Err(bad("it is the network, gateway or broadcast address".to_owned()));
        }
        if let Some(holder) = self.holder(address) {
            return Err(AllocationError::AddressTaken {
                network: self.network.spec.name.clone(),
                address,
                holder,
            });
        }
        if self.draft(node).change == Change::Shrunk {
            return Err(self.moving());
        }
        let block = blocks::single(address);
        match self.state.block_of(self.network.id, address) {
            Some((_, holder)) if holder == node => {
                self.free_of(node).retain(|free| *free != address);
                return Ok(());
            }
            Some((_, holder)) if self.state.node(holder).is_none() => {
                return Err(bad(
                    "it was leased to a node that has left: try again once all nodes have been \
                     updated"
                        .to_owned(),
                ));
            }
            Some((_, holder)) => self.take_from(holder, address)?,
            None => {}
        }
        self.lease_more(node, block)?;
        self.free_of(node).retain(|free| *free != address);
        Ok(())
    }

    /// Describes the owner of the address.
    fn holder(&self, address: Ipv4Addr) -> Option<String> {
        let state = self.state;
        if let Some(id) = state.vip_at(self.network.id, address) {
            let service = state.service(id)?;
            return Some(format!("service `{}`", service.spec.name));
        }
        Some(match state.endpoint_at(self.network.id, address)? {
            EndpointId::Task(id) => format!("task `{}`", state.task(id)?.name()),
            EndpointId::Container(id) => format!("container `{}`", state.attachment(id)?.name),
        })
    }

    fn draft(&mut self, node: NodeId) -> &mut Draft {
        let state = self.state;
        let network = self.network.id;
        self.leases.entry(node).or_insert_with(|| {
            let stored = state.lease(network, node);
            Draft {
                blocks: stored.map(|lease| lease.blocks.clone()).unwrap_or_default(),
                stored: stored.map(|lease| lease.meta),
                change: Change::None,
            }
        })
    }

    /// The node's leased but unused addresses, lowest first unless some were returned.
    fn free_of(&mut self, node: NodeId) -> &mut Vec<Ipv4Addr> {
        let state = self.state;
        let network = self.network;
        self.free.entry(node).or_insert_with(|| {
            let lease = state.lease(network.id, node);
            let blocks = lease.iter().flat_map(|lease| &lease.blocks);
            blocks.flat_map(|block| unused(state, network, *block)).collect()
        })
    }

    /// Leases another block to the node.
    fn grow(&mut self, node: NodeId) -> Result<(), AllocationError> {
        if self.draft(node).change == Change::Shrunk {
            return Err(self.moving());
        }
        let block = if self.full { None } else { self.unleased(node) };
        match block {
            Some(block) => self.lease_more(node, block),
            None => {
                self.full = true;
                let (holder, address) = self.spare()?;
                self.take_from(holder, address)?;
                self.lease_more(node, blocks::single(address))
            }
        }
    }

    /// Returns a block that is not leased to any node.
    fn unleased(&mut self, node: NodeId) -> Option<Ipv4Net> {
        let network = self.network;
        let range = network.subnets.range;
        let own = self.draft(node).blocks.iter();
        let own = own.map(|block| blocks::size(*block)).sum();
        let occupied = self.occupied();
        let wanted = blocks::next_block(own, occupied.addresses, blocks::size(range));
        (wanted.max(range.prefix_len())..=SINGLE).find_map(|length| {
            let ordered = occupied.stretches.iter().copied();
            let block = blocks::lowest_free(range, length, ordered)?;
            if is_useful(network, block) {
                return Some(block);
            }
            // Skip the blocks that have only reserved addresses. There are four of them at most.
            let mut others = occupied.stretches.clone();
            loop {
                let block = blocks::lowest_free(range, length, others.iter().copied())?;
                if is_useful(network, block) {
                    return Some(block);
                }
                others.insert(ends(block));
            }
        })
    }

    /// The leased addresses and the virtual IPs.
    fn occupied(&mut self) -> &mut Occupied {
        let state = self.state;
        let network = self.network;
        let leases = &self.leases;
        self.occupied.get_or_insert_with(|| {
            let mut occupied = Occupied::default();
            let stored = state.blocks_in(network.id);
            stored
                .filter(|(_, node)| !leases.contains_key(node))
                .for_each(|(block, _)| occupied.add(block));
            let drafted = leases.values().flat_map(|draft| &draft.blocks);
            drafted.for_each(|block| occupied.add(*block));
            state.vip_stretches(network.id).for_each(|stretch| occupied.add_stretch(stretch));
            occupied
        })
    }

    fn lease_more(&mut self, node: NodeId, block: Ipv4Net) -> Result<(), AllocationError> {
        let state = self.state;
        let network = self.network;
        let moving = self.moving();
        let draft = self.draft(node);
        if draft.change == Change::Shrunk {
            return Err(moving);
        }
        draft.change = Change::Grown;
        draft.blocks.insert(block);
        self.free_of(node).extend(unused(state, network, block));
        self.occupied().add(block);
        Ok(())
    }

    /// Takes an unused address out of the lease of a node.
    fn take_from(&mut self, holder: NodeId, address: Ipv4Addr) -> Result<(), AllocationError> {
        let moving = self.moving();
        let draft = self.draft(holder);
        let leased = draft.blocks.iter().find(|block| block.contains(&address));
        let Some(block) = leased.copied().filter(|_| draft.change != Change::Grown) else {
            return Err(moving);
        };
        let rest = blocks::without(block, blocks::single(address));
        draft.change = Change::Shrunk;
        draft.blocks.remove(&block);
        draft.blocks.extend(&rest);
        self.free_of(holder).retain(|free| *free != address);
        let occupied = self.occupied();
        occupied.remove(block);
        rest.into_iter().for_each(|block| occupied.add(block));
        Ok(())
    }

    /// Returns the highest unused address of the node with the most unused addresses. Nodes that
    /// have left the cluster keep their addresses for a while.
    fn spare(&mut self) -> Result<(NodeId, Ipv4Addr), AllocationError> {
        let mut rich = match self.rich.take() {
            Some(rich) => rich,
            None => {
                self.load_all();
                let present = self.free.iter().filter(|(id, _)| self.state.node(**id).is_some());
                present.map(|(id, free)| (free.len(), Reverse(*id))).collect()
            }
        };
        let found = self.richest(&mut rich);
        self.rich = Some(rich);
        match found {
            Some(found) => Ok(found),
            None if self.moves => Err(self.moving()),
            None => Err(self.exhausted()),
        }
    }

    /// Returns the first node in `rich` whose count is still accurate, with its highest free
    /// address. Skips nodes whose lease has grown in this draft.
    fn richest(
        &mut self,
        rich: &mut BinaryHeap<(usize, Reverse<NodeId>)>,
    ) -> Option<(NodeId, Ipv4Addr)> {
        while let Some((count, Reverse(id))) = rich.pop() {
            let free = self.free.get(&id).map_or(&[][..], |free| free);
            let Some(highest) = free.iter().max().copied() else {
                continue;
            };
            if free.len() != count {
                rich.push((free.len(), Reverse(id)));
                continue;
            }
            if self.leases.get(&id).is_some_and(|lease| lease.change == Change::Grown) {
                self.moves = true;
                continue;
            }
            rich.push((count - 1, Reverse(id)));
            return Some((id, highest));
        }
        None
    }

    fn load_all(&mut self) {
        let nodes: Vec<NodeId> =
            self.state.leases_in(self.network.id).map(|lease| lease.node_id).collect();
        for node in nodes {
            self.free_of(node);
        }
    }

    fn take_virtual(&mut self) -> Result<Ipv4Addr, AllocationError> {
        let address = match self.highest_free().or_else(|| self.longest_free()) {
            Some(address) => address,
            None => {
                let (address, holder) = self.highest_unused().ok_or_else(|| self.exhausted())?;
                self.take_from(holder, address)?;
                address
            }
        };
        self.occupied().add(blocks::single(address));
        Ok(address)
    }

    fn longest_free(&mut self) -> Option<Ipv4Addr> {
        self.network.freed_vips.iter().copied().find(|address| !self.is_occupied(*address))
    }

    /// Whether the address is leased or is a virtual IP.
    fn is_occupied(&mut self, address: Ipv4Addr) -> bool {
        let bits = address.to_bits();
        let below = self.occupied().stretches.range(..=(bits, u32::MAX)).next_back();
        below.is_some_and(|(_, last)| *last >= bits)
    }

    /// Returns the highest address that is not leased, not a virtual IP, and was not freed
    /// recently.
    fn highest_free(&mut self) -> Option<Ipv4Addr> {
        let network = self.network;
        let (first, last) = ends(network.subnets.range);
        let stretches = &self.occupied().stretches;
        let mut stretches = stretches.iter().rev().peekable();
        let mut place = last;
        while place >= first {
            while stretches.next_if(|(start, _)| *start > place).is_some() {}
            let address = Ipv4Addr::from_bits(place);
            match stretches.peek() {
                Some((start, end)) if *end >= place => place = start.checked_sub(1)?,
                _ if is_reserved(network, address) || network.freed_vips.contains(&address) => {
                    place = place.checked_sub(1)?
                }
                _ => return Some(address),
            }
        }
        None
    }

    /// Returns the highest leased but unused address. Nodes that have left the cluster keep their
    /// addresses for a while.
    fn highest_unused(&mut self) -> Option<(Ipv4Addr, NodeId)> {
        self.load_all();
        let range = self.network.subnets.range;
        let present = self.free.iter().filter(|(id, _)| self.state.node(**id).is_some());
        present
            .flat_map(|(id, free)| free.iter().map(|address| (*address, *id)))
            .filter(|(address, _)| range.contains(address))
            .max()
    }

    fn moving(&self) -> AllocationError {
        AllocationError::Moving { network: self.network.spec.name.clone() }
    }

    fn exhausted(&self) -> AllocationError {
        let state = self.state;
        let id = self.network.id;
        let range = self.network.subnets.range;
        let reserved = addresses_reserved(self.network);
        let vips = state.vips_in(id, range).count();
        let resting = state
            .blocks_in(id)
            .filter(|(_, node)| state.node(*node).is_none())
            .map(|(block, _)| blocks::size(block))
            .sum();
        let usable = blocks::size(range) - reserved;
        AllocationError::Exhausted {
            network: self.network.spec.name.clone(),
            range,
            usable,
            endpoints: usable.saturating_sub(vips as u64).saturating_sub(resting),
            nodes: state.leases_in(id).count(),
            vips: vips as u64,
            resting,
        }
    }
}

/// How many addresses of the range are never assigned.
fn addresses_reserved(network: &Network) -> u64 {
    let subnets = &network.subnets;
    let of_gateway = subnets.gateway_ipv6.zip(subnets.ipv6).and_then(|(gateway, subnet)| {
        let place = gateway.to_bits() - subnet.network().to_bits();
        let place = u32::try_from(place).ok()?;
        let bits = subnets.ipv4.network().to_bits().checked_add(place)?;
        Some(Ipv4Addr::from_bits(bits))
    });
    let own = [subnets.ipv4.network(), subnets.ipv4.broadcast(), subnets.gateway];
    let all: BTreeSet<Ipv4Addr> = own.into_iter().chain(of_gateway).collect();
    all.iter().filter(|ipv4_addr| subnets.range.contains(*ipv4_addr)).count() as u64
}

/// Whether the block has an assignable address.
fn is_useful(network: &Network, block: Ipv4Net) -> bool {
    // Four addresses are reserved at most, so a larger block always has an assignable one.
    block.prefix_len() < SINGLE - 2 || addresses(block).any(|it| !is_reserved(network, it))
}

fn addresses(block: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> {
    (block.network().to_bits()..=block.broadcast().to_bits()).map(Ipv4Addr::from_bits)
}

/// The unassigned addresses of a block, lowest first.
fn unused(state: &State, network: &Network, block: Ipv4Net) -> Vec<Ipv4Addr> {
    let mut used = state.endpoints_in(network.id, block).map(|(address, _)| address).peekable();
    addresses(block)
        .filter(|address| {
            while used.next_if(|used| used < address).is_some() {}
            used.peek() != Some(address) && !is_reserved(network, *address)
        })
        .collect()
}
