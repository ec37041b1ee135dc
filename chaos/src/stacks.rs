//! A user who deploys, changes, prunes, rolls back and removes stacks, and the rule that a version
//! is applied completely or not at all.
//!
//! Each set of files that the user sends is an *edition*, whose number is a label of its services.
//! A rollback makes a new version of an old edition.

use crate::api::Api;
use crate::milestone::Milestone;
use crate::specs;
use crate::world::World;
use shoal_model::control::request::{
    DeployStack, GetStack, RemoveService, RemoveStack, RollBackStack, StageStack,
};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::spec::FailureAction;
use shoal_model::stack::{
    Condition, Content, Dependency, DeployOptions, DeploymentState, Item, Stack, StackService,
    StackVersion,
};
use shoal_model::{DeploymentId, Service, ServiceMode, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

const EDITION_LABEL: &str = "edition";

const OPTIONS: DeployOptions = DeployOptions {
    prune: true,
    eager: false,
    timeout_ms: None,
    canary: None,
    expires_after_ms: None,
    ignore_existing_data: false,
};

/// The update of a failing edition is rolled back after this long.
const FAILING_DEADLINE_MS: u64 = 2_000;

/// The deployment timeout for an edition that is meant to fail. If a fault kills the old task of
/// `web`, the update ends without a rollback, and only this timeout ends the deployment.
const FAILING_TIMEOUT_MS: u64 = 30_000;

const MILESTONES: [Milestone; 6] = [
    Milestone::StackDeployed,
    Milestone::StackChanged,
    Milestone::StackPruned,
    Milestone::StackRolledBack,
    Milestone::StackReversed,
    Milestone::StackRemoved,
];

/// The variable contents of a stack's files.
#[derive(Debug, Clone, Copy)]
struct Files {
    /// The release number. Changing it replaces the tasks of `web`.
    release: u64,
    has_worker: bool,
}

/// Runs one stack after another through its whole lifecycle, until the faults have ended and all
/// [`MILESTONES`] are reached.
pub(crate) async fn run_user(world: World) {
    let mut user = User { api: Api::new(world.clone()), stack: String::new(), requests: 0 };
    let is_needed =
        || !world.have_faults_ended() || MILESTONES.iter().any(|one| !world.has_reached(*one));
    for round in 1.. {
        user.stack = format!("shop{round}");
        let changes = [
            Files { release: 1, has_worker: true },
            Files { release: 2, has_worker: true },
            Files { release: 2, has_worker: false },
        ];
        for files in changes {
            while is_needed() && !user.deploy(files).await {}
        }
        if !is_needed() {
            return;
        }
        user.send_broken_edition().await;
        user.deploy_failing_edition().await;
        while !user.roll_back().await {}
        user.remove().await;
    }
}

struct User {
    api: Api,
    stack: String,
    /// Numbers the editions and the deployments.
    requests: u128,
}

impl User {
    /// Returns whether the deployment has completed.
    async fn deploy(&mut self, files: Files) -> bool {
        let (id, items) = self.next_edition(files);
        let Some(request) = self.stage(id, items).await else { return false };
        self.api.insist(request).await.is_some() && self.follow(id).await
    }

    /// Deploys an edition whose last service is invalid. The other services must not change either.
    async fn send_broken_edition(&mut self) {
        let (id, mut items) = self.next_edition(Files { release: 3, has_worker: true });
        if let Some(Item { content: Content::Service(last), .. }) = items.last_mut() {
            last.spec.task.container.image.clear();
        }
        let Some(request) = self.stage(id, items).await else { return };
        if self.api.decide(request).await.is_ok() {
            self.api.world.trace().violation(format!("{} took an invalid version", self.stack));
        }
    }

    /// Deploys an edition whose `web` tasks fit on no node. The update of `web` rolls back, and
    /// `cache` must be rolled back with it.
    async fn deploy_failing_edition(&mut self) {
        let (id, mut items) = self.next_edition(Files { release: 4, has_worker: false });
        if let Some(Item { content: Content::Service(web), .. }) = items.last_mut() {
            web.spec.task.resources.reservations.memory_bytes = 1 << 50;
            web.spec.update.failure_action = FailureAction::Rollback;
            web.spec.update_deadline_ms = Some(FAILING_DEADLINE_MS);
        }
        let Some(mut request) = self.stage(id, items).await else { return };
        request.options.timeout_ms = Some(FAILING_TIMEOUT_MS);
        if self.api.insist(request).await.is_some() {
            self.follow(id).await;
        }
    }

    async fn roll_back(&mut self) -> bool {
        self.requests += 1;
        let id = DeploymentId::from_bits(self.requests);
        let name = self.stack.clone();
        let request = RollBackStack {
            name,
            id,
            to: None,
            options: OPTIONS,
            plan: false,
            restores_secrets: false,
            included: Vec::new(),
            lists: Default::default(),
        };
        self.api.insist(request).await.is_some() && self.follow(id).await
    }

    /// Removes the stack as the CLI does: its versions first, so that no deployment recreates a
    /// service, and then its services.
    async fn remove(&mut self) {
        self.api.insist(RemoveStack(self.stack.clone())).await;
        let is_removed = |state: &State| state.stacks().all(|stack| stack.name != self.stack);
        let ids = |state: &State| services_of(state, &self.stack).map(|one| one.id).collect();
        let left: Vec<_> = self.api.wait_for(|state| is_removed(state).then(|| ids(state))).await;
        for id in left {
            self.api.insist(RemoveService(id)).await;
        }
    }

    /// Uploads the first item in advance, as is done for the pieces of a large stack. Returns the
    /// deployment request with the remaining items.
    async fn stage(&mut self, id: DeploymentId, mut items: Vec<Item>) -> Option<DeployStack> {
        let name = self.stack.clone();
        let before = self.api.decide(GetStack(name.clone())).await.ok();
        let follows = before.and_then(|view| Some(view.versions.last()?.deployment_id));
        let first = vec![items.remove(0)];
        self.api.insist(StageStack { name: name.clone(), id, first: 0, items: first }).await?;
        let options = OPTIONS;
        Some(DeployStack {
            name,
            id,
            follows,
            staged: 1,
            items,
            options,
            restores: None,
            plan: false,
            release: Default::default(),
            build_log: None,
            dialect: Default::default(),
            from_backups: None,
            lists: Default::default(),
            guessed_paths: Vec::new(),
            variables: None,
            spared: Vec::new(),
            accepted_losses: None,
            volume_sharers: Vec::new(),
        })
    }

    /// Waits for the end of a deployment that was acknowledged. Returns whether it has completed.
    async fn follow(&mut self, id: DeploymentId) -> bool {
        loop {
            let view = self.api.decide(GetStack(self.stack.clone())).await.ok();
            let current = view.and_then(|mut view| view.versions.pop());
            let Some(current) = current.filter(|current| current.deployment_id == id) else {
                let rule = format!("the acknowledged deployment {id} of {} is lost", self.stack);
                self.api.world.trace().violation(rule);
                return false;
            };
            if !current.state.is_running() {
                return current.state == DeploymentState::Completed;
            }
            self.api.pause().await;
        }
    }

    fn next_edition(&mut self, files: Files) -> (DeploymentId, Vec<Item>) {
        self.requests += 1;
        let mut web = self.service("web");
        web.spec.task.container.image = format!("busybox:{}", files.release);
        web.spec.routes.push(specs::route(&format!("{}.test/v{}", self.stack, files.release)));
        let cache = self.service("cache");
        web.dependencies.push(Dependency {
            service: cache.spec.name.clone(),
            condition: Condition::Ready,
            required: true,
            restart: false,
        });
        let worker = files.has_worker.then(|| self.service("worker"));
        let services: Vec<_> = [cache, web].into_iter().chain(worker).collect();
        let names = services.iter().map(|service| service.spec.name.clone()).collect();
        self.api.world.with_plan(|plan| plan.editions.insert(self.requests.to_string(), names));
        let item = |service| Item { place: String::new(), content: Content::Service(service) };
        (
            DeploymentId::from_bits(self.requests),
            services.into_iter().map(Box::new).map(item).collect(),
        )
    }

    fn service(&self, name: &str) -> StackService {
        let mode = ServiceMode::Replicated { replicas: 1 };
        let mut spec = specs::service(format!("{}_{name}", self.stack), mode);
        spec.labels.insert(STACK_LABEL.to_owned(), self.stack.clone());
        spec.labels.insert(EDITION_LABEL.to_owned(), self.requests.to_string());
        StackService { spec, keeps_replicas: false, dependencies: Vec::new(), is_built: false }
    }
}

/// The stacks whose deployment has not ended, and the services that have outlived their stack.
pub(crate) fn unwell(state: &State) -> Vec<String> {
    let running = state.stacks().filter(|stack| stack.current.state.is_running());
    let running =
        running.map(|stack| format!("{} is deployed: {:?}", stack.name, stack.deployment));
    let orphans = state.services().filter(|service| {
        let name = service.spec.labels.get(STACK_LABEL);
        name.is_some_and(|name| state.stacks().all(|stack| stack.name != *name))
    });
    running.chain(orphans.map(|service| format!("{} has no stack", service.spec.name))).collect()
}

/// Follows the stacks through the versions of the store.
#[derive(Debug, Default)]
pub(crate) struct StackWatch {
    /// The editions that have been the current version of their stack.
    committed: BTreeSet<String>,
    /// The names of the stacks at the last check.
    names: BTreeSet<String>,
}

impl StackWatch {
    /// Checks that deployments are atomic. A version must contain everything that the user sent,
    /// and no service may have a spec from an uncommitted edition. A completed version must leave
    /// nothing of other versions, and a version that was rolled back must leave nothing of itself.
    pub(crate) fn look(&mut self, world: &World, state: &State) {
        for stack in state.stacks() {
            self.look_at_stack(world, state, stack);
        }
        for service in state.services() {
            let name = &service.spec.name;
            if let Some(edition) = service.spec.labels.get(EDITION_LABEL)
                && !self.committed.contains(edition)
            {
                let rule = format!("{name} is of edition {edition}, which was never committed");
                world.trace().violation(rule);
            }
        }
        let names: BTreeSet<String> = state.stacks().map(|stack| stack.name.clone()).collect();
        if !self.names.is_subset(&names) {
            world.reach(Milestone::StackRemoved);
        }
        self.names = names;
    }

    fn look_at_stack(&mut self, world: &World, state: &State, stack: &Stack) {
        let name = &stack.name;
        let stored = editions(specs_of(state, &stack.current));
        let edition = stored.first().map(|(_, edition)| edition.clone()).unwrap_or_default();
        let sent = world.with_plan(|plan| plan.editions.get(&edition).cloned()).unwrap_or_default();
        let sent: BTreeSet<_> = sent.into_iter().map(|name| (name, edition.clone())).collect();
        if stored != sent || stored.is_empty() {
            world.trace().violation(format!("the version of {name} has {stored:?}, not {sent:?}"));
        }
        if stack.current.is_rolled_back && !stack.current.state.is_running() {
            let live = editions(services_of(state, name).map(|service| &service.spec));
            if live.iter().any(|(_, other)| *other == edition) {
                world.trace().violation(format!(
                    "{name} has gone back from edition {edition}, and has {live:?}"
                ));
            }
            world.reach(Milestone::StackReversed);
        }
        self.committed.insert(edition);
        if stack.current.state != DeploymentState::Completed {
            return;
        }
        let live = editions(services_of(state, name).map(|service| &service.spec));
        if live != sent {
            world.trace().violation(format!("{name} has completed with {live:?}, not {sent:?}"));
        }
        let has_completed = |version: &StackVersion| version.state == DeploymentState::Completed;
        world.reach(if stack.current.restores.is_some() {
            Milestone::StackRolledBack
        } else if stack.earlier.iter().any(has_completed) {
            Milestone::StackChanged
        } else {
            Milestone::StackDeployed
        });
        if !stack.deployment.pruned.is_empty() {
            world.reach(Milestone::StackPruned);
        }
    }
}

/// The name and the edition of each service.
fn editions<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> BTreeSet<(String, String)> {
    let edition = |spec: &ServiceSpec| spec.labels.get(EDITION_LABEL).cloned().unwrap_or_default();
    specs.map(|spec| (spec.name.clone(), edition(spec))).collect()
}

fn specs_of<'a>(state: &'a State, version: &StackVersion) -> impl Iterator<Item = &'a ServiceSpec> {
    let parts = state.stack_parts().filter(|part| part.deployment_id == version.deployment_id);
    parts.filter_map(|part| Some(&part.item.service()?.spec))
}

fn services_of<'a>(state: &'a State, stack: &'a String) -> impl Iterator<Item = &'a Service> {
    let live = state.services().map(|service| &**service).filter(|service| !service.pending_delete);
    live.filter(move |service| service.spec.labels.get(STACK_LABEL) == Some(stack))
}
