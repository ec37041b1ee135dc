//! What the orchestrator does with the result of a release analysis.

use super::canary::{counts, play, running, shop, start};
use super::world::World;
use crate::analysis_results::AnalysisResults;
use shoal_model::route::traffic_poll::{Counts, Score, Versions};
use shoal_model::spec::{FailureAction, UpdateOrder};
use shoal_model::{ServiceMode, ServiceSpec};
use shoal_rules::release_analysis::{AnalysisResult, Release, unconfirmed_failures};
use shoal_rules::service::update;

const SCORE: Score = {
    let old = Counts { sent: 11, served: 11, failed: 0 };
    let both = Versions { old, new: Counts { sent: 9, served: 0, failed: 9 } };
    Score { users: both, probes: both, refusal: None }
};

fn analysed_shop(replicas: u64) -> (World, AnalysisResults) {
    let mut world = shop(ServiceMode::Replicated { replicas });
    let analysis_results = AnalysisResults::default();
    world.follow(&analysis_results);
    (world, analysis_results)
}

fn release(world: &mut World, change: fn(&mut ServiceSpec)) {
    let stored = world.service("web");
    let mut spec = stored.spec.clone();
    spec.task.container.args = vec!["new".to_owned()];
    spec.update.order = UpdateOrder::StartFirst;
    spec.update.failure_action = FailureAction::Rollback;
    change(&mut spec);
    world.apply(update(&world.state, &stored, spec, false, world.wall()).unwrap());
    play(world, "wait 30");
}

fn pronounce(world: &mut World, analysis_results: &AnalysisResults, outcome: AnalysisResult) {
    let service = world.service("web");
    let release = Release::of(&world.state, &service).unwrap();
    analysis_results.outcomes.send_replace([(service.id, (release, outcome))].into());
    play(world, "wait 40");
}

#[test]
fn the_old_tasks_stay_until_the_outcome_and_are_all_that_is_left_of_a_failed_update() {
    for replicas in [1, 3] {
        let (mut world, analysis_results) = analysed_shop(replicas);
        let before = running(&world, "old");
        release(&mut world, |_| {});
        assert_eq!(counts(&world), (before.len(), 1));
        pronounce(&mut world, &analysis_results, AnalysisResult::Failed(SCORE));
        play(&mut world, "state web rollback_completed");
        assert_eq!((running(&world, "old"), counts(&world).1), (before.clone(), 0));
        let status = world.service("web").update_status.clone().unwrap();
        assert!(status.message.contains("failed 9 of 9 requests"), "{}", status.message);
        assert_eq!(status.score, Some(SCORE));

        // The result for the last release says nothing about the next one.
        release(&mut world, |_| {});
        assert_eq!(counts(&world), (before.len(), 1));
        pronounce(&mut world, &analysis_results, AnalysisResult::NoObjection);
        play(&mut world, "state web completed");
    }
}

#[test]
fn an_update_that_is_not_evaluated_or_may_not_roll_back_waits_for_no_outcome() {
    let changes: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.ignores_requests = true,
        |spec| spec.update.failure_action = FailureAction::Continue,
    ];
    for change in changes {
        let (mut world, _analysis_results) = analysed_shop(1);
        release(&mut world, change);
        play(&mut world, "state web completed");
    }
}

#[test]
fn a_canary_is_aborted_or_promoted_by_its_outcome() {
    let (mut world, analysis_results) = analysed_shop(4);
    let before = running(&world, "old");
    start(&mut world, "new", 25);
    pronounce(&mut world, &analysis_results, AnalysisResult::Failed(SCORE));
    play(&mut world, "state web rollback_completed");
    assert_eq!((running(&world, "old"), counts(&world).1), (before, 0));

    world.change_service("web", |service| {
        service.spec.promote_after_ms = Some(1_000);
        service.spec.update.failure_action = FailureAction::Continue;
    });
    start(&mut world, "new", 25);
    pronounce(&mut world, &analysis_results, AnalysisResult::Proven(SCORE));
    play(&mut world, "state web completed");
    assert_eq!(counts(&world), (0, 4));
}

#[test]
fn an_update_that_goes_on_despite_unconfirmed_failures_warns_of_them() {
    let (mut world, analysis_results) = analysed_shop(1);
    release(&mut world, |_| {});
    pronounce(&mut world, &analysis_results, AnalysisResult::Unconfirmed(SCORE));
    play(&mut world, "state web completed");
    let warning = unconfirmed_failures(&world.service("web")).unwrap();
    assert!(warning.contains("failed 9 of 9 requests"), "{warning}");
}
