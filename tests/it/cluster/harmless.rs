//! A failover does no harm, and a slow link does not cause one. The script is `harmless.sh`.

use crate::harness::story::play;
use crate::harness::with_cluster;

fn story(managers: u8, workers: u8, part: &str) {
    with_cluster(managers, workers, async |test| {
        play(test, &format!("cluster/harmless {part}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_blip_ends_nothing_and_a_failover_resets_the_clients_that_wait() {
        story(1, 1, "outages");
    }

    #[test]
    fn root_a_large_config_on_a_narrow_link_fences_nothing() {
        story(1, 1, "narrow_link worker1");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_large_entry_on_a_narrow_link_fails_no_request_and_ends_no_session() {
        story(3, 0, "large_entry");
    }
}
