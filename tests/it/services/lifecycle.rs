//! The containers of a stack have the same lifecycle as under Compose.

use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_first_deployment_comes_up_as_under_compose() {
        with_cluster(1, 0, async |test| tell(test, "services/lifecycle first_start", &[]).await);
    }

    #[test]
    fn root_a_slot_keeps_its_host_name_and_its_anonymous_volumes() {
        with_cluster(1, 0, async |test| tell(test, "services/lifecycle slot", &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_rabbitmq_keeps_its_messages_through_a_kill() {
        with_cluster(1, 0, async |test| tell(test, "services/lifecycle rabbitmq", &[]).await);
    }
}
