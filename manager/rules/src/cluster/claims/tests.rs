//! Tests the validation of messages that are not sent over a node's session, and the write budget.
//! `dispatcher::tests::claims` tests the messages of sessions.

use super::Reporter;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    HOLDINGS_MAX, HeldImage, NAMES_PER_IMAGE_MAX, Pin, Provenance,
};
use shoal_model::spec::Platform;
use shoal_model::{NodeId, Timestamp};
use shoal_store::State;

const NODE: NodeId = NodeId::from_bits(1);

fn checked(list: Vec<HeldImage>) -> Vec<HeldImage> {
    let reporter = Reporter { state: &State::new(), node_id: NODE, now: Timestamp(1) };
    reporter.check(list).unwrap().into_inner()
}

fn holding() -> HeldImage {
    let digest = Digest::from_sha256([1; 32]);
    let name = Reference::parse("registry.example.org/shop/web").unwrap();
    HeldImage {
        aliases: vec![digest.clone()],
        names: vec![
            (name.with_digest(digest.clone()), Provenance::Pulled),
            (name, Provenance::Made),
        ],
        pin: Pin { digest, media_type: "a/b".to_owned(), bytes: 1, platform: Platform::default() },
        home_made: false,
        borrowed: false,
        named_at: vec![Timestamp(1); 2],
        essence: None,
        index: None,
    }
}

#[test]
fn the_longest_honest_list_of_images_is_kept_and_a_larger_one_is_cut() {
    let honest = vec![holding(); HOLDINGS_MAX];
    assert!(checked(honest.clone()) == honest);
    assert_eq!(checked(vec![holding(); HOLDINGS_MAX + 1]).len(), HOLDINGS_MAX);
    let mut fat = holding();
    fat.aliases = vec![fat.pin.digest.clone(); 100];
    fat.pin.platform.architecture = format!("\x1b[2J{}", "x".repeat(1_000));
    let kept = checked(vec![fat; 1_000]);
    assert!((1..500).contains(&kept.len()), "{}", kept.len());
    assert_eq!(kept[0].aliases.len(), NAMES_PER_IMAGE_MAX);
    let architecture = &kept[0].pin.platform.architecture;
    assert!(architecture.len() <= 128 && architecture.starts_with("\u{fffd}[2J"));
}

#[test]
fn ipv6_addresses_are_kept_unless_they_name_no_single_machine() {
    for (text, is_kept) in
        [("fd99::73", true), ("fe80::1", false), ("ff02::1", false), ("::ffff:0.0.0.0", false)]
    {
        let ip: std::net::IpAddr = text.parse().unwrap();
        let reported = shoal_model::NodeDescription {
            control_addr: Some((ip, 2377).into()),
            bulk_addr: Some((ip, 2378).into()),
            data_path_addr: Some(ip),
            local_addresses: vec![ip],
            ..Default::default()
        };
        let it = super::description::bounded(reported, &State::new());
        let sockets = it.control_addr.iter().chain(&it.bulk_addr).count();
        let kept = sockets + it.data_path_addr.iter().chain(&it.local_addresses).count();
        assert_eq!(kept, if is_kept { 4 } else { 0 }, "{text}");
    }
}
