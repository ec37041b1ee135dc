//! A project's relative bind mounts are uploaded with its releases, or become volumes.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_uploaded_bind_mounts_are_part_of_the_release_and_survive_their_node() {
    with_cluster(1, 1, async |test| tell(test, "releases/uploaded_mounts travelling", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_written_bind_mounts_outlast_scaling_a_rename_and_their_stack() {
        with_cluster(1, 1, async |test| {
            tell(test, "releases/uploaded_mounts returning", &[]).await
        });
    }

    #[test]
    fn root_what_a_task_wrote_to_a_path_of_its_project_is_never_left_behind_silently() {
        with_cluster(1, 0, async |test| tell(test, "releases/uploaded_mounts writing", &[]).await);
    }
}
