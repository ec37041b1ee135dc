//! Tasks that run to completion: one-off tasks, jobs and schedules.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_jobs_keep_their_concurrency_and_schedules_their_overlap() {
    with_cluster(3, 2, async |test| tell(test, "services/jobs", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_a_one_off_task_has_its_services_settings_a_terminal_and_no_traffic() {
        with_cluster(1, 1, async |test| tell(test, "services/one_offs streams traffic", &[]).await);
    }

    #[test]
    fn root_a_one_off_task_is_no_second_writer_and_ends_with_its_client() {
        with_cluster(1, 1, async |test| tell(test, "services/one_offs volumes ends", &[]).await);
    }
}
