//! Tests of which conditions are grouped into one problem, and especially which are not.

use super::conditions::{self, conditions};
use super::scripts::step;
use shoal_model::Timestamp;
use shoal_model::control::ServicePlan;
use shoal_model::monitoring::condition::{Condition, ConditionKind, Subject};
use shoal_model::store::command::{Object, StoreAction};
use shoal_rules::conditions::{Inputs, Memory, derive};
use shoal_rules::guards::node_loss;
use shoal_rules::problems::{Problem, affected, group};
use shoal_rules::release_analysis::Alarms;

/// Two stacks with their data on node `a`.
const SHOPS: &str = "pause b\npause c
    service copy 1 volume=other stack=shop-staging
    service db 1 volume=data stack=shop
    active b\nactive c\nwait 2";

#[test]
fn a_dead_node_is_one_problem_whose_next_step_is_about_production() {
    check(
        &format!("{SHOPS}\nkill a\nmanagers -a b c\nservice web 1 run=crash stack=shop\nwait 120"),
        &["node_down:a *replicas_missing:db crash_loop:web replicas_missing:copy \
           quorum_fragile:cluster"],
    );
}

#[test]
fn a_reader_who_does_not_get_the_cause_gets_its_first_effect() {
    let script = format!("{SHOPS}\nkill a\nwait 10\nservice app 1 run=crash stack=shop\nwait 120");
    let world = conditions::check(&script);
    let all = conditions(&world);
    let seen = group(&world.state, all.iter().filter(|it| it.stack.as_deref() == Some("shop")));
    assert_eq!(Vec::from_iter(seen.iter().map(brief)), ["*replicas_missing:db crash_loop:app"]);
    assert_eq!(affected(&world.state, seen[0].cause)[0].spec.name, "db");
}

#[test]
fn removing_a_dead_node_does_not_split_its_problem() {
    check(
        &format!("{SHOPS}\nkill a\nwait 30\nforget a\nwait 30"),
        &["*replicas_missing:db replicas_missing:copy"],
    );
}

#[test]
fn a_stale_record_does_not_stand_for_the_removed_node_that_it_leads_to() {
    let world = conditions::check(&format!("{SHOPS}\nkill a\nwait 30\nforget a\nwait 30"));
    let mut all = conditions(&world);
    let mut stale = all[0].clone();
    (stale.kind, stale.subject) = (ConditionKind::DnsRecordStale, Subject::Cluster);
    (stale.name, stale.stack) = ("cluster".to_owned(), None);
    all.push(stale);
    assert_eq!(
        Vec::from_iter(group(&world.state, &all).iter().map(brief)),
        ["*replicas_missing:db dns_record_stale:cluster replicas_missing:copy"]
    );
}

#[test]
fn a_forecast_names_the_site_that_needs_a_lost_database() {
    let world = conditions::check(&format!(
        "{SHOPS}\nservice web 1 stack=shop\nroute web\nservice mailer 1 stack=shop
         service dump 1 job=1 volume=dumps stack=shop"
    ));
    let sites_without = |name: &str| {
        let plan = ServicePlan {
            before: Some(world.service(name).spec.clone()),
            ..ServicePlan::default()
        };
        node_loss::sites(&world.state, &[plan], &[]).join(" ")
    };
    assert_eq!(["db", "copy", "mailer", "dump"].map(sites_without), ["web.test", "", "", ""]);
}

#[test]
fn two_dead_nodes_are_two_problems() {
    check(
        "service copy 1 volume=other stack=staging2\nservice db 1 volume=data stack=contest
         kill a\nkill b\nwait 30",
        &["node_down:b *replicas_missing:db", "node_down:a *replicas_missing:copy"],
    );
}

#[test]
fn what_was_wrong_before_or_has_its_own_reason_stays_apart() {
    check(
        "service db 1 volume=data stack=shop\npause a
         service old 1 run=crash stack=shop\nwait 120\nkill a
         service big 1 cpus=100 stack=shop\nwait 60",
        &["node_down:a *replicas_missing:db", "*crash_loop:old", "*replicas_missing:big"],
    );
}

#[test]
fn a_full_disk_explains_only_the_tasks_that_it_keeps_out() {
    check(
        "pause b\npause c\nfull a\nservice web 1\nwait 30",
        &["*disk_low:a replicas_missing:web"],
    );
    check("full a\nservice big 1 cpus=100\nwait 30", &["*replicas_missing:big", "*disk_low:a"]);
}

#[test]
fn a_database_that_crashes_explains_its_own_stack() {
    check(
        "service db 1 volume=data run=crash stack=shop\nwait 30
         service app 1 run=crash stack=shop\nservice blog 1 run=crash stack=blog\nwait 120",
        &["*crash_loop:db crash_loop:app", "*crash_loop:blog"],
    );
}

#[test]
fn a_failed_update_explains_only_what_its_own_tasks_do() {
    check(
        "service db 1 volume=data monitor=0\nupdate db run=crash\nwait 120",
        &["*update_stuck:db crash_loop:db"],
    );
    check(
        "service web 1\nroute web\noutage web old\nwait 20\nupdate web cpus=100\nwait 30",
        &["*route_unanswered:web", "*update_stuck:web"],
    );
}

#[test]
fn a_service_that_is_down_explains_its_routes() {
    check(
        "service web 1 restart=none\nroute web\noutage web old\nwait 20\nfail web.1\nwait 30",
        &["*replicas_missing:web route_unanswered:web"],
    );
}

#[test]
fn a_version_that_was_rolled_back_explains_no_later_crash() {
    check(
        "service web 2 rollback monitor=0\nupdate web run=crash\nwait 100
         fail web.1\nwait 2\nfail web.1\nwait 4\nfail web.1",
        &["*update_rolled_back:web", "*crash_loop:web"],
    );
}

#[test]
fn a_path_that_fails_is_no_effect_of_a_crash() {
    let world = conditions::check("service web 2\nfail web.1\nfail web.1\nwait 2\nfail web.1");
    let (state, id) = (&world.state, world.service("web").id);
    let mut alarms = Alarms::default();
    alarms.paths.entry(id).or_default().count = 1;
    let inputs = Inputs { state, memory: &Memory::default(), failing: &alarms, now: world.wall() };
    let found = derive(&inputs, Subject::Service(id));
    let problems = group(state, found.iter().map(|finding| &finding.condition));
    assert_eq!(
        Vec::from_iter(problems.iter().map(brief)),
        ["*crash_loop:web", "*path_failing:web"]
    );
}

#[test]
fn a_service_that_hangs_is_one_problem_although_its_requests_failed_first() {
    let mut world =
        conditions::check("service web 1\nroute web\nwait 100\noutage web old\nwait 20");
    let mut failing = conditions(&world).remove(0);
    (failing.kind, failing.since, failing.cause) =
        (ConditionKind::RouteFailing, Timestamp(0), None);
    world.apply(vec![StoreAction::Create(Object::Condition(Box::new(failing)))]);
    step(&mut world, "wait 10");
    let all = conditions(&world);
    let problems = Vec::from_iter(group(&world.state, &all).iter().map(brief));
    assert_eq!(problems, ["*route_unanswered:web route_failing:web"]);
}

/// Runs the script, and compares the resulting problems with `expected`. Each problem lists its
/// cause first, and a star marks the condition that provides its next step.
fn check(script: &str, expected: &[&str]) {
    let world = conditions::check(script);
    let all = conditions(&world);
    assert_eq!(Vec::from_iter(group(&world.state, &all).iter().map(brief)), expected);
}

fn brief(problem: &Problem<'_>) -> String {
    let word = |condition: &Condition| {
        let star = if condition == problem.next_step() { "*" } else { "" };
        format!("{star}{}:{}", condition.kind, condition.name)
    };
    Vec::from_iter(problem.conditions().map(word)).join(" ")
}
