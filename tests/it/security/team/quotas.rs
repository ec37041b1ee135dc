//! Quotas on what one identity can create and keep open.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_a_colleague_who_takes_all_it_can_leaves_space_for_the_others() {
        story(1, 0, "quotas");
    }
}
