//! Tests that a deployer can't gain the privileges that an admin has given a service.

use super::fixture::{Fixture, bind, has, labels, mounting, text, web};
use crate::access::spec::lock::{enterable, unlocked};
use shoal_model::access::allowance::Allowed;
use shoal_model::route::RouteSpec;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, Task, TaskId, testing};

fn lock(fixture: &Fixture) -> String {
    text(unlocked(&fixture.state, "shop"))
}

fn stored(fixture: &Fixture) -> &Service {
    fixture.state.service_by_name("shop_web").unwrap()
}

/// Makes the shop's service privileged, and then removes the privilege again. Returns a task of the
/// privileged version.
fn take_privilege_back(fixture: &mut Fixture) -> Task {
    fixture.add_service(&web(|spec| spec.task.container.privileged = true));
    let task = testing::task_of(TaskId::from_bits(1), stored(fixture));
    fixture.add_service(&web(|_| {}));
    task
}

fn end_update(fixture: &mut Fixture) {
    let service = Service { update_status: None, ..stored(fixture).clone() };
    fixture.apply(vec![StoreAction::Update(Object::Service(Box::new(service)))]);
}

#[test]
fn a_bind_of_an_admin_locks_its_stack_until_it_is_allowed() {
    let mut fixture = Fixture::new();
    fixture.add_service(&web(mounting(bind("/srv/shop"))));
    has(&lock(&fixture), "only admins can change or enter stack `shop`");
    has(&lock(&fixture), "shoal stack allow shop --bind /srv/shop");
    assert_eq!(text(unlocked(&fixture.state, "bank")), "");
    fixture.allow(Allowed::Bind { path: "/srv/shop".to_owned(), read_only: false });
    assert_eq!(lock(&fixture), "");
}

#[test]
fn names_labels_images_and_routes_lock_nothing() {
    let mut fixture = Fixture::new();
    fixture.add_service(&web(|spec| {
        spec.name = "storefront".to_owned();
        spec.labels.extend(labels(&[("traefik.enable", "true"), ("shoal.team", "a")]));
        spec.task.container.image = "private:1".to_owned();
        spec.routes = vec![RouteSpec::new("company.test".parse().unwrap(), 80)];
    }));
    assert_eq!(lock(&fixture), "");
}

#[test]
fn a_stack_is_locked_while_a_failure_could_bring_a_privilege_back() {
    let mut fixture = Fixture::new();
    take_privilege_back(&mut fixture);
    has(&lock(&fixture), "`Shoal.Privileged`");
    end_update(&mut fixture);
    assert_eq!(lock(&fixture), "");
}

#[test]
fn a_privileged_task_is_never_entered_and_locks_its_stack_until_it_ends() {
    let mut fixture = Fixture::new();
    let task = take_privilege_back(&mut fixture);
    end_update(&mut fixture);
    has(&text(enterable(&fixture.state, "shop", &task)), "a task of service `shop_web`");
    fixture.create(Object::Task(Box::new(task)));
    has(&lock(&fixture), "a task of service `shop_web`");
}
