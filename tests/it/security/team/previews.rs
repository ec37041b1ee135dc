//! Previews: stacks that expire.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_a_preview_takes_its_own_data_with_it_and_touches_no_other() {
        story(1, 1, "previews");
    }
}
