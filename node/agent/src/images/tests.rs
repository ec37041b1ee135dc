//! Table-driven tests for the decisions about pieces, uploads, the registry, image names and disk
//! clean-up.

use super::board::{Ask, Board};
use super::policy::{Course, Idle, Silence, course, stands, victim};
use super::uploads::{Upload, Uploads};
use shoal_model::NodeId;
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::{
    DownloadPlan, ImagePeer, Need, PIECE_BYTES, Piece, PieceReply, Priority, RegistryUse,
};
use std::time::Duration;

/// Returns the node id for a letter. In these tests, capital letters are origins (nodes that have
/// the whole image).
fn node(letter: char) -> NodeId {
    NodeId::from_bits(letter as u128)
}

/// Builds a board from a list of offers. In `A0 b1!`, node A offers piece 0, and node b offers
/// piece 1 with a different hash.
fn board(offers: &str) -> Board {
    let mut board = Board::new(vec![100], 7);
    for offer in offers.split(' ') {
        let letter = offer.chars().next().unwrap();
        let index = offer[1..].trim_end_matches('!').parse().unwrap();
        board.meet(node(letter), letter.is_uppercase());
        board.offer(node(letter), Piece { blob: 0, index }, [offer.ends_with('!').into(); 32], 0);
    }
    board
}

fn shown(ask: Ask) -> String {
    format!("{}{}", ('A'..='z').find(|it| node(*it) == ask.peer).unwrap(), ask.piece.index)
}

fn asks(board: &mut Board, now_ms: u64) -> String {
    std::iter::from_fn(|| board.next(now_ms).map(shown)).collect::<Vec<_>>().join(" ")
}

#[test]
fn pieces_are_asked_rarest_first_and_of_relays_first() {
    for (offers, expected) in [
        ("A0", "A0"),
        ("A0 b0", "b0"),
        ("A0 A1 b0", "A1 b0"),
        // A piece in an earlier band (a group of 32 consecutive pieces) is requested first.
        ("A0 b0 A40", "b0 A40"),
        // An offer is not used if no origin vouches for the piece, or if its hash differs from the
        // one that was vouched for.
        ("b0", ""),
        ("A0 b0!", "A0"),
        ("A0 B0!", "A0"),
        ("A100", ""),
    ] {
        assert_eq!(asks(&mut board(offers), 0), expected, "{offers}");
    }
    assert_eq!(asks(&mut board("A0 A1 A2 A3 A4 A5"), 0).split(' ').count(), 4);
}

#[test]
fn origin_steps_in_for_a_relay_that_does_not_deliver() {
    let mut board = board("A0 b0");
    let ask = board.next(0).unwrap();
    board.answered(ask, None, 0);
    assert_eq!(asks(&mut board, 999), "");
    let ask = board.next(1_000).unwrap();
    assert_eq!(shown(ask), "A0");
    board.answered(ask, Some(PieceReply::Granted), 1_000);
    assert_eq!(asks(&mut board, 9_000), "");
}

#[test]
fn voucher_is_replaced_when_it_leaves_or_lags_and_the_first_takes_the_blame() {
    let mut lagging = board("A0 B1");
    assert_eq!(asks(&mut lagging, 0), "A0");
    assert_eq!(asks(&mut lagging, 1_000), "B1");
    assert_eq!((lagging.voucher(0), lagging.blocker()), (Some(node('A')), None));

    let mut lying = board("A0! B0");
    let ask = lying.next(0).unwrap();
    lying.answered(ask, Some(PieceReply::Full), 0);
    assert_eq!(lying.blocker(), Some(node('A')));
    lying.part_with(node('A'));
    assert_eq!(asks(&mut lying, 0), "B0");
}

#[test]
fn scarce_pieces_go_out_once_and_bandwidth_is_bounded() {
    let upload =
        |peer, piece, ms: u64| Upload { peer: node(peer), hash: [piece; 32], began_us: ms * 1_000 };
    let mut uploads = Uploads::new(0);
    assert_eq!(uploads.admit(upload('a', 0, 0), true), Ok(0));
    assert_eq!(uploads.admit(upload('b', 0, 0), true), Err(PieceReply::Taken));
    uploads.end(upload('a', 0, 0));
    for piece in 1..=2 {
        assert_eq!(uploads.admit(upload('b', piece, 0), true), Ok(0));
    }
    assert_eq!(uploads.admit(upload('c', 0, 0), true), Err(PieceReply::Taken));
    for peer in 'h'..='u' {
        assert_eq!(uploads.admit(upload(peer, 0, 0), false), Ok(0));
    }
    assert_eq!(uploads.admit(upload('g', 9, 0), true), Err(PieceReply::Full));
    // The earlier uploads never ended, but 1.5 s later they have stopped blocking new uploads.
    assert_eq!(uploads.admit(upload('g', 0, 1_500), true), Ok(0));

    let mut slow = Uploads::new(2 * PIECE_BYTES);
    let waits = [0, 1, 2, 3].map(|piece| slow.admit(upload('a', piece, 0), true));
    assert_eq!(waits, [Ok(0), Ok(500_000), Ok(1_000_000), Err(PieceReply::Full)]);
}

#[test]
fn one_peer_can_not_take_all_uploads() {
    let upload = |peer, piece| Upload { peer: node(peer), hash: [piece; 32], began_us: 0 };
    let mut uploads = Uploads::new(0);
    let admitted = (0..20).filter(|piece| uploads.admit(upload('a', *piece), false).is_ok());
    assert_eq!(admitted.count(), 8);
    assert_eq!(uploads.admit(upload('b', 99), false), Ok(0));
}

#[test]
fn registry_is_the_last_resort() {
    use RegistryUse::{Able, Fetching, Unable};
    let source =
        ImagePeer { node_id: node('A'), addr: ([127, 0, 0, 1], 1).into(), origin: true, key: None };
    let alone = DownloadPlan { settled: true, ..DownloadPlan::default() };
    let served = DownloadPlan { sources: vec![source], ..alone.clone() };
    let sent = DownloadPlan { fetch: true, ..alone.clone() };
    let unsettled = DownloadPlan::default();
    for (guide, registry, idle_ms, expected) in [
        (Some(&sent), Able, 0, Course::Fetch),
        (Some(&sent), Fetching, 99_000, Course::Stay),
        (Some(&served), Able, 14_999, Course::Stay),
        (Some(&served), Able, 15_000, Course::Fetch),
        (None, Able, 5_000, Course::Fetch),
        (Some(&served), Unable, 0, Course::Stay),
        (Some(&served), Unable, 15_000, Course::GiveUp),
        (Some(&unsettled), Unable, 0, Course::Stay),
        (Some(&alone), Unable, 0, Course::GiveUp),
    ] {
        assert_eq!(course(guide, registry, idle_ms), expected, "{guide:?} {registry:?} {idle_ms}");
    }
}

#[test]
fn worker_does_not_profit_from_a_registry_fault() {
    for (name, silence, expected) in [
        ("web", Silence::Denied, true),
        ("web", Silence::Unreachable, true),
        ("web", Silence::Faulty, false),
        ("r.example/web", Silence::Unknown, true),
        ("r.example/web", Silence::Denied, false),
        ("r.example/web", Silence::Unreachable, false),
    ] {
        let name = name.parse().unwrap();
        assert_eq!(stands(Priority::MadeOnWorker, &name, silence), expected, "{name} {silence:?}");
        assert!(stands(Priority::Copy, &name, silence));
    }
}

#[test]
fn least_needed_and_oldest_image_goes_first() {
    use Need::{Nothing, Present, Previous};
    let check = |images: &[(Need, u64)], pressed, expected| {
        let image = Digest::from_sha256([0; 32]);
        let idle = |(need, hours): &_| Idle {
            image: image.clone(),
            need: *need,
            time: Duration::from_hours(*hours),
            is_in_use: false,
        };
        let idle: Vec<_> = images.iter().map(idle).collect();
        assert_eq!(victim(&idle, Duration::from_hours(24), pressed), expected, "{images:?}");
    };
    check(&[(Nothing, 23), (Previous, 99), (Present, 99)], false, None);
    check(&[(Nothing, 24), (Nothing, 25)], false, Some(1));
    check(&[(Present, 99), (Previous, 9), (Nothing, 1)], true, Some(2));
    check(&[(Present, 99), (Previous, 9)], true, Some(1));
    check(&[(Nothing, 0)], true, None);
}

#[test]
fn an_image_that_a_container_uses_is_no_victim() {
    let idle = |hours, is_in_use| Idle {
        image: Digest::from_sha256([0; 32]),
        need: Need::Nothing,
        time: Duration::from_hours(hours),
        is_in_use,
    };
    for pressed in [false, true] {
        assert_eq!(victim(&[idle(9, true)], Duration::ZERO, pressed), None);
        assert_eq!(victim(&[idle(9, true), idle(1, false)], Duration::ZERO, pressed), Some(1));
    }
}
