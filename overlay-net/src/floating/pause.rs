//! Delays new TCP connections to a floating IP during a handover, so that the open ones can finish.
//!
//! A connection can't move to another machine with its address. So the old owner drops the first
//! packet of each new connection. The client retransmits that packet after a second, and then
//! reaches the new owner.

use super::error::FloatingError;
use crate::InstanceTag;
use crate::nft::keys::{Chains, Sets, TCP, octets};
use crate::nft::{
    Batch, ChainHook, ChainKind, Expr, FAMILY_INET, Family, Model, PacketVerdict, REG0, Range,
    Rule, SetDefinition, Side, commit, table_exists,
};
use shoal_model::ingress::floating_ip::HAND_OVER_WAIT_MAX;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The kernel ends a pause automatically after this long, in case the daemon or the leader dies
/// during it.
const PAUSE_MAX_MS: u64 = 5_000;
/// The polling interval for open connections. Connections to published ports are not visible, so
/// they are given one such interval to finish.
const LOOK_PERIOD: Duration = Duration::from_millis(150);

/// Pauses new connections to exactly these addresses.
pub(super) async fn set(
    tag: &InstanceTag,
    addresses: &BTreeSet<IpAddr>,
) -> Result<(), FloatingError> {
    let table = table_name(tag);
    let batch = if addresses.is_empty() {
        let mut batch = Batch::new(FAMILY_INET, &table);
        batch.add_table();
        batch.delete_table();
        batch
    } else {
        model(addresses).replace(FAMILY_INET, &table)
    };
    // A cancelled commit counts as a success, because that only happens when the runtime shuts
    // down.
    Ok(shoal_spawn::spawn_blocking(move || commit(&table, batch)).await.unwrap_or(Ok(()))?)
}

/// Removes the table left behind by a daemon that died during a pause.
pub(super) async fn remove_leftovers(tag: &InstanceTag) -> Result<(), FloatingError> {
    if table_exists(FAMILY_INET, &table_name(tag))? {
        set(tag, &BTreeSet::new()).await?;
    }
    Ok(())
}

/// Waits until no connection to these addresses is open, for at most [`HAND_OVER_WAIT_MAX`].
pub(super) async fn until_idle(addresses: &BTreeSet<IpAddr>) {
    let idle = async {
        loop {
            sleep(LOOK_PERIOD).await;
            let mut is_busy = false;
            for path in ["/proc/self/net/tcp", "/proc/self/net/tcp6"] {
                let sockets = tokio::fs::read_to_string(path).await.unwrap_or_default();
                is_busy |= sockets.lines().filter_map(open_at).any(|at| addresses.contains(&at));
            }
            if !is_busy {
                return;
            }
        }
    };
    if timeout(HAND_OVER_WAIT_MAX, idle).await.is_err() {
        tracing::info!("connections are still open at a floating IP that is being moved");
    }
}

fn table_name(tag: &InstanceTag) -> String {
    format!("{}-floating", tag.table_name())
}

fn model(addresses: &BTreeSet<IpAddr>) -> Model {
    const FLAGS: u32 = 13;
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    const BEFORE_CONNTRACK: i32 = -300;
    let mut sets = Sets(std::collections::BTreeMap::new());
    let mut rules = Vec::new();
    for family in Family::BOTH {
        let name = format!("paused{}", family.suffix());
        let learns_for_ms = Some(PAUSE_MAX_MS);
        sets.define(&name, SetDefinition { learns_for_ms, ..SetDefinition::of(family.key()) });
        for address in addresses.iter().filter(|address| Family::of(**address) == family) {
            sets.put(&name, Range::one(octets(*address)), None);
        }
        let rule = Rule::default()
            .address_in_set(family, Side::Destination, &name)
            .protocol(TCP)
            .with(Expr::transport_header(FLAGS, 1, REG0))
            .with(Expr::mask(REG0, &[SYN | ACK]))
            .with(Expr::equals(REG0, &[SYN]));
        rules.push(rule.ends(PacketVerdict::Drop));
    }
    let mut chains = Chains(std::collections::BTreeMap::new());
    chains.base("pause", (ChainKind::Filter, ChainHook::Prerouting, BEFORE_CONNTRACK), rules);
    Model { sets: sets.0, chains: chains.0, ..Model::default() }
}

/// The local address in a line of `/proc/net/tcp`, if the connection is established or about to be.
fn open_at(line: &str) -> Option<IpAddr> {
    const OPEN_STATES: [&str; 2] = ["01", "03"];
    let mut fields = line.split_whitespace();
    let (digits, _port) = fields.nth(1)?.split_once(':')?;
    if !OPEN_STATES.contains(&fields.nth(1)?) {
        return None;
    }
    // The kernel prints each group of four bytes as a number in the machine's byte order.
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ipv4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
    let either = ipv4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from));
    either.ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn an_established_connection_counts_and_a_listener_does_not() {
        let address = IpAddr::from([127, 48, 7, 9]);
        let is_open = || {
            let sockets = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
            sockets.lines().filter_map(open_at).any(|at| at == address)
        };
        let listener = TcpListener::bind((address, 0)).unwrap();
        assert!(!is_open());
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _server = listener.accept().unwrap();
        assert!(is_open());
    }
}
