//! The variables that the cluster keeps for a stack.

use super::story::story;

#[test]
fn root_a_fresh_clone_deploys_with_the_stored_variables_and_no_output_shows_them() {
    story(1, 0, "variables");
}
