//! What a deployer may set.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_a_deployer_gets_neither_root_nor_another_stack_through_either_client() {
        story(1, 0, "specs");
    }
}
