//! Staging the parts of a stack, choosing among its versions, and controlling its deployment.

use crate::deployment::reversal;
use crate::task::stop_order;
use crate::validate::preview;
use crate::variables::{record, taking};
use crate::{Failure, access};
use shoal_model::control::Deployed;
use shoal_model::control::request::{DeployStack, StageStack};
use shoal_model::rpc::ErrorCode;
use shoal_model::stack::{
    CanaryStage, DeploymentState, Item, STACK_BYTES_MAX, Stack, StackPart, StackVersion,
};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::store::object::StoreObject as _;
use shoal_model::{DeploymentId, Meta, Timestamp};
use shoal_store::State;
use std::time::Duration;

/// Parts that were never committed, and a stack whose objects are all gone, are deleted after this
/// long.
pub const EXPIRY: Duration = Duration::from_secs(600);

/// Limits on the uncommitted parts of all stacks together. Admins get twice as much, so that
/// deployers can never block an admin's deployment.
const STAGED_BYTES_MAX: u64 = 2 * STACK_BYTES_MAX;
const STAGED_PARTS_MAX: usize = 50_000;

const NAME_BYTES_MAX: usize = 63;

/// Stores one part of a version. `is_confined` means that the caller is not an admin.
pub fn staging(
    state: &State,
    request: &StageStack,
    is_confined: bool,
) -> Result<Vec<StoreAction>, Failure> {
    let StageStack { ref name, id, first, ref items } = *request;
    taking::check_level(state, items)?;
    if state.stack_part(id, first).is_some() {
        return Ok(Vec::new());
    }
    let staged = state.stack_parts().filter(|part| state.version_of(part).is_none());
    let sizes: Vec<_> = staged.map(|it| it.bytes).chain(items.iter().map(Item::bytes)).collect();
    let factor: u8 = if is_confined { 1 } else { 2 };
    if sizes.len() > STAGED_PARTS_MAX * usize::from(factor)
        || sizes.iter().sum::<u64>() > STAGED_BYTES_MAX * u64::from(factor)
    {
        let text = format!(
            "too many large stacks are being sent: try again; abandoned ones expire after {} minutes",
            EXPIRY.as_secs() / 60
        );
        return Err(Failure::new(ErrorCode::ResourceExhausted, text));
    }
    let mut actions = creations(name, id, first, items);
    actions.extend(seal(is_confined, state, id, first)?);
    Ok(actions)
}

/// Promotes the stack's canary.
pub fn promotion(state: &State, name: &str, repeated: bool) -> Result<Vec<StoreAction>, Failure> {
    let mut stack = find(state, name)?.clone();
    if stack.undecided_canary().is_some() {
        stack.deployment.canary_stage = CanaryStage::Promoting;
        return Ok(vec![StoreAction::Update(Object::Stack(Box::new(stack)))]);
    }
    if repeated && stack.deployment.reversal.is_none() {
        return Ok(Vec::new());
    }
    Err(Failure::precondition(format!(
        "stack `{name}` has no canary: `shoal stack history {name}` shows how its last deployment has ended"
    )))
}

/// Aborts the running deployment and rolls it back.
pub fn abort(state: &State, name: &str, now: Timestamp) -> Result<Vec<StoreAction>, Failure> {
    let mut stack = find(state, name)?.clone();
    if stack.deployment.reversal.is_some() {
        return Ok(Vec::new());
    }
    if !stack.current.state.is_running() {
        return Err(Failure::precondition(format!(
            "the deployment of stack `{name}` has ended: use `shoal stack rollback {name}` to \
             return to an earlier version"
        )));
    }
    reversal::begin(&mut stack, None, now);
    Ok(vec![StoreAction::Update(Object::Stack(Box::new(stack)))])
}

/// Returns the write that marks a completed deployment as failed, or none if a newer deployment
/// exists.
///
/// # Errors
/// The stack does not exist.
pub fn failure(
    state: &State,
    request: &shoal_model::control::request::FailDeployment,
) -> Result<Vec<StoreAction>, Failure> {
    const REASON_CHARS_MAX: usize = 1_000;
    let mut stack = find(state, &request.stack)?.clone();
    if stack.current.deployment_id != request.id
        || stack.current.state != DeploymentState::Completed
    {
        return Ok(Vec::new());
    }
    stack.current.state = DeploymentState::Failed;
    stack.deployment.error =
        Some(shoal_model::primitives::error::printable(&request.reason, REASON_CHARS_MAX));
    Ok(vec![StoreAction::Update(Object::Stack(Box::new(stack)))])
}

/// Removes a stack's record. Also returns the deployments whose parts can then be deleted.
pub fn removal(state: &State, name: &str) -> (Vec<StoreAction>, Vec<DeploymentId>) {
    let stack = state.stack_by_name(name);
    if let Some(preview) = stack.filter(|stack| stack.expiry.is_some()) {
        return (Vec::from_iter(preview::begin_removal(preview, false)), Vec::new());
    }
    let removal = stack.map(|stack| StoreAction::Remove { key: stack.key(), version: None });
    let ids = stack.into_iter().flat_map(Stack::versions).map(|it| it.deployment_id);
    (removal.into_iter().chain(record::removal(state, name)).collect(), Vec::from_iter(ids))
}

/// Works like [`removal`], unless the stack's services have to stop in an order. The record then
/// stays until the leader has [taken the stack apart](crate::deployment::removal).
pub fn teardown(state: &State, name: &str) -> (Vec<StoreAction>, Vec<DeploymentId>) {
    let is_ordered = |stack: &&Stack| {
        stack.expiry.is_none() && (stack.is_removing || stop_order::matters(state, stack))
    };
    let Some(stored) = state.stack_by_name(name).filter(is_ordered) else {
        return removal(state, name);
    };
    let mut stack = Stack { is_removing: true, ..stored.clone() };
    if stack.current.state.is_running() {
        stack.current.state = DeploymentState::Failed;
        stack.deployment.error = Some("the stack was removed".to_owned());
    }
    (vec![StoreAction::Update(Object::Stack(Box::new(stack)))], Vec::new())
}

/// Returns the write that stops a deployer from swapping staged parts between a version's
/// validation and its commit. Every log entry from a deployer that follows `staged` parts also
/// rewrites the first part. If two such entries race, the later one is therefore rejected as stale.
pub fn seal(
    is_confined: bool,
    state: &State,
    id: DeploymentId,
    staged: u32,
) -> Result<Option<StoreAction>, Failure> {
    if !is_confined || staged == 0 {
        return Ok(None);
    }
    let first = state.stack_part(id, 0).ok_or_else(expired)?;
    Ok(Some(StoreAction::Update(Object::StackPart(Box::new(StackPart::clone(first))))))
}

/// All items of the version: those that were staged, and those of the request.
pub fn all_items<'a>(state: &'a State, request: &'a DeployStack) -> Result<Vec<&'a Item>, Failure> {
    let mut items: Vec<_> = state.parts_of(request.id).map(|part| &part.item).collect();
    if u32::try_from(items.len()) != Ok(request.staged) {
        return Err(expired());
    }
    items.extend(&request.items);
    Ok(items)
}

fn expired() -> Failure {
    Failure::precondition("the uploaded parts of the stack have expired: deploy again")
}

/// Returns the response for a retried request whose first attempt has taken effect.
pub fn committed(state: &State, name: &str, id: DeploymentId) -> Option<Deployed> {
    let version =
        state.stack_by_name(name)?.versions().find(|version| version.deployment_id == id)?;
    Some(Deployed { number: version.number, restores: version.restores, ..Deployed::default() })
}

/// Stores each item as a part, numbered from `first`.
pub fn creations(name: &str, id: DeploymentId, first: u32, items: &[Item]) -> Vec<StoreAction> {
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

/// The stack of this name.
pub fn find<'a>(state: &'a State, name: &str) -> Result<&'a Stack, Failure> {
    state.stack_by_name(name).ok_or_else(|| access::no_versions(name))
}

/// The version with this number, if the stack still keeps it.
pub fn numbered(stack: &Stack, number: u64) -> Result<&StackVersion, Failure> {
    stack.versions().find(|version| version.number == number).ok_or_else(|| {
        let name = &stack.name;
        let text = format!(
            "stack `{name}` has no version {number}: list its versions with `shoal stack history \
             {name}`"
        );
        Failure::new(ErrorCode::NotFound, text)
    })
}

/// Returns the stack's earlier versions, except for any earlier deployment of the current version.
pub fn earlier(stack: &Stack) -> impl DoubleEndedIterator<Item = &StackVersion> {
    stack.earlier.iter().filter(move |version| version.number != stack.current.number)
}

/// Returns the number of the version that first had the content of `version`, following any number
/// of rollbacks.
fn original(stack: &Stack, version: &StackVersion) -> u64 {
    stack.versions().rev().fold(version.number, |number, other| {
        other.restores.filter(|_| other.number == number).unwrap_or(number)
    })
}

/// Whether the version was rolled back, or was restored by a rollback and is running now.
fn is_passed(stack: &Stack, version: &StackVersion) -> bool {
    let skips_it = |rollback: &StackVersion| {
        rollback.number > version.number && rollback.restores.is_some_and(|to| to < version.number)
    };
    let runs = stack.current.state == DeploymentState::Completed
        && original(stack, version) == original(stack, &stack.current);
    runs || stack.versions().any(skips_it)
}

/// Returns the newest earlier version that completed, or else the newest that has not failed. Each
/// further rollback goes further back, and never returns to a version that was rolled back.
pub fn last_good(stack: &Stack) -> Result<&StackVersion, Failure> {
    let open = || earlier(stack).filter(|version| !is_passed(stack, version));
    let completed = open().rfind(|version| version.state == DeploymentState::Completed);
    let unfailed = || open().rfind(|version| version.state != DeploymentState::Failed);
    completed.or_else(unfailed).ok_or_else(|| {
        let name = &stack.name;
        Failure::precondition(match earlier(stack).next() {
            None => format!("stack `{name}` has no earlier version"),
            Some(_) if stack.current.restores.is_some() => format!(
                "stack `{name}` is rolled back already, and has no older version that worked: \
                 list all versions with `shoal stack history {name}`, and choose one with `--to`"
            ),
            Some(_) => {
                format!("all earlier versions of stack `{name}` have failed: name one with `--to`")
            }
        })
    })
}

/// Checks the name of a stack.
pub fn check_name(name: &str) -> Result<(), Failure> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '-' | '_'));
    if is_valid && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "invalid stack name: use at most {NAME_BYTES_MAX} letters, digits, `-` and `_`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_never_returns_to_what_an_earlier_one_has_left() {
        for (history, expected) in [
            ("new new new", Some(2)),
            ("new new new 2", Some(1)),
            ("new new new 2 1", None),
            ("new new 1", None),
            ("new new new 2 new", Some(4)),
            ("new new new 2 new 4", Some(1)),
            ("new new new 2 3", Some(2)),
            ("new new new 2!", Some(2)),
            ("new new! new", Some(1)),
        ] {
            let found = last_good(&stack(history)).ok().map(|version| version.number);
            assert_eq!(found, expected, "{history}");
        }
    }

    /// Builds a stack from `history`. Each word is a version: `new`, or the number of the version
    /// that it restores. A `!` marks a failed version.
    fn stack(history: &str) -> Stack {
        let versions = (1..).zip(history.split(' ')).map(|(number, word)| StackVersion {
            number,
            deployment_id: DeploymentId::from_bits(1),
            created_at: Timestamp::default(),
            author: None,
            parts: 0,
            bytes: 0,
            restores: word.trim_end_matches('!').parse().ok(),
            is_rolled_back: false,
            failure: None,
            state: if word.ends_with('!') {
                DeploymentState::Failed
            } else {
                DeploymentState::Completed
            },
            release: Default::default(),
        });
        let mut earlier: Vec<_> = versions.collect();
        Stack {
            id: shoal_model::StackId::from_bits(1),
            meta: Meta::default(),
            name: "shop".to_owned(),
            current: earlier.pop().unwrap(),
            earlier,
            deployment: Default::default(),
            due_restarts: Default::default(),
            expiry: None,
            dialect: Default::default(),
            is_removing: false,
        }
    }
}
