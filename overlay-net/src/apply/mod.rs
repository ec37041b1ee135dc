//! Applies a plan to the kernel.
//!
//! [`DataPlane`] owns the packet filter's table, the tunnel, and every route, neighbour and rule of
//! the overlay on one host. Links, routes and similar objects are read from the kernel each time
//! and compared as sets. For the packet filter, the last applied model is cached, and the whole
//! table is replaced if the kernel may differ from it. Applying a plan is idempotent. A change that
//! affects only services and tasks is applied without examining the unchanged ones. Only objects
//! with our tag or our origin are ever removed.

mod attach;
mod diff;
mod error;
mod interface;
mod kernel;
mod rules;
mod sources;

pub use error::ApplyError;
pub use interface::InterfaceSpec;

use crate::local::LocalNetError;
use crate::local::firewall::FirewallController;
use crate::local::netns::connect;
use crate::metrics::Traffic;
use crate::nft::{self, Batch, FAMILY_INET, Model};
use crate::plan::{self, Attached, AttachedInterface, LinkNames, MemberIndex, Plan, PlanInput};
use crate::ports::HostPort;
use crate::probe::Outlook;
use crate::{InstanceTag, conntrack};
use kernel::Kernel;
use shoal_model::messages::netstate::NetState;
use shoal_model::{ContainerId, NodeId};
use shoal_spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Settings for opening a data plane.
#[derive(Debug, Clone)]
pub struct DataPlaneOptions {
    /// The tag that marks this instance's kernel objects.
    pub instance: InstanceTag,
    pub node_id: NodeId,
    pub member_index: MemberIndex,
    /// Link group of the overlay links of the whole cluster.
    pub group: u32,
    /// The alias of the mesh device and the tunnel.
    pub alias: String,
    /// UDP ports of daemons, which no container may reach at any node's address.
    pub daemon_ports: BTreeSet<u16>,
    /// MTU of the mesh's device in bytes.
    pub mesh_mtu: u32,
}

/// The inputs from which this node computes its plan: the cluster's network state, and what the
/// node has observed locally.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// The state received from the managers.
    pub state: Arc<NetState>,
    /// Nodes that do not answer.
    pub suspects: Arc<BTreeSet<NodeId>>,
    /// Nodes in the same network namespace.
    pub siblings: Arc<BTreeSet<NodeId>>,
    /// Whether the node has a live lease.
    pub leased: bool,
    /// Published ports that another process on the host already uses.
    pub taken_ports: Arc<BTreeSet<HostPort>>,
    /// The path MTU in bytes for each node whose path MTU is lower than the mesh device's MTU.
    pub narrow: Arc<BTreeMap<NodeId, u32>>,
}

impl View {
    /// Like [`NetState::changed_parts`], but `None` if any other field of the view has changed,
    /// because those fields affect all services.
    fn changed_parts(&self, before: &Self) -> Option<[NetState; 2]> {
        let Self { state, suspects, siblings, leased, taken_ports, narrow } = self;
        let knows_the_same = (suspects, siblings, leased, taken_ports, narrow)
            == (
                &before.suspects,
                &before.siblings,
                &before.leased,
                &before.taken_ports,
                &before.narrow,
            );
        knows_the_same.then(|| state.changed_parts(&before.state))?
    }
}

/// A summary of the work done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Report {
    /// Changes of links, addresses, routes, neighbours and rules.
    pub link_changes: usize,
    /// Whether the packet filter changed.
    pub filter_changed: bool,
    /// The number of conntrack entries that were deleted.
    pub connections_forgotten: usize,
    /// Whether the whole conntrack table was scanned to find the entries to delete.
    pub connections_walked: bool,
}

impl Report {
    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Manages the overlay network's kernel state on one host. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DataPlane {
    options: Arc<DataPlaneOptions>,
    names: Arc<LinkNames>,
    kernel: Kernel,
    firewall: Option<FirewallController>,
    in_force: Arc<Mutex<InForce>>,
    session: Arc<parking_lot::Mutex<nft::Session>>,
}

#[derive(Debug, Default)]
struct InForce {
    attached: Attached,
    view: View,
    /// The packet filter in force. `None` means that it is unknown, so the whole table is written.
    filter: Option<Model>,
    /// Whether the complete plan for `view` and `attached` has been applied to the kernel.
    is_whole: bool,
    /// The value of [`Plan::ipv6`] in the last plan that was applied in full.
    ipv6: bool,
    /// The flow targets of the last plan, or `None` before the first one.
    flow_targets: Option<plan::FlowTargets>,
    /// The value of the UDP flow counter before the last conntrack scan. It is set only if that
    /// scan found no load-balanced UDP flow.
    idle_udp_count: Option<u64>,
    /// The destinations of the UDP flows that were not load-balanced, if the conntrack table was
    /// read since the last whole plan was applied.
    direct_udp: Option<BTreeSet<IpAddr>>,
}

impl DataPlane {
    /// Opens the data plane of the calling thread's network namespace. Does not change the kernel
    /// yet.
    ///
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if no netlink socket can be opened.
    pub fn open(options: DataPlaneOptions) -> Result<Self, ApplyError> {
        let netlink = connect().map_err(|err| LocalNetError::Namespace {
            action: "open netlink in",
            path: PathBuf::from("/proc/self/ns/net"),
            err,
        })?;
        let names = LinkNames::of(&options.instance);
        Ok(Self {
            kernel: Kernel::new(
                netlink,
                options.member_index,
                options.group,
                options.alias.clone(),
            ),
            options: Arc::new(options),
            names: Arc::new(names),
            firewall: None,
            in_force: Arc::default(),
            session: Arc::default(),
        })
    }

    /// Makes the data plane sync with the host's `firewall` before it rewrites its whole table, as
    /// it must after `nft flush ruleset`.
    pub fn behind(self, firewall: Option<FirewallController>) -> Self {
        Self { firewall, ..self }
    }

    /// The names of this data plane's devices.
    pub fn names(&self) -> &LinkNames {
        &self.names
    }

    /// Marks this member's devices, so that other daemons see that its index is taken.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn claim(&self) -> Result<(), ApplyError> {
        self.kernel.claim(&self.names).await
    }

    fn input<'a>(&'a self, view: &'a View, attached: &'a Attached) -> PlanInput<'a> {
        PlanInput {
            tag: &self.options.instance,
            member_index: self.options.member_index,
            group: self.options.group,
            siblings: &view.siblings,
            state: &view.state,
            outlook: Outlook {
                node_id: self.options.node_id,
                suspects: &view.suspects,
                leased: view.leased,
            },
            attached,
            taken_ports: &view.taken_ports,
            daemon_ports: &self.options.daemon_ports,
            mesh_mtu: self.options.mesh_mtu,
            narrow: &view.narrow,
        }
    }

    /// The peers that the mesh must have for a view.
    pub fn peers(&self, view: &View) -> BTreeMap<NodeId, plan::PeerPlan> {
        plan::peers(&self.input(view, &Attached::new()))
    }

    /// Reconciles the kernel with the view. A failed step does not stop the other steps, and is
    /// retried by the next call.
    ///
    /// # Errors
    /// The first failure.
    pub async fn apply(&self, view: &View) -> Result<Report, ApplyError> {
        let mut in_force = self.in_force.lock().await;
        let plan = plan::plan(&self.input(view, &in_force.attached));
        let before = std::mem::replace(&mut in_force.view, view.clone());
        let mut report = Report::default();
        (in_force.is_whole, in_force.ipv6) = (false, plan.ipv6);
        in_force.direct_udp = None;
        // Routes are applied first, then the filter rules that send traffic over them. No conntrack
        // entry is deleted until both are in place.
        let linked = self.kernel.apply(&plan).await;
        let filtered = self.apply_filter(&mut in_force, &plan).await;
        report.filter_changed = filtered?;
        report.link_changes = linked?;
        in_force.is_whole = true;
        let mut forget = plan.flow_targets.forgotten_since(in_force.flow_targets.as_ref());
        if !view.siblings.is_empty() {
            // Connections in a network that this node has left are kept, because they may belong to
            // a sibling (another node in the same network namespace).
            let networks = before.state.networks.values();
            for left in networks.filter(|network| !view.state.networks.contains_key(&network.id)) {
                forget.spare(&left.subnets);
            }
        }
        // The new targets are recorded first, so that a failed conntrack flush is not repeated: by
        // then its addresses may belong to new tasks.
        in_force.flow_targets = Some(plan.flow_targets);
        self.forget(&mut in_force, forget, &mut report).await?;
        Ok(report)
    }

    /// Like [`Self::apply`], but incremental: the cost is proportional to the services and tasks
    /// that differ from the last view. Returns `None` if anything else has changed, or the kernel
    /// is not in the expected state. The caller must then apply the whole view.
    ///
    /// # Errors
    /// Stale connections could not be deleted.
    pub async fn apply_part(&self, view: &View) -> Result<Option<Report>, ApplyError> {
        let mut in_force = self.in_force.lock().await;
        let Some(parts) = view.changed_parts(&in_force.view).filter(|_| in_force.is_whole) else {
            return Ok(None);
        };
        let [before, after] = parts.map(|part| {
            plan::plan_services(&PlanInput { state: &part, ..self.input(view, &in_force.attached) })
        });
        let batch = before.filter.changes_to(&after.filter, FAMILY_INET, &self.names.table);
        let Some(batch) = batch.filter(|_| in_force.ipv6 || !after.ipv6) else { return Ok(None) };
        let filter_changed = !batch.is_empty();
        // Mark the kernel's state as unknown, because if this call is cancelled from here on, the
        // transaction may or may not have been committed.
        in_force.is_whole = false;
        let is_in_force = if filter_changed {
            self.commit(batch).await.is_ok()
        } else {
            table_exists(&self.names.table).await == Some(true)
        };
        if !is_in_force {
            return Ok(None);
        }
        let InForce { filter: Some(filter), flow_targets: Some(targets), .. } = &mut *in_force
        else {
            return Ok(None);
        };
        filter.follow(&before.filter, after.filter);
        targets.follow(&before.flow_targets, &after.flow_targets);
        (in_force.view, in_force.is_whole) = (view.clone(), true);
        let stale = after.flow_targets.forgotten_since(Some(&before.flow_targets));
        let mut report = Report { filter_changed, ..Report::default() };
        self.forget(&mut in_force, stale, &mut report).await?;
        Ok(Some(report))
    }

    /// Deletes stale conntrack entries. Scanning all entries is costly on a busy node. So if a
    /// backend has only left the load-balancing rotation, the scan is skipped unless there are UDP
    /// flows.
    ///
    /// For a new virtual IP, the scan is skipped unless the last scan saw a flow to that address.
    /// No such flow can have started since then: the address was in no lease, so it had no route,
    /// and the kernel does not track packets that it can't deliver. Routes change only when this
    /// node or a sibling applies a whole plan.
    async fn forget(
        &self,
        in_force: &mut InForce,
        mut what: plan::StaleFlows,
        report: &mut Report,
    ) -> Result<(), ApplyError> {
        if let Some(direct) = &in_force.direct_udp
            && in_force.view.siblings.is_empty()
        {
            what.new_vips.retain(|vip| direct.contains(vip));
        }
        if what.is_empty() {
            return Ok(());
        }
        // The scan for UDP flows is skipped only if their counter is unchanged. If the counter
        // can't be read, nothing is skipped.
        let count = self.counters().await.ok().and_then(|all| Some(all.get(plan::UDP_FLOWS)?.0));
        if count.is_some() && count == in_force.idle_udp_count {
            what.resting.clear();
        }
        if what.is_empty() {
            return Ok(());
        }
        in_force.idle_udp_count = None;
        let walk = spawn_blocking(move || conntrack::forget(&what)).await?;
        let walk = walk.map_err(ApplyError::Connections)?;
        in_force.idle_udp_count = count.filter(|_| !walk.has_udp_flows);
        in_force.direct_udp = Some(walk.direct_udp);
        (report.connections_forgotten, report.connections_walked) = (walk.forgotten, true);
        Ok(())
    }

    async fn counters(&self) -> Result<BTreeMap<String, (u64, u64)>, ApplyError> {
        let table = self.names.table.clone();
        spawn_blocking(move || nft::counters(FAMILY_INET, &table))
            .await?
            .map_err(ApplyError::Filter)
    }

    async fn apply_filter(&self, in_force: &mut InForce, plan: &Plan) -> Result<bool, ApplyError> {
        let table = self.names.table.clone();
        let there = spawn_blocking(move || nft::table_exists(FAMILY_INET, &table))
            .await?
            .map_err(ApplyError::Filter)?;
        let known = in_force.filter.as_ref().filter(|_| there);
        let changes =
            known.and_then(|now| now.changes_to(&plan.filter, FAMILY_INET, &self.names.table));
        if let Some(batch) = changes {
            if batch.is_empty() {
                return Ok(false);
            }
            match self.commit(batch).await {
                Ok(()) => {
                    in_force.filter = Some(plan.filter.clone());
                    return Ok(true);
                }
                Err(err) => tracing::warn!(
                    err = &err as &dyn std::error::Error,
                    "packet filter is not as expected; rewriting it"
                ),
            }
        }
        in_force.filter = None;
        // Rewriting the table resets its counters.
        in_force.idle_udp_count = None;
        self.rewrite_filter(&plan.filter).await?;
        in_force.filter = Some(plan.filter.clone());
        Ok(true)
    }

    /// Writes the whole table. Sticky clients keep their backends, and their timeouts start again.
    async fn rewrite_filter(&self, filter: &Model) -> Result<(), ApplyError> {
        let filter = filter.clone();
        let table = self.names.table.clone();
        let firewall = self.firewall.clone();
        let rewrite = move || {
            firewall.as_ref().map_or(Ok(()), FirewallController::follow)?;
            let write = |model: &Model| nft::commit(&table, model.replace(FAMILY_INET, &table));
            let learnt = nft::listing::with_learnt(filter.clone(), FAMILY_INET, &table);
            // Sticky maps left behind by another version may not fit this table, so after a failure
            // the table is written again without their entries.
            learnt.and_then(|learnt| write(&learnt)).or_else(|err| {
                write(&filter)?;
                tracing::warn!(
                    err = &err as &dyn std::error::Error,
                    "failed to preserve sticky sessions; clients may be sent to other backends"
                );
                Ok(())
            })
        };
        spawn_blocking(rewrite).await?.map_err(ApplyError::Filter)
    }

    async fn commit(&self, batch: Batch) -> Result<(), ApplyError> {
        let table = self.names.table.clone();
        let session = Arc::clone(&self.session);
        let commit = move || session.lock().commit(&table, batch);
        spawn_blocking(commit).await?.map_err(ApplyError::Filter)
    }

    /// Creates a container's interfaces. Inside the container, it sets up addresses, routes and
    /// neighbours. On the host, it sets up routes and neighbours, and allows the container to send.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change. Nothing is left behind in that case.
    pub async fn attach(
        &self,
        container: ContainerId,
        netns: &Path,
        interfaces: &[InterfaceSpec],
    ) -> Result<(), ApplyError> {
        let attached: Vec<_> = interfaces.iter().map(InterfaceSpec::attached).collect();
        self.admit(container, attached).await?;
        let made = attach::make(&self.kernel, netns, interfaces).await;
        if let Err(err) = made {
            if let Err(left) = self.detach(container).await {
                tracing::warn!(
                    container_id = %container,
                    err = &left as &dyn std::error::Error,
                    "parts of an interface remain until the next state update"
                );
            }
            return Err(err);
        }
        Ok(())
    }

    /// Updates an attached container so that it has exactly these interfaces. Interfaces that it
    /// already has are not touched.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change. No new interface is left behind in that case.
    pub async fn change(
        &self,
        container: ContainerId,
        netns: &Path,
        interfaces: &[InterfaceSpec],
    ) -> Result<(), ApplyError> {
        let attached = self.in_force.lock().await.attached.get(&container).cloned();
        let mut kept = attached.unwrap_or_default();
        let wanted: Vec<_> = interfaces.iter().map(InterfaceSpec::attached).collect();
        let is_wanted = |one: &AttachedInterface| wanted.iter().any(|other| one.is_link_of(other));
        let gone: Vec<_> = kept.extract_if(.., |one| !is_wanted(one)).collect();
        for gone in &gone {
            // The kernel removes a link's routes and neighbours with it.
            self.kernel.remove_link(&gone.host_link).await?;
        }
        let is_new = |spec: &&InterfaceSpec| {
            let attached = spec.attached();
            !kept.iter().any(|one| one.is_link_of(&attached))
        };
        let new: Vec<_> = interfaces.iter().filter(is_new).cloned().collect();
        self.admit(container, wanted).await?;
        let made = async {
            attach::make(&self.kernel, netns, &new).await?;
            attach::lead_out(netns, interfaces).await
        };
        let Err(err) = made.await else {
            return Ok(());
        };
        for spec in &new {
            self.kernel.remove_link(&spec.host_link).await?;
        }
        self.admit(container, kept).await?;
        Err(err)
    }

    /// Allows the container's traffic in the packet filter. This is done before its links are
    /// created, so that none of its packets counts as spoofed.
    async fn admit(
        &self,
        container: ContainerId,
        interfaces: Vec<AttachedInterface>,
    ) -> Result<(), ApplyError> {
        let mut in_force = self.in_force.lock().await;
        let InForce { attached, view, filter, .. } = &mut *in_force;
        let before = attached.insert(container, interfaces.clone());
        let Some(model) = filter else {
            return Ok(());
        };
        let mut next = nft::SetChanges::default();
        for interface in before.iter().flatten() {
            for (set, range, _) in plan::endpoint_elements(interface, &view.state) {
                next.take(&set, &range);
            }
        }
        for interface in &interfaces {
            for (set, range, value) in plan::endpoint_elements(interface, &view.state) {
                next.put(&set, range, value);
            }
        }
        self.commit_sets(model, next).await
    }

    /// Removes a container's interfaces. Does nothing if it has none.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn detach(&self, container: ContainerId) -> Result<(), ApplyError> {
        let mut in_force = self.in_force.lock().await;
        let Some(interfaces) = in_force.attached.remove(&container) else {
            return Ok(());
        };
        // `is_whole` is cleared during the removal, because if a step below fails, only applying a
        // whole plan removes the leftovers.
        let was_whole = std::mem::take(&mut in_force.is_whole);
        for interface in &interfaces {
            // The kernel removes a link's routes and neighbours with it.
            self.kernel.remove_link(&interface.host_link).await?;
        }
        let InForce { view, filter, .. } = &mut *in_force;
        let Some(model) = filter else {
            return Ok(());
        };
        let mut next = nft::SetChanges::default();
        for interface in &interfaces {
            for (set, range, _) in plan::endpoint_elements(interface, &view.state) {
                next.take(&set, &range);
            }
        }
        self.commit_sets(model, next).await?;
        in_force.is_whole = was_whole;
        Ok(())
    }

    /// Changes the elements of some nftables sets, and updates `model` to match.
    async fn commit_sets(
        &self,
        model: &mut Model,
        next: nft::SetChanges,
    ) -> Result<(), ApplyError> {
        let mut batch = Batch::new(FAMILY_INET, &self.names.table);
        next.write(model, &mut batch);
        if !batch.is_empty() {
            self.commit(batch).await?;
            next.enter(model);
        }
        Ok(())
    }

    /// Adopts the current attachments after a daemon restart, and removes the links of other
    /// containers. Creates nothing.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn adopt(&self, attached: Attached) -> Result<(), ApplyError> {
        let mut in_force = self.in_force.lock().await;
        let kept: BTreeSet<&str> =
            attached.values().flatten().map(|interface| interface.host_link.as_str()).collect();
        for name in self.kernel.links(&self.names.container_prefix).await? {
            if !kept.contains(name.as_str()) {
                self.kernel.remove_link(&name).await?;
            }
        }
        (in_force.attached, in_force.is_whole) = (attached, false);
        Ok(())
    }

    /// How many containers are attached.
    pub async fn containers(&self) -> usize {
        self.in_force.lock().await.attached.len()
    }

    /// Dropped or rejected traffic, by reason.
    ///
    /// # Errors
    /// When the counters can't be read.
    pub async fn drops(&self) -> Result<BTreeMap<String, Traffic>, ApplyError> {
        let mut counters = self.counters().await?;
        counters.remove(plan::UDP_FLOWS);
        counters.remove(plan::MESH_PACKETS);
        Ok(counters
            .into_iter()
            .map(|(name, (packets, bytes))| (name, Traffic { packets, bytes }))
            .collect())
    }

    /// Removes the whole overlay from the kernel, except for the mesh device, which belongs to the
    /// mesh.
    ///
    /// # Errors
    /// Returns the first failure. The remaining objects are still removed.
    pub async fn remove_everything(&self) -> Result<(), ApplyError> {
        let mut in_force = self.in_force.lock().await;
        *in_force = InForce::default();
        let nothing = Plan { names: (*self.names).clone(), ..Plan::default() };
        let linked = self.kernel.apply(&nothing).await;
        let mut removed = Ok(());
        for name in self.kernel.links(&self.names.container_prefix).await? {
            removed = removed.and(self.kernel.remove_link(&name).await);
        }
        let mut batch = Batch::new(FAMILY_INET, &self.names.table);
        batch.add_table();
        batch.delete_table();
        self.commit(batch).await?;
        removed?;
        linked.map(drop)
    }
}

/// Whether the nftables table exists, or `None` if the kernel could not be asked.
async fn table_exists(table: &str) -> Option<bool> {
    let table = table.to_owned();
    spawn_blocking(move || nft::table_exists(FAMILY_INET, &table)).await.ok()?.ok()
}
