//! Tests of grants: role checks, parsing and formatting, and the permission errors that name a
//! missing grant.

use super::{Access, Grant, Grants, HostPattern, Role, StackPattern};
use crate::codec;
use crate::rpc::{ErrorCode, RpcError};

fn grant(role: Role, stack: &str) -> Grant {
    Grant::new(role, vec![stack.parse().unwrap()])
}

#[test]
fn a_role_includes_the_lower_ones_and_only_in_its_stacks() {
    let anna = Access::new("anna", [grant(Role::Deployer, "shop"), grant(Role::Viewer, "blog")]);
    let roles = [Role::Viewer, Role::Deployer, Role::Admin];
    let held = |stack| roles.map(|role| anna.require(role, stack).is_ok());
    assert_eq!(held(Some("shop")), [true, true, false]);
    assert_eq!(held(Some("blog")), [true, false, false]);
    assert_eq!([held(Some("bank")), held(None)], [[false; 3]; 2]);
    assert_eq!(roles.map(|role| anna.require_anywhere(role).is_ok()), [true, true, false]);
    assert!(anna.sees(Some("blog")) && !anna.sees(Some("bank")));
}

#[test]
fn a_refusal_names_the_grant_that_would_lift_it() {
    let stranger = Access::stranger();
    let host = "*.example.com".parse().unwrap();
    for (outcome, flags) in [
        (stranger.require(Role::Viewer, None), "--role viewer --stack '*'"),
        (stranger.require(Role::Deployer, None), "--role admin"),
        (stranger.require(Role::Deployer, Some("shop")), "--role deployer --stack shop"),
        (stranger.require_anywhere(Role::Viewer), "--role viewer --stack STACK"),
        (stranger.require_anywhere(Role::Admin), "--role admin"),
        (
            stranger.require_host("shop", &host),
            "--role deployer --stack shop --hostname '*.example.com'",
        ),
    ] {
        let error = RpcError::from(outcome.unwrap_err());
        assert_eq!(error.code, ErrorCode::PermissionDenied);
        let command = format!("`shoal user grant stranger {flags}`");
        assert!(error.message.ends_with(&command), "{}", error.message);
    }
}

#[test]
fn a_caller_is_sent_with_its_name_and_its_grants() {
    let grants = [grant(Role::Deployer, "shop*")];
    let bytes = codec::encode(&Access::new("anna", grants.clone())).unwrap();
    let anna: Access = codec::decode(&bytes).unwrap();
    assert_eq!((anna.name(), anna.grants()), ("anna", &grants[..]));
    assert_eq!(anna.role_in(Some("shop-2")), Some(Role::Deployer));
}

#[test]
fn lists_of_grants_are_equal_if_their_grants_are() {
    let list = |role| Grants::from(vec![grant(role, "shop")]);
    assert_eq!(list(Role::Viewer), list(Role::Viewer));
    assert_ne!(list(Role::Viewer), list(Role::Deployer));
}

#[test]
fn roles_and_patterns_survive_their_text() {
    for text in ["viewer", "deployer", "admin"] {
        assert_eq!(text.parse::<Role>().unwrap().to_string(), text);
    }
    assert!("root".parse::<Role>().unwrap_err().to_string().starts_with("`root` is not a role"));
    assert_eq!("shop_eu-*".parse::<StackPattern>().unwrap().to_string(), "shop_eu-*");
    assert_eq!("*.Example.com".parse::<HostPattern>().unwrap().to_string(), "*.example.com");
}
