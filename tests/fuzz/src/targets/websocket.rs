//! Fuzzes WebSockets. An input is the bytes that a client sends, and its parts arrive in separate
//! reads.

use super::target::{Target, joined, parts};
use shoal_model::codec::{decode, encode};
use shoal_transport::websocket::WebSocket;

pub(super) const TARGET: Target = Target { name: "websocket", run, seeds, words: "\n~~~\n" };

fn run(input: &[u8]) {
    let pieces = parts(input);
    let mut whole = WebSocket::default();
    let data = whole.receive(&pieces.concat());
    assert!(data.len() + whole.unsent.len() <= input.len() + 4, "more came out than went in");

    // The result must not depend on how the input is split into reads, nor on a handover to another
    // process between two reads.
    let mut socket = WebSocket::default();
    let mut found = Vec::new();
    for piece in pieces {
        found.extend(socket.receive(piece));
        socket = decode(&encode(&socket).expect("it can be packed")).expect("it can be unpacked");
    }
    assert_eq!((found, &socket.unsent, socket.closed), (data, &whole.unsent, whole.closed));

    let mut answers = &whole.unsent[..];
    while let [0x8a, length @ 0..=125, rest @ ..] = answers {
        answers = &rest[usize::from(*length)..];
    }
    let is_last_valid = matches!((whole.closed, answers), (false, []) | (true, [0x88, 2, _, _]));
    assert!(is_last_valid, "the answers are pongs, and at most one close: {answers:x?}");
}

fn seeds() -> Vec<Vec<u8>> {
    let frames: [&[u8]; 6] = [
        b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58",
        b"\x89\x81\0\0\0\0p",
        b"\x80\xfe\0\x01\0\0\0\0b",
        b"\x02\xff\0\0\0\0\0\0\0\x01\0\0\0\0c",
        b"\x8a\x80\0\0\0\0",
        b"\x88\x80\0\0\0\0",
    ];
    frames.iter().map(|frame| frame.to_vec()).chain([joined(&frames)]).collect()
}
