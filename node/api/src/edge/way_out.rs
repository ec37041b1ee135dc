//! Builds the error message for a caller whose role is too low for a route. Nothing here decides
//! whether a request is refused.
//!
//! The route table knows only that the caller lacks the role in every stack. This module adds a
//! more specific suggestion: another command, or a grant for the stack that the request concerns.
//! The message never reveals whether an object is hidden or does not exist.

use crate::asked::Asked;
use crate::caller::Audience;
use crate::error::ApiError;
use crate::state::Api;
use axum::extract::{FromRequestParts as _, RawPathParams};
use http::request::Parts;
use http::{Method, StatusCode};
use shoal_model::access::{Access, Role, StackPattern};
use shoal_wire::v1::PREFIX;

/// Returns a more helpful message for the refusal, if there is one.
pub(super) async fn refusal(
    api: &Api,
    audience: Audience,
    head: &mut Parts,
    asked: Asked,
) -> Option<ApiError> {
    let access = &api.caller.access;
    let Audience::Role(role) = audience else { return None };
    let missing = access.require_anywhere(role).err().filter(|_| !api.caller.is_stranger())?;
    let message = match role {
        Role::Admin => {
            let commands = other_commands(access, &head.method, head.uri.path())?;
            format!(
                "permission denied: use {commands} instead. To access the objects of a single \
                 node, {}",
                missing.reason()
            )
        }
        Role::Viewer | Role::Deployer => {
            let stack = named_stack(api, head, asked).await.filter(|name| is_stack_name(name))?;
            access.require(role, Some(&stack)).err()?.to_string()
        }
    };
    Some(ApiError::new(StatusCode::FORBIDDEN, message))
}

/// Suggests the stack-level commands that the caller can use instead of this machine-level engine
/// route.
fn other_commands(access: &Access, method: &Method, path: &str) -> Option<String> {
    use Role::{Deployer, Viewer};
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let commands: &[(Role, &str)] = match segments[..] {
        ["containers", "json"] => &[(Viewer, "stack ps"), (Viewer, "svc ps")],
        ["containers", "create"] => &[(Deployer, "svc run"), (Deployer, "stack deploy")],
        ["containers", _, "logs" | "attach", ..] => &[(Viewer, "svc logs")],
        ["containers", _, "exec"] | ["exec", ..] => &[(Deployer, "svc exec")],
        ["containers", _, "archive"] => &[(Deployer, "svc cp")],
        ["containers", _, "stats" | "top"] => &[(Viewer, "top")],
        ["containers", _, "restart"] => &[(Deployer, "svc update --force")],
        ["containers", _, "start" | "stop" | "kill"] => &[(Deployer, "svc scale")],
        // Clients inspect a container before they read its logs or enter it, so the commands for
        // those are suggested too.
        ["containers", _, "json"] => {
            &[(Viewer, "svc logs"), (Deployer, "svc exec"), (Viewer, "svc inspect")]
        }
        ["containers", ..] => &[(Viewer, "stack ps")],
        ["volumes"] => &[(Viewer, "volume ls")],
        ["volumes", _] if method == Method::GET => &[(Viewer, "volume inspect")],
        ["volumes", _] if method == Method::DELETE => &[(Deployer, "volume rm --cluster")],
        ["volumes", "create"] => &[(Deployer, "stack deploy")],
        _ => &[],
    };
    let usable = commands.iter().filter(|(role, _)| access.highest_role() >= Some(*role));
    let usable: Vec<_> = usable.map(|(_, words)| format!("`shoal {words}`")).collect();
    (!usable.is_empty()).then(|| usable.join(" or "))
}

/// Returns the stack that the request specifies. Otherwise returns the stack of the object that the
/// request refers to, if the caller may see that stack.
async fn named_stack(api: &Api, head: &mut Parts, asked: Asked) -> Option<String> {
    let segments = RawPathParams::from_request_parts(head, &()).await.ok();
    let name = segments.and_then(|segments| Some(segments.iter().next()?.1.to_owned()));
    if head.uri.path().strip_prefix(PREFIX).is_some_and(|path| path.starts_with("/stacks/")) {
        return name;
    }
    if asked.stack.is_some() {
        return asked.stack;
    }
    // A volume may be given as `NAME@NODE`.
    let stack = api.audit.ops.as_ref()?.stack_of(name.or(asked.volume)?.split('@').next()?)??;
    api.caller.access.sees(Some(&stack)).then_some(stack)
}

/// Whether `text` is a plain stack name. It goes into a suggested command that an admin will paste,
/// so it must neither be a pattern nor inject another command.
fn is_stack_name(text: &str) -> bool {
    !text.ends_with('*') && text.parse::<StackPattern>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::access::Grant;

    #[test]
    fn only_commands_that_the_caller_may_use_are_offered() {
        let offer = |role, path| {
            let grant = Grant::new(role, vec!["shop".parse().unwrap()]);
            other_commands(&Access::new("anna", [grant]), &Method::GET, path).unwrap_or_default()
        };
        assert!(offer(Role::Deployer, "/containers/web/json").contains("`shoal svc exec`"));
        assert_eq!(
            offer(Role::Viewer, "/containers/web/json"),
            "`shoal svc logs` or `shoal svc inspect`"
        );
        assert_eq!(offer(Role::Viewer, "/containers/web/exec"), "");
        assert_eq!(offer(Role::Deployer, "/swarm/unlockkey"), "");
    }

    #[test]
    fn a_suggested_grant_is_for_one_stack() {
        assert!(is_stack_name("shop-pr-1"));
        assert!(!["*", "shop*", "a;id", ""].into_iter().any(is_stack_name));
    }
}
