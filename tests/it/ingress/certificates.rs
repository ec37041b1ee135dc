//! The certificates of routes, from the local CA, from a secret or by ACME.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_certificates_come_from_the_local_ca_or_from_a_secret() {
    with_cluster(1, 0, async |test| tell(test, "ingress/certificates", &[]).await);
}

#[test]
fn root_the_acme_account_the_sites_keys_and_the_local_root_are_replaced_by_a_command() {
    with_cluster(1, 0, async |test| tell(test, "ingress/key_rotation", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_acme_certificates_are_issued_renewed_and_replaced_when_revoked() {
        with_cluster(1, 1, async |test| {
            tell(test, "ingress/acme issued renewed revoked", &[]).await
        });
    }

    #[test]
    fn root_acme_copes_with_wrong_names_wildcards_and_a_failing_ca() {
        with_cluster(1, 1, async |test| {
            tell(test, "ingress/acme elsewhere wildcards down", &[]).await
        });
    }

    #[test]
    fn root_acme_works_behind_a_cdn_and_a_wildcard_spares_the_orders_of_its_names() {
        with_cluster(1, 1, async |test| {
            tell(test, "ingress/acme behind_cdn covered forgotten", &[]).await
        });
    }

    #[test]
    fn root_acme_proves_names_at_each_provider_of_dns_and_keeps_their_tokens_secret() {
        with_cluster(1, 1, async |test| tell(test, "ingress/acme providers tokens", &[]).await);
    }

    #[test]
    fn root_acme_orders_and_limits_outlive_their_leader() {
        with_cluster(3, 1, async |test| tell(test, "ingress/acme killed limited", &[]).await);
    }
}
