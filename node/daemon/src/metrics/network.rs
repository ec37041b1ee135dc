//! The metrics of the overlay networks, the peers and the resolver.

use super::scrape::{Number, Scrape};
use prometheus_client::metrics::MetricType;
use shoal_overlay_net::OverlayMetrics;
use shoal_overlay_net::check::PeerCheck;
use shoal_overlay_net::dns::DnsCounters;
use shoal_overlay_net::ports::HostPort;

pub(super) fn write(metrics: &OverlayMetrics, out: &mut Scrape) {
    write_versions(metrics, out);
    write_taken_ports(metrics, out);
    write_peers(metrics, out);
    write_drops(metrics, out);
    if let Some(dns) = &metrics.dns {
        write_dns(dns, out);
    }
}

fn write_versions(metrics: &OverlayMetrics, out: &mut Scrape) {
    out.gauge(
        "shoal_network_containers",
        "Containers on this node that are attached to overlay networks.",
        metrics.containers,
    );
    let versions = [("applied", metrics.applied), ("wanted", metrics.wanted)];
    out.family(
        MetricType::Gauge,
        "shoal_network_state_version",
        "Version of the network state: active on this node (applied), newest from the \
             managers (wanted).",
        ["state"],
        versions.map(|(state, version)| ([state], version.0)),
    );
}

fn write_taken_ports(metrics: &OverlayMetrics, out: &mut Scrape) {
    let ports: Vec<String> = metrics.taken_ports.iter().map(HostPort::to_string).collect();
    out.family(
        MetricType::Gauge,
        "shoal_network_port_taken",
        "Published ports of the cluster that this node does not serve because a local \
             process is using them.",
        ["port"],
        ports.iter().map(|port| ([port.as_str()], 1_u64)),
    );
}

fn write_peers(metrics: &OverlayMetrics, out: &mut Scrape) {
    type Read = fn(&PeerCheck) -> Option<Number>;
    let families: [(MetricType, &str, &str, Read); 9] = [
        (
            MetricType::Counter,
            "shoal_peer_receive_bytes",
            "Bytes received from the peer through the mesh.",
            |p| Some(p.rx_bytes.into()),
        ),
        (
            MetricType::Counter,
            "shoal_peer_transmit_bytes",
            "Bytes sent to the peer through the mesh.",
            |p| Some(p.tx_bytes.into()),
        ),
        (
            MetricType::Gauge,
            "shoal_peer_last_handshake_seconds",
            "Time since the last WireGuard handshake with the peer.",
            |p| p.handshake_age_ms.map(|ms| Number::Real(ms as f64 / 1e3)),
        ),
        (
            MetricType::Gauge,
            "shoal_peer_rtt_seconds",
            "Median round-trip time of recent probes to the peer.",
            |p| p.rtt_p50_us.map(|us| Number::Real(us as f64 / 1e6)),
        ),
        (
            MetricType::Gauge,
            "shoal_peer_rtt_last_seconds",
            "Round-trip time of the last probe that the peer answered.",
            |p| p.rtt_last_us.map(|us| Number::Real(us as f64 / 1e6)),
        ),
        (MetricType::Counter, "shoal_peer_probes", "Probes sent to the peer.", |p| {
            Some(p.probes_sent.into())
        }),
        (MetricType::Counter, "shoal_peer_probe_answers", "Probes that the peer answered.", |p| {
            Some(p.probes_answered.into())
        }),
        (
            MetricType::Gauge,
            "shoal_peer_suspect",
            "1 if the peer is unresponsive and its tasks get no new connections from this \
                 node.",
            |p| Some(u64::from(p.suspect).into()),
        ),
        (MetricType::Gauge, "shoal_peer_mtu_bytes", "MTU towards the peer.", |p| {
            Some(u64::from(p.mtu).into())
        }),
    ];
    let peers: Vec<_> = metrics.peers.iter().map(|peer| (peer.node_id.to_string(), peer)).collect();
    for (kind, name, help, value) in families {
        let samples = peers
            .iter()
            .filter_map(|(id, peer)| Some(([id.as_str(), peer.name.as_str()], value(peer)?)));
        out.family(kind, name, help, ["peer_id", "peer"], samples);
    }
}

fn write_drops(metrics: &OverlayMetrics, out: &mut Scrape) {
    let packets = metrics.drops.iter().map(|(reason, t)| ([reason.as_str()], t.packets));
    out.family(
        MetricType::Counter,
        "shoal_network_dropped_packets",
        "Packets dropped by network rules, by reason.",
        ["reason"],
        packets,
    );
    let bytes = metrics.drops.iter().map(|(reason, t)| ([reason.as_str()], t.bytes));
    out.family(
        MetricType::Counter,
        "shoal_network_dropped_bytes",
        "Bytes dropped by network rules, by reason.",
        ["reason"],
        bytes,
    );
}

fn write_dns(dns: &DnsCounters, out: &mut Scrape) {
    let results = [
        ("answered", dns.answered),
        ("empty", dns.empty),
        ("unknown", dns.unknown),
        ("forwarded", dns.forwarded),
        ("failed", dns.failed),
        ("refused", dns.refused),
        ("malformed", dns.malformed),
    ];
    out.family(
        MetricType::Counter,
        "shoal_dns_queries",
        "DNS queries from containers, by outcome.",
        ["result"],
        results.map(|(result, count)| ([result], count)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{NodeId, Version};
    use shoal_overlay_net::check::PeerPath;
    use shoal_overlay_net::metrics::Traffic;
    use std::collections::BTreeSet;

    fn metrics() -> OverlayMetrics {
        let peer = PeerCheck {
            node_id: NodeId::from_bits(7),
            name: "a \"b\"\\".to_owned(),
            path: PeerPath::Direct,
            endpoint: None,
            handshake_age_ms: Some(1_500),
            rtt_last_us: None,
            rtt_p50_us: Some(250),
            mtu: 1420,
            rx_bytes: 1 << 53,
            tx_bytes: 0,
            probes_sent: 9,
            probes_answered: 8,
            suspect: true,
        };
        let drop = Traffic { packets: 3, bytes: 180 };
        OverlayMetrics {
            taken_ports: BTreeSet::from([HostPort {
                protocol: shoal_model::spec::Protocol::Tcp,
                port: 80,
            }]),
            applied: Version(41),
            wanted: Version(42),
            peers: vec![peer],
            drops: [("spoofed".to_owned(), drop)].into(),
            containers: 2,
            dns: Some(DnsCounters { answered: 5, ..DnsCounters::default() }),
        }
    }

    fn text() -> String {
        let mut out = Scrape::default();
        write(&metrics(), &mut out);
        out.finish()
    }

    #[test]
    fn samples_have_their_labels_and_units() {
        let text = text();
        let peer = r#"{peer_id="0000000000000000000000007",peer="a \"b\"\\"}"#;
        for line in [
            "shoal_network_state_version{state=\"applied\"} 41".to_owned(),
            "shoal_network_state_version{state=\"wanted\"} 42".to_owned(),
            "shoal_network_containers 2".to_owned(),
            "shoal_network_port_taken{port=\"80/tcp\"} 1".to_owned(),
            format!("shoal_peer_last_handshake_seconds{peer} 1.5"),
            format!("shoal_peer_rtt_seconds{peer} 0.00025"),
            format!("shoal_peer_receive_bytes_total{peer} 9007199254740992"),
            format!("shoal_peer_suspect{peer} 1"),
            "shoal_network_dropped_packets_total{reason=\"spoofed\"} 3".to_owned(),
            "shoal_dns_queries_total{result=\"answered\"} 5".to_owned(),
        ] {
            assert!(text.lines().any(|other| other == line), "{line}\n{text}");
        }
    }

    #[test]
    fn what_is_not_known_is_left_out() {
        assert!(!text().contains("shoal_peer_rtt_last_seconds"));
        let mut out = Scrape::default();
        write(&OverlayMetrics::default(), &mut out);
        let text = out.finish();
        assert!(!text.contains("shoal_peer_") && !text.contains("shoal_dns_"), "{text}");
    }

    #[test]
    fn every_family_is_described_once_and_before_its_samples() {
        let mut described = std::collections::BTreeSet::new();
        for line in text().lines() {
            let mut words = line.split(' ');
            if line.starts_with("# TYPE") {
                assert!(described.insert(words.nth(2).unwrap().to_owned()), "{line}");
            } else if !line.starts_with('#') {
                let name = line.split(['{', ' ']).next().unwrap();
                assert!(described.contains(name), "{line}");
            }
        }
        assert_eq!(described.len(), 14);
    }
}
