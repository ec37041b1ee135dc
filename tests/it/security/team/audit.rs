//! The audit log.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_the_audit_log_has_every_action_and_no_payload_and_outlasts_floods_crashes_and_outages()
    {
        story(1, 1, "audit");
    }
}
