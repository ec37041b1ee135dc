//! What the leader lets a deployer do with the data of its stacks, and with the objects beside
//! them.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_a_deployer_restores_its_own_backups_and_no_label_gives_it_another_stack() {
        story(1, 0, "stacks");
    }

    #[test]
    fn root_a_stolen_token_neither_removes_a_backup_nor_reads_its_keys() {
        story(1, 0, "stolen_token");
    }

    #[test]
    fn root_the_keys_that_an_admin_deploys_for_backups_are_out_of_a_deployers_reach() {
        story(1, 0, "backup_keys");
    }
}
