//! What a daemon reports about its membership in a cluster.

use crate::client::Client;
use crate::error::Result;
use shoal_wire::docker::system::SwarmInfo;

/// The cluster's section of `info`.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Info {
    #[serde(default)]
    swarm: SwarmInfo,
}

/// Returns this node's cluster membership.
pub(crate) async fn membership(client: &Client) -> Result<SwarmInfo> {
    Ok(client.get(&["info"]).json::<Info>().await?.swarm)
}
