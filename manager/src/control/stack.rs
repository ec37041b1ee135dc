//! Stacks: stage the parts of a version, commit it, roll back, read, delete.

use super::handler::{Call, Handler};
use super::plan;
use super::variables::setter;
use crate::context::Context;
use crate::loops::forecast::Forecast;
use crate::{host_paths, uploaded_mounts};
use futures_util::{FutureExt as _, future};
use shoal_model::control::request::{
    AbortStack, DeployStack, FailDeployment, GetProgress, GetStack, GetStackBasis, GetStackVersion,
    ListLockedStacks, ListPreviews, ListStacks, PromoteStack, RemoveStack, RollBackStack,
    StageStack, TearDownStack,
};
use shoal_model::control::{
    Deployed, LockedStack, PreviewView, ServiceProgress, SparedService, StackSummary, StackView,
};
use shoal_model::stack::release::Release;
use shoal_model::stack::{self, Dialect, Item, Loss, Stack, StackBasis};
use shoal_model::storage::sqlite::FindSqlite;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::store::object::StoreObject as _;
use shoal_model::{DeploymentId, Service, ServiceSpec};
use shoal_rules::cluster::old_images;
use shoal_rules::data::binds;
use shoal_rules::data::database::is_database;
use shoal_rules::data::host_paths::admission::{self, PathPlan};
use shoal_rules::data::path_reports::PathAnswers;
use shoal_rules::data::uploaded_mounts::review::Review;
use shoal_rules::data::uploaded_mounts::rights;
use shoal_rules::data::volumes::protection;
use shoal_rules::deployment::new_volumes::{self, VolumePlan};
use shoal_rules::deployment::order::Order;
use shoal_rules::deployment::steps::Steps;
use shoal_rules::deployment::{
    canary, dialect, feasibility, lost_routes, project_paths, restoration, sparing, sqlite,
    volume_sharing,
};
use shoal_rules::release_analysis::{canary_health, is_doubtful};
use shoal_rules::requests::service::is_writer;
use shoal_rules::requests::stack::{
    abort, all_items, check_name, committed, creations, earlier, find, last_good, numbered,
    promotion, removal, seal, staging,
};
use shoal_rules::requests::stack_commit::{build_log, check_writers, next_stack, trial};
use shoal_rules::service::{self, progress};
use shoal_rules::validate::preview;
use shoal_rules::variables::{keeping, taking};
use shoal_rules::{Effect, Failure, access};
use shoal_store::State;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time limit for the dry run that looks for tasks that no node can run. A stack that needs
/// longer is deployed without that check.
const LOOK_AHEAD_MAX: Duration = Duration::from_secs(2);

impl Handler for GetProgress {
    async fn handle(self, call: Call<'_>) -> Result<ServiceProgress, Failure> {
        let service = service::live_service(call.state, self.0)?;
        let mut progress = progress::of(call.state, service, call.context.clock.now().into());
        call.context.netfeeds.hold_back(call.state, service, &mut progress);
        add_evaluation(&call, service, &mut progress);
        Ok(progress)
    }
}

/// Adds the results of release analysis to the progress. For a canary it also adds the two
/// versions.
fn add_evaluation(call: &Call<'_>, service: &Service, progress: &mut ServiceProgress) {
    let analysis_results = &call.context.analysis_results;
    let score = analysis_results.scores.borrow().get(&service.id).copied().unwrap_or_default();
    progress.doubt = is_doubtful(score).then_some(score);
    if service.canary().is_none() {
        return;
    }
    let counters = call.context.netfeeds.traffic().tasks;
    progress.versions = progress::versions(call.state, service, &counters);
    let alarms = analysis_results.alarms.borrow();
    progress.canary_health = Some(canary_health(progress, score, alarms.services.get(&service.id)));
}

impl Handler for GetStack {
    async fn handle(self, call: Call<'_>) -> Result<StackView, Failure> {
        let stack = find(call.state, &self.0)?;
        let now = call.context.clock.now();
        let mut members = Order::new(call.state, stack, now.into()).views(call.state, stack, now);
        for view in &mut members {
            let service = view.member.id.and_then(|id| call.state.service(id));
            if let Some((service, progress)) = service.zip(view.progress.as_mut()) {
                call.context.netfeeds.hold_back(call.state, service, progress);
                add_evaluation(&call, service, progress);
            }
        }
        let lost = earlier(stack).filter(|version| check_images(&call, version).is_err());
        let current = stack::StackVersion { failure: stack.failure(), ..stack.current.clone() };
        let mut versions: Vec<_> = earlier(stack).cloned().chain([current]).collect();
        if call.context.gate.is_none() {
            access::drop_void_stamps(call.state, &stack.name, &mut versions);
        }
        Ok(StackView {
            without_images: lost.map(|version| version.number).collect(),
            versions,
            members,
            pruned: stack.deployment.pruned.clone(),
            error: stack.deployment.error.clone(),
            reversal: stack.deployment.reversal.clone(),
            canary: canary::view(stack),
            expiry: stack.expiry,
            is_removing: stack.is_removing,
        })
    }
}

fn check_images(call: &Call<'_>, version: &stack::StackVersion) -> Result<(), Failure> {
    let lost = &call.context.lost_images;
    old_images::check_version(call.state, version, &|image| lost.has(call.state, image))
}

impl Handler for GetStackBasis {
    async fn handle(self, call: Call<'_>) -> Result<StackBasis, Failure> {
        Ok(StackBasis {
            dialect: dialect::of_stack(call.state, &self.0),
            is_spread: dialect::is_spread(call.state, &self.0),
            many_writers: dialect::many_writers(call.state, &self.0),
            path_sources: project_paths::sources(call.state, &self.0),
        })
    }
}

impl Handler for ListStacks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<StackSummary>, Failure> {
        let stacks = call.state.stacks().map(|stack| StackSummary {
            name: stack.name.clone(),
            current: stack.current.clone(),
            canary: canary::view(stack),
            expiry: stack.expiry,
        });
        let mut stacks: Vec<_> = stacks.collect();
        stacks.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(stacks)
    }
}

impl Handler for ListPreviews {
    async fn handle(self, call: Call<'_>) -> Result<Vec<PreviewView>, Failure> {
        let stacks = call.state.stacks();
        let previews = stacks.filter_map(|stack| {
            stack.expiry.map(|expiry| PreviewView { name: stack.name.clone(), expiry })
        });
        Ok(previews.collect())
    }
}

impl Handler for ListLockedStacks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<LockedStack>, Failure> {
        Ok(access::locked_stacks(call.state, call.access))
    }
}

impl Handler for GetStackVersion {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Item>, Failure> {
        let version = numbered(find(call.state, &self.name)?, self.number)?;
        let mut items = items_of(call.state, version.deployment_id);
        items.iter_mut().for_each(Item::forget_secret_data);
        Ok(items)
    }
}

impl Handler for StageStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        check_name(&self.name)?;
        let decide = |state: &State| Ok((staging(state, &self, call.context.gate.is_some())?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for DeployStack {
    async fn handle(self, call: Call<'_>) -> Result<Deployed, Failure> {
        if let Some(deployed) = committed(call.state, &self.name, self.id) {
            return Ok(deployed);
        }
        let before = call.state.stack_by_name(&self.name).into_iter().flat_map(Stack::versions);
        let ids: Vec<_> = before.map(|version| version.deployment_id).chain([self.id]).collect();
        let outcome = deploy(self, call).await;
        // After a failure that may have had an effect, the staged parts are kept, because another
        // attempt needs them.
        if !outcome.as_ref().is_err_and(|failure| failure.effect != Effect::None) {
            discard(call.context, &ids).await;
        }
        outcome
    }
}

impl Handler for RollBackStack {
    /// Deploys the content of an earlier version as a new one.
    async fn handle(self, call: Call<'_>) -> Result<Deployed, Failure> {
        let Self { name, id, to, options, plan, restores_secrets, included, lists } = self;
        if let Some(deployed) = committed(call.state, &name, id) {
            return Ok(deployed);
        }
        let stack = find(call.state, &name)?;
        let to = to.or_else(|| unfinished_rollback(&call, stack, &included));
        let target = to.map_or_else(|| last_good(stack), |number| numbered(stack, number))?;
        check_images(&call, target)?;
        let mut items = items_of(call.state, target.deployment_id);
        let mut warnings = restoration::prepare(call.state, &mut items, restores_secrets);
        let (variables, kept) = if restores_secrets {
            (keeping::restored(call.state, &name, &items), Vec::new())
        } else {
            keeping::keep(call.state, stack, &mut items)
        };
        warnings.extend(kept);
        if to.is_none() && !warnings.is_empty() {
            restoration::check_effect(call.state, stack, target.number, &items)?;
        }
        let own = call.state.services_of_stack(&name).into_iter();
        let with_files = own.filter(|it| it.spec.task.writes_data() && !is_database(&it.spec));
        let answers = find_sqlite(call.context, sqlite::questions(call.state, with_files)).await;
        let mut reasons = sparing::spared(call.state, &name, &items, &included, &answers)?;
        let spared: Vec<_> = reasons.iter().map(|service| service.name.clone()).collect();
        warnings.extend(sparing::keep_configs(call.state, &mut items, &spared));
        let mut staged = 0;
        let (pieces, items) = stack::pieces(items);
        for items in pieces {
            let first = staged;
            staged += u32::try_from(items.len()).unwrap_or(0);
            let state = call.context.fresh_view().await?;
            let piece = StageStack { name: name.clone(), id, first, items };
            piece.handle(Call { state: &state, ..call }).await?;
        }
        let follows = Some(stack.current.deployment_id);
        let restores = Some(target.number);
        let request = DeployStack {
            name,
            id,
            follows,
            staged,
            items,
            options,
            restores,
            plan,
            release: Release::default(),
            build_log: None,
            dialect: stack.dialect,
            from_backups: None,
            lists,
            guessed_paths: Vec::new(),
            variables: variables.map(Box::new),
            spared,
            accepted_losses: None,
            volume_sharers: Vec::new(),
        };
        let state = call.context.fresh_view().await?;
        let mut deployed = request.handle(Call { state: &state, ..call }).await?;
        deployed.warnings.extend(warnings);
        reasons.retain(|it| deployed.spared.iter().any(|left| left.name == it.name));
        Ok(Deployed { spared: reasons, ..deployed })
    }
}

/// Returns the version to which the stack was just rolled back, if one of the `included` services
/// has not reached it yet.
fn unfinished_rollback(call: &Call<'_>, stack: &Stack, included: &[String]) -> Option<u64> {
    let number = stack.current.restores?;
    let steps = Steps {
        name: &stack.name,
        items: call.state.parts_of(stack.current.deployment_id).map(|part| &part.item).collect(),
        is_rollback: true,
        preview: stack.expiry.map(|_| stack.id),
        is_confined: stack.deployment.is_confined,
        volume_sharers: &[],
        now: call.context.clock.now(),
        ids: &*call.context.ids,
    };
    sparing::has_left_out(call.state, &steps, included).then_some(number)
}

async fn find_sqlite(context: &Context, questions: sqlite::Questions) -> sqlite::Answers {
    let Some(nodes) = &context.nodes else { return sqlite::Answers::new() };
    let mut asked = Vec::new();
    for (id, directories) in questions {
        let ask =
            async move { Some((id, nodes.ask(Some(id), &FindSqlite(directories)).await.ok()?)) };
        asked.push(ask.boxed());
    }
    future::join_all(asked).await.into_iter().flatten().collect()
}

/// Decides which services may be updated start-first on their volumes. Returns the warnings about
/// the others that ask for it.
async fn choose_volume_sharers(
    call: &Call<'_>,
    request: &mut DeployStack,
) -> Result<Vec<String>, Failure> {
    let state = call.state;
    let items = all_items(state, request)?;
    let specs = items.iter().filter_map(|item| Some(&item.service()?.spec));
    let specs: Vec<_> = specs.filter(|spec| volume_sharing::is_wanted(spec)).collect();
    let stored = specs.iter().filter_map(|spec| state.service_by_name(&spec.name));
    let own = stored.map(|service| &**service).filter(|it| it.stack() == Some(&request.name));
    let answers = find_sqlite(call.context, sqlite::questions(state, own)).await;
    let warn = |spec: &&ServiceSpec| volume_sharing::warning(state, spec, &answers, request.plan);
    let warnings = specs.iter().filter_map(warn).collect();
    let free = specs.iter().filter(|it| volume_sharing::obstacle(state, it, &answers).is_none());
    request.volume_sharers = free.map(|spec| spec.name.clone()).collect();
    Ok(warnings)
}

impl Handler for PromoteStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(name) = &self;
        let decide = |state: &State| Ok((promotion(state, name, call.repeated)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for AbortStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(name) = &self;
        let decide = |state: &State| Ok((abort(state, name, call.context.clock.now())?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for FailDeployment {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((shoal_rules::requests::stack::failure(state, &self)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok(removal(state, &self.0));
        let ids = call.context.propose_decided(call.state, decide).await?;
        discard(call.context, &ids).await;
        Ok(())
    }
}

impl Handler for TearDownStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok(shoal_rules::requests::stack::teardown(state, &self.0));
        let ids = call.context.propose_decided(call.state, decide).await?;
        discard(call.context, &ids).await;
        Ok(())
    }
}

async fn deploy(mut request: DeployStack, call: Call<'_>) -> Result<Deployed, Failure> {
    check_name(&request.name)?;
    taking::add_due_data(call.state, &mut request);
    let log = build_log(call.state, &admitted(call.context, call.state, &request)?, &request);
    request.items.extend(log);
    let order_warnings = choose_volume_sharers(&call, &mut request).await?;
    let request = Arc::new(request);
    let context = call.context.clone();
    let state = context.gauge.measure(call.state).await;
    let tried = Arc::clone(&request);
    let cancel = context.cancel.child_token();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let mut questions = admission::questions(call.state, &all_items(call.state, &request)?)?;
    steps(call.context, call.state, &request)?
        .mount_changes(call.state)
        .add_questions(&mut questions);
    let (answers, copies) = tokio::join!(
        host_paths::inspect(call.context, questions),
        uploaded_mounts::refresh(call.context, call.state, Some(&request.name))
    );
    let outcome = plan::compute_aside(move || {
        try_version(&context, &state, &tried, &answers, &plan::time_limit(&cancel))
    });
    let (mut deployed, mut paths, mut volumes, released) = outcome.await?;
    if volumes.halt.is_some() {
        return Ok(Deployed { halt: volumes.halt, ..Deployed::default() });
    }
    if !deployed.losses.is_empty() && !request.plan {
        return Ok(Deployed { losses: deployed.losses, ..Deployed::default() });
    }
    deployed.warnings.extend(order_warnings.into_iter().chain(volumes.warnings.drain(..)));
    deployed.restored_volumes.append(&mut volumes.notes);
    let items = all_items(call.state, &request)?;
    deployed.warnings.extend(Review::of(call.state, &request, &items, &copies).check()?);
    let directories = paths.to_make(call.state, &deployed.plans);
    deployed.warnings.extend(admission::notes(call.state, &directories));
    if request.plan {
        return Ok(deployed);
    }
    feasibility::check(call.state, &std::mem::take(&mut deployed.plans))?;
    let services = released.services_of_stack(&request.name).into_iter();
    let now = call.context.clock.now().into();
    shoal_rules::orchestrator::group_waits::check_updates(call.state, &released, services, now)?;
    let made = host_paths::make(call.context, directories.clone()).await;
    paths.note_made(call.state, &directories, &made)?;
    let decide = |state: &State| {
        let steps = admitted(call.context, state, &request)?;
        let stack = next_stack(state, &steps, &request, call.context.author.clone())?;
        // Check the writers again, because another request may have added one since the dry run.
        check_writers(state, &released, &stack.deployment)?;
        let number = stack.current.number;
        let write =
            if request.follows.is_some() { StoreAction::Update } else { StoreAction::Create };
        let mut actions = creations(&request.name, request.id, request.staged, &request.items);
        actions.extend(seal(call.context.gate.is_some(), state, request.id, request.staged)?);
        actions.extend(paths.writes(state, &*call.context.ids));
        actions.extend(volumes.writes(state, &steps)?);
        actions.extend(taking::write(
            state,
            &request,
            &steps.items,
            setter(call.context),
            steps.ids,
        )?);
        actions.push(write(Object::Stack(Box::new(stack))));
        Ok((actions, number))
    };
    let has_writer = items.iter().filter_map(|item| item.service()).any(|it| is_writer(&it.spec));
    let number = call.context.propose_specs(call.state, has_writer, decide).await?;
    Ok(Deployed { number, ..deployed })
}

/// Deploys the version on a copy of the store. `answers` says which paths exist on the nodes. With
/// Swarm's defaults the forecast rejects nothing, because there a service may wait for a suitable
/// node to join. The returned state contains all specs of the version.
fn try_version(
    context: &Context,
    state: &State,
    request: &DeployStack,
    answers: &PathAnswers,
    goes_on: &dyn Fn() -> bool,
) -> Result<(Deployed, PathPlan, VolumePlan, State), Failure> {
    let steps = steps(context, state, request)?;
    let stack = next_stack(state, &steps, request, None)?;
    taking::write(state, request, &steps.items, setter(context), steps.ids)?;
    let is_compose = stack.dialect == Dialect::Compose;
    let mut copy = Forecast::new(state.clone(), steps.now, Arc::clone(&context.ids));
    copy.apply(new_volumes::removals(state, &steps)).map_err(plan::refusal)?;
    let mut deployed = trial(&mut copy, &steps, stack)?;
    let released = copy.state.clone();
    context.check_footprint(state, &copy.state)?;
    for (name, warning) in sparing::left_behind(&copy.state, &steps, request) {
        deployed.spared.push(SparedService { name, reason: String::new() });
        deployed.warnings.push(warning);
    }
    for service in steps.services().into_iter().filter(|_| request.plan) {
        deployed.warnings.extend(protection::differences(state, &service.spec));
    }
    if !is_compose {
        deployed.warnings.extend(binds::warnings(state, &steps.items));
    }
    let paths = PathPlan::new(state, &steps.items, &deployed.unchanged, answers.clone())?;
    deployed.losses = losses([state, &released], &steps, request, &deployed.unchanged, answers)?;
    copy.apply(paths.assumptions(state, steps.ids)).map_err(plan::refusal)?;
    let has_new_volumes = new_volumes::is_plan_needed(state, &steps, request);
    if request.plan {
        deployed.plans = plan::outcome(state, &mut copy, goes_on)?;
    } else if is_compose || has_new_volumes {
        let end = Instant::now() + LOOK_AHEAD_MAX;
        // Ignore a forecast that fails: the real loops plan again after a rejected write, so such a
        // failure proves nothing.
        let plans = plan::outcome(state, &mut copy, &|| goes_on() && Instant::now() < end);
        deployed.plans = plans.ok().filter(|_| is_compose).unwrap_or_default();
    }
    let volumes = has_new_volumes.then(|| VolumePlan::new(state, &copy.state, &steps, request));
    Ok((deployed, paths, volumes.transpose()?.unwrap_or_default(), released))
}

/// Returns the destructive effects that the user has not accepted, for a deployment that changes
/// the state from `before` to `after`.
///
/// # Errors
/// A service would lose access to its data, and the client can't ask the user for confirmation.
fn losses(
    [before, after]: [&State; 2],
    steps: &Steps<'_>,
    request: &DeployStack,
    unchanged: &[String],
    answers: &PathAnswers,
) -> Result<Vec<Loss>, Failure> {
    let mounts = (!request.options.ignore_existing_data).then(|| steps.mount_changes(before));
    let Some(accepted) = &request.accepted_losses else {
        mounts.map_or(Ok(()), |mounts| mounts.check(unchanged, answers))?;
        return Ok(Vec::new());
    };
    let mut all = lost_routes::of(steps.name, before, after);
    all.extend(mounts.into_iter().flat_map(|mounts| mounts.losses(unchanged, answers)));
    all.retain(|loss| !accepted.contains(&(loss.kind, loss.service.clone())));
    Ok(all)
}

/// Like [`steps`], but also checks that the user may deploy everything in the version, given this
/// state.
fn admitted<'a>(
    context: &'a Context,
    state: &'a State,
    request: &'a DeployStack,
) -> Result<Steps<'a>, Failure> {
    let steps = steps(context, state, request)?;
    if let Some(gate) = &context.gate {
        gate.admit_version(state, steps.name, &steps.items, steps.preview.is_some())?;
    } else {
        rights::check(state, request, &steps.items)?;
    }
    Ok(steps)
}

fn steps<'a>(
    context: &'a Context,
    state: &'a State,
    request: &'a DeployStack,
) -> Result<Steps<'a>, Failure> {
    let items = all_items(state, request)?;
    let is_rollback = request.restores.is_some();
    let is_confined = context.gate.is_some();
    let now = context.clock.now();
    let preview = preview::id_after(state, request);
    Ok(Steps {
        name: &request.name,
        items,
        is_rollback,
        preview,
        is_confined,
        volume_sharers: &request.volume_sharers,
        now,
        ids: &*context.ids,
    })
}

/// Deletes the parts of these deployments that no stack refers to. If that fails, the parts expire
/// later.
async fn discard(context: &Context, ids: &[DeploymentId]) {
    let state = context.store.view();
    let parts = ids.iter().flat_map(|id| state.parts_of(*id));
    let unused = parts.filter(|part| state.version_of(part).is_none());
    let removals: Vec<_> =
        unused.map(|part| StoreAction::Remove { key: part.key(), version: None }).collect();
    if let Err(failure) = context.propose_chunks(removals).await {
        tracing::debug!(err = %failure.error, "failed to remove unused parts of a stack; they will \
             expire");
    }
}

fn items_of(state: &State, id: DeploymentId) -> Vec<Item> {
    state.parts_of(id).map(|part| part.item.clone()).collect()
}
