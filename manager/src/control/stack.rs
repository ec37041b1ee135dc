//! Stacks: stage the pieces of a version, commit it, roll back, read, forget.

use super::handler::{Call, Handler};
use super::plan;
use super::stack_commit::{build_log, next_stack, trial};
use crate::context::Context;
use crate::loops::deployer::EXPIRY;
use crate::loops::forecast::Forecast;
use shoal_model::command::{Object, StoreAction};
use shoal_model::control::request::{
    AbortStack, DeployStack, GetProgress, GetStack, GetStackVersion, ListLockedStacks,
    ListPreviews, ListStacks, PromoteStack, RemoveStack, RollBackStack, StageStack,
};
use shoal_model::control::{
    Deployed, LockedStack, PreviewView, ServiceProgress, StackSummary, StackView,
};
use shoal_model::object::StoreObject as _;
use shoal_model::release::Release;
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::{
    self, CanaryStage, DeploymentState, Item, STACK_BYTES_MAX, Stack, StackPart, StackVersion,
};
use shoal_model::{DeploymentId, Meta, Service};
use shoal_rules::deployment::order::Order;
use shoal_rules::deployment::steps::Steps;
use shoal_rules::deployment::{canary, restoration, reversal};
use shoal_rules::judge::canary_health;
use shoal_rules::{Effect, Failure, access, preview, progress, service};
use shoal_store::State;
use std::sync::Arc;

/// Bounds on the parts of all stacks together that are not committed.
const STAGED_BYTES_MAX: u64 = 2 * STACK_BYTES_MAX;
const STAGED_PARTS_MAX: usize = 50_000;

const NAME_BYTES_MAX: usize = 63;

impl Handler for GetProgress {
    async fn handle(self, call: Call<'_>) -> Result<ServiceProgress, Failure> {
        let service = service::live_service(call.state, self.0)?;
        let mut progress = progress::of(call.state, service, call.context.clock.now().into());
        add_canary(&call, service, &mut progress);
        Ok(progress)
    }
}

/// Adds the two versions and the leader's verdict, if the service has a canary.
fn add_canary(call: &Call<'_>, service: &Service, progress: &mut ServiceProgress) {
    if service.canary().is_none() {
        return;
    }
    let counters = call.context.netfeeds.traffic().tasks;
    progress.versions = progress::versions(call.state, service, &counters);
    let judgements = &call.context.judgements;
    let score = judgements.scores.borrow().get(&service.id).copied().unwrap_or_default();
    let alarms = judgements.alarms.borrow();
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
                add_canary(&call, service, progress);
            }
        }
        Ok(StackView {
            versions: earlier(stack).chain([&stack.current]).cloned().collect(),
            members,
            pruned: stack.deployment.pruned.clone(),
            error: stack.deployment.error.clone(),
            reversal: stack.deployment.reversal.clone(),
            canary: canary::view(stack),
            expiry: stack.expiry,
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
        let Self { name, id, first, items } = self;
        check_name(&name)?;
        let decide = |state: &State| {
            if state.stack_part(id, first).is_some() {
                return Ok((Vec::new(), ()));
            }
            let staged = state.stack_parts().filter(|part| state.version_of(part).is_none());
            let sizes: Vec<_> =
                staged.map(|it| it.bytes).chain(items.iter().map(Item::bytes)).collect();
            if sizes.len() > STAGED_PARTS_MAX || sizes.iter().sum::<u64>() > STAGED_BYTES_MAX {
                let text = format!(
                    "too many large stacks are being sent: try again; abandoned ones expire after {} minutes",
                    EXPIRY.as_secs() / 60
                );
                return Err(Failure::new(ErrorCode::ResourceExhausted, text));
            }
            let mut actions = creations(&name, id, first, &items);
            actions.extend(seal(call.context, state, id, first)?);
            Ok((actions, ()))
        };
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
        // Another attempt needs the staged parts.
        if !outcome.as_ref().is_err_and(|failure| failure.effect != Effect::None) {
            discard(call.context, &ids).await;
        }
        outcome
    }
}

impl Handler for RollBackStack {
    /// Deploys the content of an earlier version as a new one.
    async fn handle(self, call: Call<'_>) -> Result<Deployed, Failure> {
        let Self { name, id, to, options, plan, restores_secrets } = self;
        if let Some(deployed) = committed(call.state, &name, id) {
            return Ok(deployed);
        }
        let stack = find(call.state, &name)?;
        let target = to.map_or_else(|| last_good(stack), |number| numbered(stack, number))?;
        let mut items = items_of(call.state, target.deployment_id);
        let warnings = restoration::prepare(call.state, &mut items, restores_secrets);
        if to.is_none() && !warnings.is_empty() {
            restoration::check_effect(call.state, stack, target.number, &items)?;
        }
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
        };
        let state = call.context.fresh_view().await?;
        let mut deployed = request.handle(Call { state: &state, ..call }).await?;
        deployed.warnings.extend(warnings);
        Ok(deployed)
    }
}

impl Handler for PromoteStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(name) = &self;
        let decide = |state: &State| {
            let mut stack = find(state, name)?.clone();
            if stack.undecided_canary().is_some() {
                stack.deployment.canary_stage = CanaryStage::Promoting;
                return Ok((vec![StoreAction::Update(Object::Stack(Box::new(stack)))], ()));
            }
            if call.repeated && stack.deployment.reversal.is_none() {
                return Ok((Vec::new(), ()));
            }
            Err(Failure::precondition(format!(
                "stack `{name}` has no canary: `shoal stack history {name}` shows how its last deployment has ended"
            )))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for AbortStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(name) = &self;
        let decide = |state: &State| {
            let mut stack = find(state, name)?.clone();
            if stack.deployment.reversal.is_some() {
                return Ok((Vec::new(), ()));
            }
            if !stack.current.state.is_running() {
                return Err(Failure::precondition(format!(
                    "the deployment of stack `{name}` has ended: `shoal stack rollback {name}` returns to an earlier version"
                )));
            }
            reversal::begin(&mut stack, None, call.context.clock.now());
            Ok((vec![StoreAction::Update(Object::Stack(Box::new(stack)))], ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveStack {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| {
            let stack = state.stack_by_name(&self.0);
            if let Some(preview) = stack.filter(|stack| stack.expiry.is_some()) {
                return Ok((Vec::from_iter(preview::begin_removal(preview, false)), Vec::new()));
            }
            let removal =
                stack.map(|stack| StoreAction::Remove { key: stack.key(), version: None });
            let ids = stack.into_iter().flat_map(Stack::versions).map(|it| it.deployment_id);
            Ok((Vec::from_iter(removal), Vec::from_iter(ids)))
        };
        let ids = call.context.propose_decided(call.state, decide).await?;
        discard(call.context, &ids).await;
        Ok(())
    }
}

async fn deploy(mut request: DeployStack, call: Call<'_>) -> Result<Deployed, Failure> {
    check_name(&request.name)?;
    let log = build_log(call.state, &admitted(call.context, call.state, &request)?, &request);
    request.items.extend(log);
    let request = Arc::new(request);
    let context = call.context.clone();
    let state = call.state.clone();
    let tried = Arc::clone(&request);
    let cancel = context.cancel.child_token();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let outcome = plan::compute_aside(move || {
        let steps = steps(&context, &state, &tried)?;
        let mut copy = Forecast::new(state.clone(), steps.now, Arc::clone(&context.ids));
        let mut deployed = trial(&mut copy, &steps, next_stack(&state, &steps, &tried, None)?)?;
        if tried.plan {
            deployed.plans = plan::outcome(&state, copy, &plan::time_limit(&cancel))?;
        }
        Ok::<_, Failure>(deployed)
    });
    let deployed = outcome.await?;
    if request.plan {
        return Ok(deployed);
    }
    let decide = |state: &State| {
        let stack = next_stack(
            state,
            &admitted(call.context, state, &request)?,
            &request,
            call.context.author.clone(),
        )?;
        let number = stack.current.number;
        let write =
            if request.follows.is_some() { StoreAction::Update } else { StoreAction::Create };
        let mut actions = creations(&request.name, request.id, request.staged, &request.items);
        actions.extend(seal(call.context, state, request.id, request.staged)?);
        actions.push(write(Object::Stack(Box::new(stack))));
        Ok((actions, number))
    };
    Ok(Deployed { number: call.context.propose_decided(call.state, decide).await?, ..deployed })
}

/// As [`steps`], if the user may deploy all that the version has in this state.
fn admitted<'a>(
    context: &'a Context,
    state: &'a State,
    request: &'a DeployStack,
) -> Result<Steps<'a>, Failure> {
    let steps = steps(context, state, request)?;
    if let Some(gate) = &context.gate {
        gate.admit_version(state, steps.name, &steps.items, steps.preview.is_some())?;
    }
    Ok(steps)
}

/// The write that keeps a deployer from exchanging staged parts between the check of a version and its commit. Each of
/// its entries that follows `staged` parts also writes the first of them, so of two such entries the later one is stale.
fn seal(
    context: &Context,
    state: &State,
    id: DeploymentId,
    staged: u32,
) -> Result<Option<StoreAction>, Failure> {
    if context.gate.is_none() || staged == 0 {
        return Ok(None);
    }
    let first = state.stack_part(id, 0).ok_or_else(expired)?;
    Ok(Some(StoreAction::Update(Object::StackPart(Box::new(StackPart::clone(first))))))
}

fn expired() -> Failure {
    Failure::precondition("pieces of the stack have expired: deploy again")
}

fn steps<'a>(
    context: &'a Context,
    state: &'a State,
    request: &'a DeployStack,
) -> Result<Steps<'a>, Failure> {
    let mut items: Vec<_> = state.parts_of(request.id).map(|part| &part.item).collect();
    if u32::try_from(items.len()) != Ok(request.staged) {
        return Err(expired());
    }
    items.extend(&request.items);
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
        now,
        ids: &*context.ids,
    })
}

/// The answer to a repeated request whose first attempt has taken effect.
fn committed(state: &State, name: &str, id: DeploymentId) -> Option<Deployed> {
    let version =
        state.stack_by_name(name)?.versions().find(|version| version.deployment_id == id)?;
    Some(Deployed { number: version.number, restores: version.restores, ..Deployed::default() })
}

fn creations(name: &str, id: DeploymentId, first: u32, items: &[Item]) -> Vec<StoreAction> {
    let parts = (first..=u32::MAX).zip(items).map(|(index, item)| StackPart {
        deployment_id: id,
        index,
        meta: Meta::default(),
        stack: name.to_owned(),
        bytes: item.bytes(),
        item: item.clone(),
    });
    parts.map(|part| StoreAction::Create(Object::StackPart(Box::new(part)))).collect()
}

/// Deletes the parts of these deployments that no stack names. If that fails, they expire.
async fn discard(context: &Context, ids: &[DeploymentId]) {
    let state = context.store.view();
    let parts = ids.iter().flat_map(|id| state.parts_of(*id));
    let unused = parts.filter(|part| state.version_of(part).is_none());
    let removals: Vec<_> =
        unused.map(|part| StoreAction::Remove { key: part.key(), version: None }).collect();
    if let Err(failure) = context.propose_chunks(removals).await {
        tracing::debug!(err = %failure.error, "unused parts of a stack are left to expire");
    }
}

fn items_of(state: &State, id: DeploymentId) -> Vec<Item> {
    state.parts_of(id).map(|part| part.item.clone()).collect()
}

fn find<'a>(state: &'a State, name: &str) -> Result<&'a Stack, Failure> {
    state.stack_by_name(name).ok_or_else(|| access::no_versions(name))
}

fn numbered(stack: &Stack, number: u64) -> Result<&StackVersion, Failure> {
    stack.versions().find(|version| version.number == number).ok_or_else(|| {
        let name = &stack.name;
        let text = format!(
            "stack `{name}` has no version {number}: `shoal stack history {name}` lists those it keeps"
        );
        Failure::new(ErrorCode::NotFound, text)
    })
}

/// The earlier versions, without the record of an earlier deployment of the current one.
fn earlier(stack: &Stack) -> impl DoubleEndedIterator<Item = &StackVersion> {
    stack.earlier.iter().filter(move |version| version.number != stack.current.number)
}

/// The newest earlier version that completed, or else the newest that has not failed.
fn last_good(stack: &Stack) -> Result<&StackVersion, Failure> {
    let completed = earlier(stack).rfind(|version| version.state == DeploymentState::Completed);
    let unfailed = || earlier(stack).rfind(|version| version.state != DeploymentState::Failed);
    completed.or_else(unfailed).ok_or_else(|| {
        let name = &stack.name;
        Failure::precondition(match earlier(stack).next() {
            None => format!("stack `{name}` has no earlier version"),
            Some(_) => {
                format!("all earlier versions of stack `{name}` have failed: name one with `--to`")
            }
        })
    })
}

fn check_name(name: &str) -> Result<(), Failure> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '_'));
    if is_valid && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "invalid stack name: use at most {NAME_BYTES_MAX} letters, digits, `-` and `_`"
    )))
}
