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
}
