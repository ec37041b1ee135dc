//! Which images a caller who is not an admin may build and see. See
//! docs/reference/deployer-images.md.
//!
//! Builds and images never pass through the leader, so their routes check permissions with this
//! module.

use crate::caller::Confinement;
use crate::cluster::ask;
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use http::StatusCode;
use shoal_engine::EngineError;
use shoal_image::{Image, Reach, Reference};
use shoal_model::access::Role;
use shoal_model::access::allowance::Allowed;
use shoal_model::control::request::{ListAllowances, MayBuild};
use shoal_model::image::stack_images::{self, BuildScope, REGISTRY, parse_unambiguous, stack_of};
use shoal_model::rpc::RpcError;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often a deployer's build checks whether its stack has been locked.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The most images that the stacks of one deployer may have on a node. A node announces at most
/// `HOLDINGS_MAX` images to its cluster, and other users' images must fit too.
const IMAGES_MAX: usize = shoal_model::messages::images::HOLDINGS_MAX / 4;

/// Whether the caller is restricted to the images of its stacks.
pub(super) fn is_confined(api: &Api) -> bool {
    !api.caller.is_admin() || tunnel_scope(api).is_some()
}

/// Returns the build scope to which the manager at the other end of a tunnel has restricted the
/// caller, if any.
fn tunnel_scope(api: &Api) -> Option<&BuildScope> {
    match api.caller.confinement.as_ref()? {
        Confinement::Builds(scope) => scope.as_deref(),
        Confinement::Task(_) | Confinement::UnprivilegedTask(_) => None,
    }
}

/// Whether the caller may build for `stack`, and look at the results.
pub(super) fn deploys(api: &Api, stack: Option<&str>) -> bool {
    match tunnel_scope(api) {
        Some(scope) => stack == Some(scope.stack.as_str()),
        None => api.caller.access.require(Role::Deployer, stack).is_ok(),
    }
}

/// Returns the stack that a build is for: the stack that the caller has `named`, or else the stack
/// of the image's first name. Only an admin may build without a stack, or for a locked stack.
pub(super) async fn build_stack(
    api: &Api,
    named: Option<&str>,
    names: &[Reference],
) -> ApiResult<Option<String>> {
    if let Some(scope) = tunnel_scope(api) {
        return Ok(Some(scope.stack.clone()));
    }
    let implied = names.first().and_then(stack_of);
    match named.or(implied.as_deref()) {
        Some(stack) => {
            api.audit
                .object(&names.first().map_or(stack.to_owned(), Reference::familiar), Some(stack));
            api.caller.access.require(Role::Deployer, Some(stack)).map_err(RpcError::from)?;
            if !api.caller.is_admin() {
                ask(api, MayBuild(stack.to_owned())).await?;
            }
            Ok(Some(stack.to_owned()))
        }
        None if api.caller.is_admin() => Ok(None),
        None => Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "permission denied: `{}` may only build images for a stack: use `shoal stack \
                 deploy`, `shoal build --stack STACK`, or a name that begins with \
                 `{REGISTRY}/STACK/`",
                api.caller.name
            ),
        )),
    }
}

/// Refuses a new image with this many `names` if a confined caller's stacks have reached their
/// image quota on this node. An image counts once for each of its names.
pub(super) fn require_space(api: &Api, names: usize) -> ApiResult<()> {
    if !is_confined(api) {
        return Ok(());
    }
    // A caller with the stack pattern `*` gets a higher limit, because its count includes the
    // stacks of colleagues. No other pattern matches the name `*`.
    let most = if deploys(api, Some("*")) { 3 * IMAGES_MAX } else { IMAGES_MAX };
    let images = api.engine_unchecked().image_store().list();
    let own = images.iter().filter(|image| deploys(api, image.stack()));
    if own.map(|image| image.repo_tags.len().max(1)).sum::<usize>() + names.max(1) <= most {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "your stacks would exceed a deployer's quota of {most} images on this node: wait until \
         unused images are removed, or ask an admin to remove some with `shoal image rm` on this \
         node"
    )))
}

/// Cancels `build` once the caller may no longer build for `stack`. A check at the start is not
/// enough: a deployer controls how long its build takes, and so when the tags move to the new
/// image. The watch ends with the build.
pub(super) fn cancel_if_locked(api: &Api, stack: &str, build: &CancellationToken) {
    // For a build through a tunnel, the manager at the other end checks for the lock.
    if api.caller.is_admin() || tunnel_scope(api).is_some() {
        return;
    }
    let (api, stack, cancel) = (api.clone(), stack.to_owned(), build.clone());
    let watch = async move {
        while !cancel.is_cancelled() {
            tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
            // Only an explicit refusal cancels the build. Other errors are ignored, because nobody
            // can lock a stack while there is no leader.
            let answer = ask(&api, MayBuild(stack.clone())).await;
            if answer.is_err_and(|err| err.status() == StatusCode::FORBIDDEN) {
                cancel.cancel();
            }
        }
    };
    shoal_spawn::spawn(build.clone().run_until_cancelled_owned(watch));
}

/// Returns the restrictions on a build for `stack`, which must have been returned by
/// [`build_stack`].
pub(super) async fn build_scope(api: &Api, stack: String) -> ApiResult<BuildScope> {
    if let Some(scope) = tunnel_scope(api) {
        return Ok(scope.clone());
    }
    Ok(BuildScope { allowed: allowed_patterns(api, Some(&stack)).await?, stack })
}

/// Returns the allowed image patterns of `stack`. Without a `stack`, returns those of all stacks
/// that the caller may see.
async fn allowed_patterns(api: &Api, stack: Option<&str>) -> ApiResult<Vec<String>> {
    let mut allowances = ask(api, ListAllowances).await?;
    allowances.retain(|allowance| stack.is_none_or(|stack| allowance.stacks.matches(stack)));
    let pattern =
        |allowed| if let Allowed::Image(pattern) = allowed { Some(pattern) } else { None };
    Ok(allowances.into_iter().flat_map(|allowance| allowance.allowed).filter_map(pattern).collect())
}

/// Whether an admin has allowed the repository of `name` to one of the caller's stacks.
pub(super) async fn is_allowed(api: &Api, name: &Reference) -> ApiResult<bool> {
    if let Some(scope) = tunnel_scope(api) {
        return Ok(scope.allows(name));
    }
    let patterns = allowed_patterns(api, None).await?;
    Ok(patterns.iter().any(|pattern| stack_images::matches(pattern, name)))
}

/// Returns which registries the daemon may contact to check the caller's credentials for
/// `registry`. A confined caller can reach a private registry only if one of its allowed image
/// patterns is in that registry.
pub(super) async fn login_reach(api: &Api, registry: &str) -> ApiResult<Reach> {
    let is_in_registry = |pattern: &String| {
        let example = Reference::parse_name(&pattern.replace('*', "x"));
        pattern == "*" || example.is_ok_and(|name| name.registry() == registry)
    };
    if !is_confined(api) || allowed_patterns(api, None).await?.iter().any(is_in_registry) {
        return Ok(Reach::Anywhere);
    }
    Ok(Reach::Public)
}

/// Finds a local image by name or id. An image that the caller may not see is reported as not
/// found.
pub(super) async fn find(api: &Api, name: &str) -> ApiResult<Image> {
    let found = api.engine_unchecked().image_inspect(name);
    if !is_confined(api) {
        return Ok(found?);
    }
    let reference = parse_unambiguous(name);
    let allowed = match &reference {
        Some(reference) if !deploys(api, stack_of(reference).as_deref()) => {
            is_allowed(api, reference).await?
        }
        _ => false,
    };
    let is_visible = |image: &Image| {
        deploys(api, image.stack())
            || (allowed && reference.as_ref().is_some_and(|name| image.is_in_repository_of(name)))
    };
    let missing = || EngineError::NoSuch { object: "image", name: name.to_owned() }.into();
    found.ok().filter(is_visible).ok_or_else(missing)
}

/// Returns the key of a build's session. Each confined caller has a separate key space, so it can't
/// reach another user's files or secrets.
pub(super) fn session_key(api: &Api, id: &str) -> String {
    if id.is_empty() || !is_confined(api) {
        return id.to_owned();
    }
    // A header can't contain a line break, so this key never collides with a session id that an
    // admin's client has chosen.
    format!("{}\n{id}", api.caller.name)
}
