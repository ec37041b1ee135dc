//! Forged frames, which any container can send because it has CAP_NET_RAW.

use super::{HOST, attempt, sh, with_host};
use crate::harness::spaces::Space;
use crate::harness::{SOON, TestCluster, script, with_cluster};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, bind, send, socket};
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::fd::AsRawFd as _;

const IPV4: [u8; 2] = [0x08, 0x00];
const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: [u8; 2] = [0x86, 0xdd];
const PORT: u16 = 5353;

struct Station {
    space: Space,
    link: nix::sys::socket::LinkAddr,
    mac: [u8; 6],
    address: [u8; 4],
}

impl Station {
    async fn start(test: &TestCluster, name: &str, network: &str) -> Self {
        let line = format!("run -d --name {name} --network {network} busybox sleep 1000");
        let space = Space::of_container(test, HOST, test.shoal(HOST, &line).await.trim());
        let all: Vec<_> = space.run(|| {
            let all = nix::ifaddrs::getifaddrs().unwrap();
            all.filter(|one| one.interface_name == "eth0").filter_map(|one| one.address).collect()
        });
        let link = *all.iter().find_map(|one| one.as_link_addr()).unwrap();
        let address = all.iter().find_map(|one| one.as_sockaddr_in()).unwrap().ip().octets();
        Self { space, link, mac: link.addr().unwrap(), address }
    }

    fn send(&self, frames: &[&[&[u8]]]) {
        let open = || socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None);
        let raw = self.space.run(open).unwrap();
        bind(raw.as_raw_fd(), &self.link).unwrap();
        for parts in frames {
            send(raw.as_raw_fd(), &parts.concat(), MsgFlags::empty()).unwrap();
        }
    }
}

/// One byte from port 53.
fn datagram(from: [u8; 4], to: [u8; 4], byte: u8) -> Vec<u8> {
    let mut header = [&[0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0, 0][..], &from, &to].concat();
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum);
    [&header[..], &[0, 53], &PORT.to_be_bytes(), &[0, 9, 0, 0, byte]].concat()
}

/// Announces `fe80::bad` as the default router.
fn advertisement() -> Vec<u8> {
    let addresses =
        ["fe80::bad", "ff02::1"].map(|text| text.parse::<Ipv6Addr>().unwrap().octets()).concat();
    let mut message = [134, 0, 0, 0, 64, 0, 0, 200, 0, 0, 0, 0, 0, 0, 0, 0];
    let sum = checksum(&[&addresses[..], &[0, 16, 0, 58], &message].concat());
    message[2..4].copy_from_slice(&sum);
    [&[0x60, 0, 0, 0, 0, 16, 58, 255][..], &addresses, &message].concat()
}

fn checksum(bytes: &[u8]) -> [u8; 2] {
    let sum = bytes.chunks(2).fold(0u16, |sum, pair| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes([pair[0], pair[1]]));
        sum + u16::from(carry)
    });
    (!sum).to_be_bytes()
}

mod ci {
    use super::*;

    #[test]
    fn root_neighbour_cannot_forge_arp_or_dns_answers() {
        with_host(async |test| {
            let attacker = Station::start(test, "attacker", "bridge").await;
            let victim = Station::start(test, "victim", "bridge").await;
            let server = Station::start(test, "server", "bridge").await;
            let socket = victim.space.run(|| UdpSocket::bind(("0.0.0.0", PORT)).unwrap());
            socket.set_read_timeout(Some(SOON)).unwrap();
            let request = [0, 1, 8, 0, 6, 4, 0, 1];
            let claim =
                [&request[..], &attacker.mac, &server.address, &[0; 6], &victim.address].concat();
            let forged = datagram(server.address, victim.address, b'f');
            let vlan_zero = [0x81, 0, 0, 0];
            attacker.send(&[
                &[&victim.mac, &attacker.mac, &ARP, &claim],
                &[&victim.mac, &attacker.mac, &IPV4, &forged],
                &[&victim.mac, &attacker.mac, &vlan_zero, &IPV4, &forged],
                &[&victim.mac, &server.mac, &IPV4, &forged],
                &[
                    &victim.mac,
                    &server.mac,
                    &IPV4,
                    &datagram(attacker.address, victim.address, b'm'),
                ],
                &[
                    &victim.mac,
                    &attacker.mac,
                    &IPV4,
                    &datagram(attacker.address, victim.address, b'o'),
                ],
            ]);
            let mut first = [0];
            socket.recv(&mut first).unwrap();
            let table = sh(test, "exec victim", "cat /proc/net/arp").await;
            assert!(!table.contains(&Ipv4Addr::from(server.address).to_string()), "{table}");
            assert_eq!(&first, b"o", "only the honest datagram arrives");
            // Administrators save their firewall this way, and one bad rule would keep all of it
            // from loading.
            let restore = "nft list ruleset bridge | unshare -n nft -f -";
            test.cluster().host(HOST).unwrap().run(["sh", "-c", restore]).await.unwrap();
        });
    }

    #[test]
    fn root_router_advertisements_reach_neither_host_nor_neighbour() {
        with_cluster(1, 0, async |test| {
            let host = test.cluster().host(HOST).unwrap();
            // Accept router advertisements, as a host does that forwards IPv6 and still needs its
            // own router.
            host.run(["sysctl", "net.ipv6.conf.default.accept_ra=2"]).await.unwrap();
            test.shoal(HOST, "network create -d overlay --attachable --ipv6 routed").await;
            test.shoal(HOST, "network create --ipv6 bridged").await;
            for network in ["bridge", "bridged", "routed"] {
                let attacker = Station::start(test, &format!("attacker-{network}"), network).await;
                let victim = Station::start(test, &format!("victim-{network}"), network).await;
                attacker.send(&[&[
                    &[0x33, 0x33, 0, 0, 0, 1],
                    &attacker.mac,
                    &IPV6,
                    &advertisement(),
                ]]);
                // The ping takes the same links as the advertisement, so the advertisement has
                // arrived once the ping returns.
                let address = Ipv4Addr::from(victim.address);
                test.shoal(HOST, &format!("exec attacker-{network} ping -c 1 {address}")).await;
                let routes = attempt(test, &format!("exec victim-{network} ip -6 route"), &[])
                    .await
                    + &host.run(["ip", "-6", "route"]).await.unwrap();
                assert!(!routes.contains("fe80::bad"), "{network}: {routes}");
            }
        });
    }

    /// With another start time in the shim's record, the first process looks like an unrelated
    /// process that was given the same id.
    #[test]
    fn root_namespaces_of_a_process_with_a_reused_id_are_not_joined() {
        crate::harness::host_script::play(script!("neighbours.sh", "reused_process_id"));
    }
}
