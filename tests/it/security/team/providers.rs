//! Logins through real providers of OpenID Connect, and deployments from CI.

use super::story::story;

mod ci {
    use super::*;

    #[test]
    fn root_people_log_in_through_a_provider_on_the_command_line_and_in_a_browser() {
        story(1, 0, "single_sign_on oidc_provider");
    }

    #[test]
    fn root_a_job_trades_only_its_own_token_once_and_the_action_deploys_with_it() {
        story(1, 0, "jobs");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_people_log_in_through_keycloak() {
        story(1, 0, "single_sign_on keycloak");
    }
}
