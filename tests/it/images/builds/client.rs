//! The options of `shoal build`.

use super::scene;
use crate::harness::script;

#[test]
fn root_check_names_broken_rules_and_builds_nothing() {
    scene(script!("client.sh", "broken_rules"));
}

#[test]
fn root_progress_comes_in_each_style() {
    scene(script!("client.sh", "progress_styles"));
}

#[test]
fn root_a_step_gets_more_rights_only_if_it_asks_and_the_client_allows() {
    scene(script!("client.sh", "more_rights"));
}

#[test]
fn root_calls_describe_a_dockerfile_and_build_nothing() {
    scene(script!("client.sh", "describing_calls"));
}
