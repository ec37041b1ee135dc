//! Tests stacks where one name is a prefix of the other, and volumes whose names match both.

use super::fixture::{Fixture, has, labels, mount, of_stack, volume, volume_with, web};
use crate::access::exceptions;
use shoal_model::ServiceSpec;
use shoal_model::access::allowance::Allowed;
use shoal_model::control::request::ChangeAllowance;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::primitives::id::AllowanceId;

const SHARED: &str = "shop_eu_data";

/// A service of `stack` that reads a volume which the stack's file declares.
fn declaring(stack: &str, name: &str) -> ServiceSpec {
    web(|spec| {
        (spec.name, spec.labels) = (format!("{stack}_db"), of_stack(stack));
        mount(spec, volume_with(name, "", &[], &[(STACK_LABEL, stack)])).read_only = true;
    })
}

fn external(stack: &str, name: &str) -> ServiceSpec {
    let mut spec = declaring(stack, name);
    mount(&mut spec, volume(name)).read_only = true;
    spec
}

#[test]
fn the_later_stack_is_refused_in_either_order_until_an_admin_allows_the_volume() {
    for (first, later) in [("shop", "shop_eu"), ("shop_eu", "shop")] {
        for volume_exists in [false, true] {
            let mut fixture = Fixture::new();
            if volume_exists {
                fixture.add_volume(first, SHARED, &[]);
            } else {
                fixture.add_service(&declaring(first, SHARED));
            }
            let spec = declaring(later, SHARED);
            has(&fixture.refusal_of_admin(&spec), "shoal stack allow shop --volume shop_eu_data");
            // The volume is refused in an update of an existing service too.
            fixture.add_service(&declaring(later, "shop_eu_other"));
            has(&fixture.refusal_of_admin(&spec), &format!("stack `{first}`"));
            fixture.allow(Allowed::Volume(SHARED.to_owned()));
            assert_eq!(fixture.refusal_of_admin(&spec), "");
        }
    }
}

#[test]
fn neither_a_placeholder_nor_a_spec_that_can_return_hides_the_name() {
    let refusal_after = |specs: &[ServiceSpec], stack: &str| {
        let mut fixture = Fixture::new();
        for spec in specs {
            fixture.add_service(spec);
        }
        fixture.refusal_of_admin(&external(stack, &format!("{stack}_data")))
    };
    let mut labelled = external("shop", "shop_{{.Service.Labels.x}}");
    labelled.labels.extend(labels(&[("x", "eu_data")]));
    has(&refusal_after(&[labelled], "shop_eu"), "service `shop_db` of stack `shop`");
    let replaced = [external("shop", SHARED), external("shop", "shop_data")];
    has(&refusal_after(&replaced, "shop_eu"), "service `shop_db` of stack `shop`");
    let of_slots = [external("shop", "shop_{{.Task.Slot}}_data")];
    has(&refusal_after(&of_slots, "shop_1"), "matches two stacks");
    assert_eq!(refusal_after(&of_slots, "shop_eu"), "");
}

#[test]
fn stacks_go_on_sharing_a_volume_on_purpose() {
    let mut fixture = Fixture::new();
    fixture.add_volume("shop", "shop_data", &[]);
    fixture.add_volume("shop_eu", SHARED, &[]);
    for spec in [
        declaring("shop_eu", "shop_data"),
        declaring("shop", "bank_data"),
        external("shop", SHARED),
    ] {
        fixture.add_service(&spec);
    }
    // The stack that owns the volume may still declare it again.
    assert_eq!(fixture.refusal_of_admin(&declaring("shop_eu", SHARED)), "");
}

#[test]
fn stacks_that_share_a_volume_already_can_still_be_updated() {
    let mut fixture = Fixture::new();
    let entry = Allowed::Volume(SHARED.to_owned());
    fixture.allow(entry.clone());
    let mut both = [declaring("shop", SHARED), declaring("shop_eu", SHARED)];
    for spec in &both {
        fixture.add_service(spec);
    }
    let stacks = "shop*".parse().unwrap();
    let request = ChangeAllowance { stacks, allow: Vec::new(), disallow: vec![entry] };
    fixture.apply(exceptions::change(&fixture.state, &request, AllowanceId::MIN, false).unwrap().0);
    for spec in &mut both {
        spec.task.force_update += 1;
        assert_eq!(fixture.refusal_of_admin(spec), "");
    }
}
