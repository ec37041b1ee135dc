//! What must hold at the end of every day.

use super::shop::{SHOP, WEB_REPLICAS};
use crate::world::World;
use shoal_model::access::CredentialKind;
use shoal_model::monitoring::condition::Severity;
use shoal_model::primitives::schedule::RunState;
use shoal_model::stack::DeploymentState;
use shoal_model::{NodeState, Timestamp};
use shoal_store::consensus::WallClock as _;
use shoal_store::{State, check_invariants};
use std::fmt::Debug;
use std::time::Duration;

pub(super) const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The number of nodes. The first three are the managers.
pub(super) const NODES: u64 = 5;
/// A person who logs in on the first day, and never again.
pub(super) const OWNER: &str = "owner";
/// The lifetime of the token that is made each week.
pub(super) const TOKEN_DAYS: u32 = 30;

/// The least remaining lifetime that a node's certificate may have. A 90-day certificate is due for
/// renewal at least 18 days before it expires, and a node needs two simulated days to notice the
/// date.
const LIFE_LEFT_MIN: Duration = DAY.saturating_mul(14);

pub(super) fn token_name(day: u64) -> String {
    format!("token{day:03}")
}

/// Returns the rules that are currently violated, each with what was observed. Days count from 0.
pub(super) fn breaches(world: &World, day: u64) -> Vec<(&'static str, String)> {
    let states: Vec<_> = world.wanted_managers().into_iter().map(|one| world.state(one)).collect();
    let state = match &states[..] {
        [Some(first), others @ ..] if others.iter().all(|other| other.as_ref() == Some(first)) => {
            first
        }
        _ => return vec![("all managers have the same store", String::new())],
    };
    let now = world.machine(1).clock.now();
    let mut evening = Evening { world, state, day, now, breaches: Vec::new() };
    evening.check_cluster();
    evening.check_work();
    evening.check_nodes();
    evening.check_site();
    evening.check_logins();
    evening.breaches
}

/// The containers of a service that have ever started, and those that run now.
pub(super) fn containers_of(world: &World, state: &State, name: &str) -> (u64, u64) {
    let Some(service) = state.service_by_name(name) else { return (0, 0) };
    let engines = || world.machines().map(|(_, machine)| &machine.engine);
    let containers = engines().flat_map(|engine| engine.containers());
    let running = containers.filter(|one| one.service_id == service.id && one.is_running());
    (engines().map(|engine| engine.starts_of(service.id)).sum(), running.count() as u64)
}

struct Evening<'a> {
    world: &'a World,
    state: &'a State,
    day: u64,
    now: Timestamp,
    breaches: Vec<(&'static str, String)>,
}

impl Evening<'_> {
    fn require(&mut self, rule: &'static str, holds: bool, seen: impl Debug) {
        if !holds {
            self.breaches.push((rule, format!("{seen:?}")));
        }
    }

    fn check_cluster(&mut self) {
        let state = self.state;
        let violations = check_invariants(state);
        self.require("the store is consistent", violations.is_empty(), &violations);
        let troubles: Vec<_> =
            state.conditions().filter(|one| one.severity > Severity::Notice).collect();
        self.require("nobody is alerted", troubles.is_empty(), &troubles);
        let ready = state.nodes().filter(|node| node.status.state == NodeState::Ready).count();
        self.require("all nodes are ready", ready as u64 == NODES, ready);
        let is_rotating = state.cluster().is_none_or(|cluster| cluster.root_rotation.is_some());
        self.require("a rotation of the root ends", !is_rotating, ());
    }

    fn check_work(&mut self) {
        let (state, day) = (self.state, self.day);
        let version =
            state.stack_by_name(SHOP).map(|stack| (stack.current.number, stack.current.state));
        self.require(
            "each release completes",
            version == Some((day + 1, DeploymentState::Completed)),
            version,
        );
        // The job has not run on day 0, because the first midnight comes at the end of that day.
        let report = state.service_by_name("shop_report");
        let run =
            report.and_then(|report| report.runs.log.last()).map(|run| (run.number, run.state));
        self.require(
            "the job runs once a day",
            run == (day > 0).then_some((day, RunState::Completed)),
            run,
        );
        let backup = state.volumes().find_map(|volume| volume.status.backups.last_success.as_ref());
        let age = backup.map(|backup| self.now.since(backup.at));
        self.require("each day has a backup", age.is_some_and(|age| age < DAY / 2), age);

        // For each service: the containers that have ever started, and those that run now.
        let expected = [
            ("shop_db", (1, 1)),
            ("shop_web", (WEB_REPLICAS * (day + 1), WEB_REPLICAS)),
            ("shop_migrate", (day + 1, 0)),
            ("shop_report", (day, 0)),
        ];
        let seen = expected.map(|(name, _)| (name, containers_of(self.world, state, name)));
        self.require("only a release or a schedule starts a container", seen == expected, seen);
    }

    fn check_nodes(&mut self) {
        let root = self.state.cluster().map(|cluster| cluster.root_ca.certificate_der.as_slice());
        for number in 1..=NODES {
            let identity = self.world.identity(number);
            let left = identity.as_ref().map(|identity| identity.not_after().since(self.now));
            self.require(
                "nodes renew their certificates in time",
                left >= Some(LIFE_LEFT_MIN),
                (number, left),
            );
            let has_root = identity.as_ref().map(|identity| identity.root_der()) == root;
            self.require("all nodes have the current root", has_root, number);
            // Allow one rotation more or less. The first week may be partial, and a rotation is
            // skipped if it is due while the leader or the node restarts.
            let weeks = self.day / 7;
            let rotations = self.world.machine(number).overlay.key_rotations();
            let is_weekly = (weeks.saturating_sub(1)..=weeks + 1).contains(&rotations);
            self.require(
                "each WireGuard key is replaced once a week",
                is_weekly,
                (number, rotations),
            );
        }
    }

    fn check_site(&mut self) {
        let certificate = self.state.certificate_by_name("shop.test");
        let issued = certificate.and_then(|certificate| certificate.issued.as_ref());
        let left = issued.map(|issued| issued.not_after.since(self.now));
        self.require(
            "the route's certificate is renewed in time",
            left >= Some(LIFE_LEFT_MIN),
            left,
        );
        for number in self.world.wanted_managers() {
            let Some(node_id) = self.world.node_id(number) else { continue };
            let wanted = shoal_manager::netfeed::view(self.state, node_id).proxy.sites;
            let applied = self.world.machine(number).overlay.state();
            let is_current = !wanted.is_empty() && applied.proxy.sites == wanted;
            self.require("each ingress node has the newest certificates", is_current, number);
        }
    }

    /// Checks that the owner's login lasts, and that each token is valid for exactly its lifetime.
    /// The size of the store shows whether expired credentials are forgotten.
    fn check_logins(&mut self) {
        let (state, now) = (self.state, self.now);
        let is_valid = |name: &str, kind| {
            let Some(identity) = state.identity_by_name(name) else { return false };
            state.credentials().any(|one| {
                (one.identity_id, one.kind) == (identity.id, kind)
                    && one.expires_at.is_none_or(|end| now < end)
            })
        };
        self.require("a person's login lasts", is_valid(OWNER, CredentialKind::Certificate), ());
        // A token expires at some point during its last day, so accept either result on that day.
        for made in (0..=self.day).step_by(7) {
            let age = self.day - made;
            let is_right = age == u64::from(TOKEN_DAYS)
                || is_valid(&token_name(made), CredentialKind::Token)
                    == (age < u64::from(TOKEN_DAYS));
            self.require("a token is valid for exactly its lifetime", is_right, made);
        }
    }
}
