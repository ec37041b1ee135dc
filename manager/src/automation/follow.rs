//! Automatic image updates for one service: queries its registry, and starts an ordinary update
//! when the tag's digest has changed.
//!
//! Only registries are queried. An image that a node has built is never used, so no node can
//! trigger an update.

use super::notes::{self, Field, News};
use super::sources::Sources;
use crate::context::Context;
use crate::registries::Registries;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::service::UpdateState;
use shoal_model::service::automation::Note;
use shoal_model::spec::Platform;
use shoal_model::spec::platform::oci_architecture;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, ServiceId};
use shoal_rules::access::Later;
use shoal_rules::access::images::{self, ImageRefusal, Proof};
use shoal_rules::{Failure, service};
use shoal_store::State;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The timeout for one tag lookup, including all its registry requests.
const LOOKUP_MAX: Duration = Duration::from_secs(60);
/// The longest time for which a lookup counts against the limit of concurrent lookups. A slower one
/// goes on, but lets the next one start.
const TURN_TIME_MAX: Duration = Duration::from_secs(2);
/// The longest wait before a service that was busy is checked again. That check doesn't query a
/// registry.
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The number of consecutive failures after which the user is notified. A single failure is normal.
const FAILURES_TOLD: u32 = 2;

const NOTE: Field = |it| &mut it.following;

/// The result of a tag lookup.
enum Found {
    /// The service needs no update.
    Nothing(News),
    /// The name with the new digest, and the platforms to run it on.
    Image(String, Vec<Platform>),
}

/// Polls the registry for the service's tag, and updates the service when the digest changes. Never
/// returns.
pub(super) async fn run(
    context: Context,
    sources: Arc<Sources>,
    lookups: Arc<Semaphore>,
    id: ServiceId,
    period: Duration,
) {
    let mut failures = 0_u32;
    loop {
        let turn = lookups.acquire().await;
        let Some(service) = at_rest(&context.store.view(), id) else {
            drop(turn);
            tokio::time::sleep(period.min(BUSY_PAUSE_MAX)).await;
            continue;
        };
        let looking = async {
            let found = look(&*sources.registries, &service).await?;
            if let Found::Image(image, _) = &found {
                confirm(&context, &*sources.registries, &service, image).await?;
            }
            Ok::<_, FollowError>(found)
        };
        let found = in_turn(turn, tokio::time::timeout(LOOKUP_MAX, looking)).await;
        let outcome = match found.unwrap_or(Err(FollowError::Silent)) {
            Ok(Found::Nothing(news)) => notes::tell(&context, id, NOTE, news).await,
            Ok(Found::Image(image, platforms)) => {
                update(&context, &service, &image, &platforms).await
            }
            Err(why) => Err(Failure::precondition(why)),
        };
        failures = if outcome.is_ok() { 0 } else { failures.saturating_add(1) };
        if let Err(Failure { error, .. }) = outcome
            && failures >= FAILURES_TOLD
            && let Err(failure) = notes::tell(
                &context,
                id,
                NOTE,
                News::Problem(format!("the automatic image update has failed: {error}")),
            )
            .await
        {
            tracing::debug!(service_id = %id, err = %failure.error, "failed to record a problem \
                 with an automatic image update");
        }
        tokio::time::sleep(period).await;
    }
}

/// Holds the permit `turn` only for the first part of a slow lookup. Otherwise the services of one
/// unresponsive registry would keep all others waiting for an hour.
async fn in_turn<T>(turn: impl Send, lookup: impl Future<Output = T>) -> T {
    let mut lookup = std::pin::pin!(lookup);
    if let Ok(found) = tokio::time::timeout(TURN_TIME_MAX, &mut lookup).await {
        return found;
    }
    drop(turn);
    lookup.await
}

/// Returns the service, unless an update or a deployment is in progress or was paused by the user.
/// A failed update is no obstacle, because the next image may contain the fix.
fn at_rest(state: &State, id: ServiceId) -> Option<Arc<Service>> {
    let service = state.service(id).filter(|service| !service.pending_delete)?;
    let is_busy = service.update_status.as_ref().is_some_and(|status| {
        status.state.is_moving()
            || status.held
            || status.awaits_start
            || status.state == UpdateState::RollbackPaused
    });
    let stack = service.spec.labels.get(STACK_LABEL).and_then(|name| state.stack_by_name(name));
    let is_deployed = stack.is_some_and(|stack| stack.current.state.is_running());
    (!is_busy && !is_deployed).then(|| Arc::clone(service))
}

/// Why a service's image can't be updated automatically now.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Image(#[from] shoal_model::image::reference::ReferenceError),
    #[error("{}", .0.message)]
    Registry(#[from] RpcError),
    #[error("the registry does not respond")]
    Silent,
    #[error(
        "the service's image is not known to come from Docker Hub: push it, and use `shoal svc update --image {tag} {service}`"
    )]
    NotFromHub { tag: String, service: String },
    #[error("`{tag}` points to {digest}, which supports none of the service's platforms")]
    NoPlatform { tag: String, digest: String },
    #[error(transparent)]
    Refused(#[from] ImageRefusal),
    #[error(
        "stack `{stack}` may run a new image of `{repository}` only if the stack itself can pull \
         it ({why}): an admin can run `shoal stack allow {stack} --image {repository}`"
    )]
    NotPublic { stack: String, repository: String, why: String },
}

/// Asks the registry whether the service's tag names a new image.
async fn look(registries: &dyn Registries, service: &Service) -> Result<Found, FollowError> {
    let spec = &service.spec;
    let running = Reference::parse(&spec.task.container.image)?;
    let name = running.without_digest();
    let auth = spec.registry_auth.as_ref().map(|it| it.0.as_str());
    let tag = name.familiar();
    let digest = registries.tag_digest(&name, auth).await?;
    if running.digest() == Some(&digest) {
        return Ok(Found::Nothing(News::Fine(format!(
            "the service runs the image that `{tag}` points to"
        ))));
    }
    if service.automation.rolled_back.contains(&digest) {
        let text = format!(
            "`{tag}` points to {}, which was rolled back and is not tried again",
            short(&digest)
        );
        return Ok(Found::Nothing(News::Fact(text)));
    }
    // The name of an image that was built in the cluster is also a valid Docker Hub name, which may
    // belong to a third party.
    if name.registry() == "docker.io" {
        let unknown = FollowError::NotFromHub { tag: tag.clone(), service: spec.name.clone() };
        let Some(own) = running.digest() else { return Err(unknown) };
        match registries.platforms(&name.with_digest(own.clone()), auth).await {
            Err(err) if err.code == ErrorCode::NotFound => return Err(unknown),
            known => drop(known?),
        }
    }
    let offered = registries.platforms(&name.with_digest(digest.clone()), auth).await?;
    let platforms = narrowed(&spec.task.placement.platforms, offered)
        .ok_or_else(|| FollowError::NoPlatform { tag: tag.clone(), digest: short(&digest) })?;
    Ok(Found::Image(format!("{tag}@{digest}"), platforms))
}

/// Checks that a deployer could give its service this image now.
async fn confirm(
    context: &Context,
    registries: &dyn Registries,
    service: &Service,
    image: &str,
) -> Result<(), FollowError> {
    let (stack, proof) = {
        let state = context.store.view();
        let Some(stack) = Later::new(&state).confined_stack(service) else { return Ok(()) };
        (stack, images::proof(&state, stack, image)?)
    };
    // The registry has just named the digest, so there is no need to confirm that the digest is in
    // the image's repository.
    let Some(Proof::Pullable(name)) = proof else { return Ok(()) };
    let auth = service.spec.registry_auth.as_ref().map(|auth| auth.0.as_str());
    registries.confirm_public(&name, auth).await.map_err(|why| FollowError::NotPublic {
        stack: stack.to_owned(),
        repository: name.familiar_name(),
        why: why.message,
    })
}

/// Returns the service's platforms that the image supports. No platform is added, because the user
/// may have chosen them.
fn narrowed(own: &[Platform], mut offered: Vec<Platform>) -> Option<Vec<Platform>> {
    // Drop the platform `unknown`, under which an image index lists its attestations.
    offered.retain(|platform| platform.os != "unknown");
    if own.is_empty() || offered.is_empty() {
        return Some(if own.is_empty() { offered } else { own.to_vec() });
    }
    let fits =
        |own: &str, other: &str| own.is_empty() || oci_architecture(own) == oci_architecture(other);
    let is_offered = |own: &&Platform| {
        offered.iter().any(|platform| {
            fits(&own.os, &platform.os) && fits(&own.architecture, &platform.architecture)
        })
    };
    let kept: Vec<_> = own.iter().filter(is_offered).cloned().collect();
    (!kept.is_empty()).then_some(kept)
}

/// Starts the update, unless the service has changed since it was `seen`.
async fn update(
    context: &Context,
    seen: &Service,
    image: &str,
    platforms: &[Platform],
) -> Result<(), Failure> {
    let decide = |state: &State| {
        let same =
            at_rest(state, seen.id).filter(|it| it.history.replaced == seen.history.replaced);
        let Some(stored) = same else { return Ok((Vec::new(), ())) };
        Later::new(state).new_image(&stored)?;
        let now = context.clock.now();
        let mut spec = stored.spec.clone();
        (spec.task.container.image, spec.task.placement.platforms) =
            (image.to_owned(), platforms.to_vec());
        let spec = service::pinned(state, &spec, Some(&stored.spec));
        let mut actions = service::update(state, &stored, spec, false, now)?;
        for action in &mut actions {
            if let StoreAction::Update(Object::Service(service)) = action {
                // This update is no deployment by a user, so the service keeps its stored defaults.
                // A service from 0.1.0 is thus updated as it always was.
                service.defaults = stored.defaults;
                // A tag that returns to an earlier image doesn't count as a rollback, so the tag
                // may move forward again.
                service.automation.rolled_back.clone_from(&stored.automation.rolled_back);
                let text = format!(
                    "the tag points to a new image, and an update to `{image}` was started"
                );
                service.automation.following = Some(Note::new(now, &text, false));
            }
        }
        Ok((actions, ()))
    };
    context.propose_decided(&context.store.view(), decide).await
}

/// Shortens a digest to `sha256:` and twelve digits.
fn short(digest: &Digest) -> String {
    digest.to_string().chars().take(19).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn a_slow_lookup_goes_on_and_lets_the_next_one_begin() {
        let (lookups, began) = (Semaphore::new(1), Instant::now());
        let slow = in_turn(lookups.acquire().await, sleep(LOOKUP_MAX));
        let next = async { lookups.acquire().await.map(|_| began.elapsed()).unwrap() };
        let ((), waited) = tokio::join!(slow, next);
        assert!((TURN_TIME_MAX..2 * TURN_TIME_MAX).contains(&waited));
        assert!(began.elapsed() >= LOOKUP_MAX);
    }
}
