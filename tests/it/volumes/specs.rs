//! What the specs of services and their images do to volumes, and the examples of PostgreSQL.

use crate::harness::story::tell;
use crate::harness::with_cluster;

fn story(workers: u8, line: &str) {
    with_cluster(1, workers, async |test| tell(test, line, &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_a_renamed_service_and_a_volume_with_one_writer_never_get_two_writers() {
        story(0, "volumes/declarations renaming one_writer");
    }

    #[test]
    fn root_a_rollback_leaves_a_service_with_data_alone_unless_it_is_included() {
        story(0, "volumes/declarations upgrade");
    }

    #[test]
    fn root_one_name_is_one_volume_and_linked_services_start_and_move_together() {
        story(1, "volumes/together uploads socket from_swarm");
    }

    #[test]
    fn root_only_an_explicit_off_ends_the_protection_of_a_volume() {
        story(1, "volumes/declarations protection");
    }

    #[test]
    fn root_an_images_volume_inside_a_named_one_is_named_and_its_data_is_rescued() {
        story(1, "volumes/postgres_examples wrong_path");
    }

    #[test]
    fn root_the_examples_of_postgresql_are_backed_up_restored_and_get_a_new_password() {
        story(0, "volumes/postgres_examples readme password plain");
    }

    #[test]
    fn root_the_example_with_pgbackrest_returns_to_the_second_before_a_drop_table() {
        story(0, "volumes/postgres_examples point_in_time");
    }
}
