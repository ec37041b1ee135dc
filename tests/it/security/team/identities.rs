//! Users and tokens, from the invitation to the removal.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_logins_work_once_with_dockers_client_and_end_when_they_should() {
        story(1, 0, "identities");
    }

    #[test]
    fn root_a_login_outlives_its_manager() {
        story(3, 0, "fallback");
    }
}
