//! Manages the bridge `docker0`, which successive daemons take over from each other. Only one
//! daemon owns it at a time.

use super::LocalNet;
use super::error::LocalNetError;
use super::links::{self, link_error, write_setting};
use super::siblings::Turn;
use rtnetlink::LinkUnspec;
use rtnetlink::packet_route::link::InfoKind;
use std::sync::atomic::Ordering;

/// The name of Docker's default bridge.
pub const DOCKER0: &str = "docker0";
/// The `route_localnet` sysctl of `docker0`. It is enabled while a Shoal daemon uses the bridge,
/// even as a user-defined bridge.
const ROUTE_LOCALNET: &str = "/proc/sys/net/ipv4/conf/docker0/route_localnet";

/// Whether a Docker daemon runs in this network namespace. Also true if that can't be determined.
/// Docker listens in `EXEC_ROOT/libnetwork`.
pub fn docker_may_run() -> bool {
    std::fs::read("/proc/thread-self/net/unix")
        .map_or(true, |sockets| String::from_utf8_lossy(&sockets).contains("/libnetwork/"))
}

impl LocalNet {
    /// Whether `docker0` is a bridge without ports that no daemon uses.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn docker0_is_vacant(&self, _turn: &Turn) -> Result<bool, LocalNetError> {
        let all = links::all(&self.netlink).await?;
        let Some(link) = all.iter().find(|link| link.name == DOCKER0) else { return Ok(false) };
        Ok(link.kind == Some(InfoKind::Bridge)
            && link.group == 0
            && !all.iter().any(|port| port.controller == Some(link.index))
            && std::fs::read_to_string(ROUTE_LOCALNET).is_ok_and(|value| value.trim() == "0")
            && !docker_may_run())
    }

    /// Takes ownership of an unused `docker0` for this instance.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn adopt_docker0(&self, _turn: &Turn) -> Result<(), LocalNetError> {
        self.adopted_docker0.store(true, Ordering::Relaxed);
        let marked = LinkUnspec::new_with_name(DOCKER0)
            .address(links::random_mac())
            .link_group(self.tag.link_group())
            .alias(self.owner_note(true));
        self.netlink
            .link()
            .set(marked.build())
            .execute()
            .await
            .map_err(link_error("adopt", DOCKER0))
    }

    /// Releases `docker0` if this daemon adopted it, and leaves its addresses in place. No
    /// container may be attached to it.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn vacate_docker0(&self) -> Result<(), LocalNetError> {
        if !self.adopted_docker0.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut own = links::all(&self.netlink).await?;
        own.retain(|link| link.is_local(&self.tag));
        let Some(link) = own.iter().find(|link| link.name == DOCKER0) else { return Ok(()) };
        // The bridge's remaining ports are deleted here, because the kernel is slow to remove the
        // links of containers that have exited.
        for port in own.iter().filter(|port| port.controller == Some(link.index)) {
            links::delete(&self.netlink, &port.name, port.index).await?;
        }
        write_setting(ROUTE_LOCALNET, "0")?;
        // The rules are removed first, because nothing would clean them up once the bridge's mark
        // is gone.
        self.filter(|filter| filter.set_bridge(DOCKER0, None)).await?;
        let plain = LinkUnspec::new_with_ifindex(link.index).link_group(0).alias(String::new());
        self.netlink
            .link()
            .set(plain.build())
            .execute()
            .await
            .map_err(link_error("vacate", DOCKER0))
    }
}
