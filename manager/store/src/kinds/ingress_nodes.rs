//! The stored object that lists the ingress nodes that are in service.

use crate::rules::Rules;
use crate::state::State;
use crate::table::Indexed;
use shoal_model::ingress::Entrance;
use shoal_model::secret::{Secret, SecretKind};
use std::net::IpAddr;

impl Indexed for Entrance {}

impl Rules for Entrance {}

impl State {
    /// Returns a floating IP whose provider settings use this secret, if any. That IP can't be
    /// moved without the secret.
    pub fn floating_secret_user(&self, secret: &Secret) -> Option<IpAddr> {
        let is_needed =
            |name: &str| secret.spec.kind == SecretKind::Secret && name == secret.spec.name;
        let mut floating = self.ingress_nodes()?.floating.iter();
        let user = floating
            .find(|(_, user)| !user.is_removed && user.mover.secret().is_some_and(is_needed));
        user.map(|(address, _)| *address)
    }
}
