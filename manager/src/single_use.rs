//! Join tokens that admit one node each, beside the two permanent tokens of a cluster.

use shoal_model::cluster::{Redacted, SingleUseToken};
use shoal_model::{Cluster, NodeRole, Timestamp};
use shoal_transport::ca::sha256;
use std::time::Duration;

const LIFETIME: Duration = Duration::from_secs(600);
/// The maximum number of stored tokens. Adding another one evicts the oldest.
const TOKENS_MAX: usize = 64;

/// Stores a new token, and forgets those that have expired.
pub(crate) fn add(
    cluster: &mut Cluster,
    role: NodeRole,
    secret: &Redacted<String>,
    now: Timestamp,
) {
    let digest = digest(cluster, role, secret);
    let expires_at = now.plus(LIFETIME);
    let tokens = &mut cluster.single_use_tokens;
    tokens.retain(|token| token.expires_at >= now);
    tokens.push(SingleUseToken { digest, role, expires_at, is_used: false });
    if tokens.len() > TOKENS_MAX {
        tokens.remove(0);
    }
}

/// The token with this secret, even if it is used or has expired.
pub(crate) fn find(cluster: &Cluster, secret: &Redacted<String>) -> Option<SingleUseToken> {
    let matches = |token: &&SingleUseToken| token.digest == digest(cluster, token.role, secret);
    cluster.single_use_tokens.iter().find(matches).copied()
}

/// Returns the cluster object as it is after a node has joined with the token `used`.
pub(crate) fn after_use(cluster: &Cluster, used: &SingleUseToken) -> Cluster {
    let mut cluster = cluster.clone();
    for token in &mut cluster.single_use_tokens {
        token.is_used |= token.digest == used.digest;
    }
    cluster
}

/// Returns the digest of a single-use token. The role's permanent secret is part of the digest, so
/// rotating that secret also revokes these tokens.
fn digest(cluster: &Cluster, role: NodeRole, secret: &Redacted<String>) -> [u8; 32] {
    let standing = match role {
        NodeRole::Worker => &cluster.worker_secret,
        NodeRole::Manager => &cluster.manager_secret,
    };
    sha256(format!("{}-{}", standing.secret.0, secret.0).as_bytes())
}
