//! Tests quotas and the limit on network state at their boundaries.

use super::{check, undeliverable_service};
use shoal_model::access::{Access, Grant, Role};
use shoal_model::cluster::Redacted;
use shoal_model::route::RouteSpec;
use shoal_model::secret::{OnChange, Revision, SecretKind, SecretSpec};
use shoal_model::service::UpdateStatus;
use shoal_model::{
    RecordedStack, Secret, SecretId, Service, ServiceId, ServiceMode, Timestamp, testing,
};
use shoal_store::{Entity, State};
use std::sync::Arc;

#[test]
fn the_stacks_of_one_pattern_have_one_share() {
    let before = with_replicas(&[("shop", 600), ("bank", 900)]);
    let after = with_replicas(&[("shop", 600), ("bank", 900), ("shop-2", 600)]);
    let refusal = refusal_of(&before, &after, "shop*").unwrap();
    assert!(refusal.contains("1200 tasks") && refusal.contains("--stack shop-2"), "{refusal}");
    for patterns in ["shop* shop-2", "*", ""] {
        assert_eq!(refusal_of(&before, &after, patterns), None, "{patterns}");
    }
}

#[test]
fn a_stack_over_its_share_may_stay_and_shrink_and_holds_up_no_other() {
    let before = with_replicas(&[("shop", 3_000), ("bank", 1)]);
    for (shop, bank, is_refused) in [(3_000, 9, false), (2_000, 1, false), (3_001, 1, true)] {
        let after = with_replicas(&[("shop", shop), ("bank", bank)]);
        assert_eq!(refusal_of(&before, &after, "shop bank").is_some(), is_refused, "{shop}");
    }
}

#[test]
fn a_secret_counts_for_each_route_that_carries_it() {
    let [small, medium, large] = [1_000, 100_000, 400_000].map(|it| with_users(guarded(), it));
    assert_eq!(refusal_of(&State::new(), &small, "shop"), None);
    assert!(refusal_of(&small, &medium, "shop").unwrap().contains("network state"));
    assert_eq!(refusal_of(&small, &medium, ""), None);
    assert!(refusal_of(&small, &large, "").unwrap().contains("too much to send"));
    assert_eq!(refusal_of(&large, &with_users(guarded(), 300_000), "shop"), None);
    assert_eq!([&medium, &large].map(undeliverable_service), [None, Some("shop_web")]);
}

#[test]
fn routes_count_for_as_long_as_a_rollback_may_bring_them_back() {
    for update_status in [None, Some(UpdateStatus::updating(Timestamp(0)))] {
        let may_return = update_status.is_some();
        let previous_spec = Some(Box::new(guarded().spec));
        let service = Service { previous_spec, update_status, ..service(1, "shop", 1) };
        let [before, after] = [1_000, 400_000].map(|bytes| with_users(service.clone(), bytes));
        assert_eq!(refusal_of(&before, &after, "shop").is_some(), may_return);
    }
}

/// Returns the refusal of the change for a deployer with these stack patterns, or for an admin if
/// `patterns` is empty.
fn refusal_of(before: &State, after: &State, patterns: &str) -> Option<String> {
    let stacks = patterns.split_whitespace().map(|pattern| pattern.parse().unwrap()).collect();
    let access = Access::new("dan", [Grant::new(Role::Deployer, stacks)]);
    let deployer = (!patterns.is_empty()).then_some(&access);
    check(before, after, deployer).err().map(|failure| failure.error.message)
}

fn service(bits: u128, stack: &str, replicas: u64) -> Service {
    let mut spec = testing::mounting(&format!("{stack}_web"), &[]);
    spec.mode = ServiceMode::Replicated { replicas };
    let stack = RecordedStack::of(Some(stack));
    Service { stack, ..testing::service(ServiceId::from_bits(bits), spec) }
}

fn with_replicas(stacks: &[(&str, u64)]) -> State {
    let services = (1..).zip(stacks).map(|(bits, (stack, count))| service(bits, stack, *count));
    State::unchecked(services.map(|service| Entity::Service(Arc::new(service))).collect())
}

/// A service with 100 routes whose users are in the secret `shop_users`.
fn guarded() -> Service {
    let mut service = service(1, "shop", 1);
    service.spec.routes.extend((0..100).map(|number| RouteSpec {
        basic_auth: Some("shop_users".to_owned()),
        ..RouteSpec::new(format!("shop.test/{number}").parse().unwrap(), 80)
    }));
    service
}

fn with_users(service: Service, bytes: usize) -> State {
    let secret = Secret {
        id: SecretId::MIN,
        meta: Default::default(),
        spec: SecretSpec {
            kind: SecretKind::Secret,
            name: "shop_users".to_owned(),
            labels: Default::default(),
            templated: false,
            on_change: OnChange::Restart,
        },
        newest: Revision { number: 1, data: Redacted(vec![b'x'; bytes]) },
        older: Vec::new(),
        stack: service.stack.clone(),
        is_backup_key: false,
    };
    State::unchecked(vec![Entity::Secret(Arc::new(secret)), Entity::Service(Arc::new(service))])
}
