//! The recorded stacks of objects.

use super::fixture::{
    Log, bytes, copy_through_snapshot, create, create_task, network, service, with_volume,
};
use crate::State;
use shoal_model::cluster::level;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    Labels, NodeId, RecordedStack, Service, ServiceId, TaskId, Volume, VolumeId, testing,
};

const WEB: ServiceId = ServiceId::from_bits(2);

#[test]
fn the_upgrade_records_the_stacks_once_and_changes_nothing_else() {
    let mut log = Log::with_nodes();
    add_shop(&mut log);
    let before = log.state.clone();
    assert_eq!(log.ok(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]), []);
    assert_eq!(stacks(&log.state), "- shop shop shop shop - -");
    for (old, new) in before.services().zip(log.state.services()) {
        assert_eq!(Service { stack: RecordedStack::Pending, ..Service::clone(new) }, **old);
    }
    let versions = |state: &State| Vec::from_iter(state.entities().map(|entity| *entity.meta()));
    assert_eq!(versions(&log.state), versions(&before));

    // A manager that loads the old state from a snapshot and applies the same entry must reach a
    // byte-identical state.
    let mut other = copy_through_snapshot(&before);
    other.apply(log.state.version().0, log.entries.last().unwrap());
    assert_eq!(bytes(&other), bytes(&log.state));

    relabel(&mut log, "bank");
    assert_eq!(stacks(&copy_through_snapshot(&log.state)), "- shop shop shop shop - -");
}

#[test]
fn a_new_object_gets_its_record_and_no_update_changes_it() {
    let mut log = Log::with_nodes();
    log.ok(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]);
    add_shop(&mut log);
    relabel(&mut log, "bank");
    assert_eq!(stacks(&log.state), "- shop shop shop shop - -");
}

#[test]
fn below_the_level_of_records_the_label_counts() {
    let mut log = Log::with_nodes();
    add_shop(&mut log);
    relabel(&mut log, "bank");
    let web = log.state.service(WEB).unwrap();
    assert_eq!((&web.stack, web.stack()), (&RecordedStack::Pending, Some("bank")));
}

/// Adds the stack `shop`: a service, a task that mounts one volume of the stack and one external
/// volume, a network, and an unused volume. Neither the task nor the volumes have a stack label.
fn add_shop(log: &mut Log) {
    let mut web = service(WEB.bits(), "shop_web");
    web.spec.labels = labels("shop");
    let mut net = network(1, "shop_net");
    net.spec.labels = labels("shop");
    let task = testing::task_of(TaskId::from_bits(1), &web);
    let task = with_volume(with_volume(task, "shop_data"), "media");
    let unused = Volume::new(VolumeId::MAX, "shop_old".to_owned(), NodeId::from_bits(1));
    log.ok(vec![
        create(Object::Service(Box::new(web))),
        create(Object::Network(Box::new(net))),
        create(Object::Volume(Box::new(unused))),
        create_task(task),
    ]);
    let assignment = log.assign(1, 1);
    log.ok(vec![assignment]);
}

/// Updates the service's stack label, and also tries to change its recorded stack.
fn relabel(log: &mut Log, stack: &str) {
    let mut web = Service::clone(log.state.service(WEB).unwrap());
    (web.spec.labels, web.stack) = (labels(stack), RecordedStack::of(Some(stack)));
    log.ok(vec![StoreAction::Update(Object::Service(Box::new(web)))]);
}

fn labels(stack: &str) -> Labels {
    Labels::from([(STACK_LABEL.to_owned(), stack.to_owned())])
}

/// The recorded stacks of the services, the task, the network and the volumes.
fn stacks(state: &State) -> String {
    let services = state.services().map(|service| service.stack());
    let tasks = state.tasks().map(|task| task.stack());
    let networks = state.networks().map(|network| network.stack());
    let volumes = state.volumes().map(|volume| volume.stack());
    let all = services.chain(tasks).chain(networks).chain(volumes);
    Vec::from_iter(all.map(|stack| stack.unwrap_or("-"))).join(" ")
}
