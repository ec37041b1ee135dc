//! Which conditions have a suggested fix, and when it is withheld.

use super::canary::{self, play};
use super::conditions::check;
use super::stack_reversals::at_canary;
use super::world::World;
use shoal_model::monitoring::condition::{Condition, ConditionKind as Kind, Severity, Subject};
use shoal_model::{ServiceMode, Timestamp};
use shoal_rules::conditions::{Cure, cure};

/// The suggested fix of the stored condition of this kind, which has to exist.
fn stored_cure(world: &World, kind: Kind) -> Option<Cure> {
    let condition = world.state.conditions().find(|condition| condition.kind == kind);
    cure(&world.state, condition.unwrap_or_else(|| panic!("there is no {kind}")))
}

/// The suggested fix that a condition of this kind would have.
fn cure_for(world: &World, kind: Kind, subject: Subject) -> Option<Cure> {
    let condition = Condition::new(kind, (subject, ""), Severity::Warning, Timestamp(0), "", "");
    cure(&world.state, &condition)
}

fn cure_of_web(world: &World, kind: Kind) -> Option<Cure> {
    cure_for(world, kind, Subject::Service(world.service("web").id))
}

#[test]
fn conditions_have_their_cures() {
    let cron = "service cron 1 job=1 every=20 restart=none\nwait 20\nfail cron.1";
    for (script, kind, expected) in [
        ("full a", Kind::DiskLow, Some(Cure::Prune)),
        ("starved a", Kind::MemoryLow, None),
        ("kill a\nwait 20", Kind::NodeDown, None),
        ("refusing a.test\nwait 11", Kind::CertificateNotRenewed, Some(Cure::RenewCertificate)),
        ("service db 1 volume=data\nwait 20", Kind::NotBackedUp, Some(Cure::SetUpBackups)),
        (cron, Kind::JobFailed, Some(Cure::RunJob)),
        ("service once 1 job=1 restart=none\nfail once.1\nwait 3", Kind::JobFailed, None),
    ] {
        assert_eq!(stored_cure(&check(script), kind), expected, "{script}");
    }
}

#[test]
fn a_backup_is_offered_only_while_its_node_is_up_and_never_for_a_collapsed_one() {
    let mut world = check("secret\nservice db 1 volume=data\nschedule data 2000\nwait 20");
    let volume = Subject::Volume(world.state.volumes().next().unwrap().id);
    assert_eq!(cure_for(&world, Kind::BackupLate, volume), Some(Cure::BackUp));
    assert_eq!(cure_for(&world, Kind::RepositoryUnchecked, volume), Some(Cure::CheckRepository));
    for kind in [Kind::BackupTooSmall, Kind::VolumeInDoubt, Kind::RehearsalFailed] {
        assert_eq!(cure_for(&world, kind, volume), None, "{kind}");
    }
    play(&mut world, "kill a; wait 20");
    assert_eq!(cure_for(&world, Kind::BackupLate, volume), None);
    assert_eq!(cure_for(&world, Kind::RepositoryUnchecked, volume), None);
}

#[test]
fn a_stuck_update_goes_back_unless_it_has_data_or_a_user_holds_it() {
    let stuck = |options: &str| {
        let mut world = check(&format!("service web 1 {options}\nwait 10"));
        let stored = world.service("web");
        let mut spec = stored.spec.clone();
        spec.task.container.image = "shop:2".to_owned();
        spec.task.placement.constraints.push("node.hostname==nowhere".to_owned());
        let update = shoal_rules::service::update(&world.state, &stored, spec, false, world.wall());
        world.apply(update.unwrap());
        play(&mut world, "wait 12");
        world
    };
    let mut world = stuck("");
    assert_eq!(stored_cure(&world, Kind::UpdateStuck), Some(Cure::AbortUpdate));
    world.change_service("web", |web| web.update_status.as_mut().unwrap().held = true);
    assert_eq!(cure_of_web(&world, Kind::UpdateStuck), None);
    assert_eq!(stored_cure(&stuck("volume=data"), Kind::UpdateStuck), None);
}

#[test]
fn a_failing_canary_is_aborted_together_with_its_stack() {
    let mut world = canary::shop(ServiceMode::Replicated { replicas: 2 });
    assert_eq!(cure_of_web(&world, Kind::RouteFailing), None);
    canary::start(&mut world, "new", 50);
    assert_eq!(cure_of_web(&world, Kind::RouteFailing), Some(Cure::AbortUpdate));
    assert_eq!(cure_of_web(&at_canary(), Kind::RouteFailing), Some(Cure::AbortDeployment));
}
