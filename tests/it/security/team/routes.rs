//! What viewers and deployers get from each route, and from their everyday commands.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_no_route_shows_or_changes_another_stack_and_a_viewer_sees_no_environment() {
        story(1, 0, "routes");
    }

    #[test]
    fn root_viewers_and_deployers_do_their_daily_work_with_both_clients() {
        story(1, 1, "everyday");
    }
}
