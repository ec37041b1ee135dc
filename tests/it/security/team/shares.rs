//! What one identity can multiply and hold open.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_a_colleague_who_takes_all_it_can_leaves_room_for_the_others() {
        story(1, 0, "shares");
    }
}
