//! Tests in which one address tries to exhaust the proxy with connections, requests and HTTP/2
//! floods.

use crate::frames::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, Frames, GO_AWAY, HEADERS, PING, RESET, SETTINGS,
    WINDOW_UPDATE, block, frame, pseudo,
};
use crate::site::{Site, Tasks, echo, get, tcp};
use crate::wire::{Wire, until};

/// Tasks that never answer `/wait`.
fn waiting() -> Tasks {
    Tasks::start(|head, wire| match head.target() {
        "/wait" => wire.rest().parse().ok().map(|_: u8| ()),
        _ => echo(head, wire),
    })
}

fn open(stream: u32, flags: u8) -> Vec<u8> {
    frame(HEADERS, flags, stream, &block(&pseudo("POST", "/wait")))
}

/// Sends the frames that `step` returns, for each of 20,000 streams. The proxy must close the
/// connection before the last stream.
fn assert_is_cut_off(start: &[u8], step: impl Fn(u32) -> Vec<u8>) {
    let tasks = waiting();
    let site = Site::new(tasks.port);
    let before = site.process.mebibytes("VmHWM");
    let mut frames = Frames::open(&site, 1);
    frames.0.send(start);
    // The reply to a ping shows that the proxy has read everything sent before the ping. Small
    // batches stay below h2's own limit on streams that are reset before they were accepted.
    let mut survives = |batch: u32| {
        let steps = (0..10).flat_map(|at| step((batch * 10 + at) * 2 + 1));
        let is_within_head = start.get(4) == Some(&0);
        let ping = if is_within_head { Vec::new() } else { frame(PING, 0, 0, &[0; 8]) };
        frames.0.send(steps.chain(ping).collect::<Vec<_>>());
        let mut kinds = std::iter::from_fn(|| frames.next()).map(|frame| frame.0);
        kinds.find(|kind| [PING, GO_AWAY].contains(kind)) == Some(PING)
    };
    assert!(!(0..2_000).all(&mut survives), "the flood goes on");
    site.assert_serves_others();
    let growth = site.process.mebibytes("VmHWM") - before;
    let reached = tasks.heads().len();
    assert!(growth < 48.0 && reached < 2_500, "{growth} MiB, {reached} requests reached the task");
}

/// CVE-2023-44487.
#[test]
fn rapid_resets_end_the_connection() {
    assert_is_cut_off(&[], |stream| {
        [open(stream, END_HEADERS | END_STREAM), frame(RESET, 0, stream, &[0, 0, 0, 8])].concat()
    });
}

/// CVE-2025-8671.
#[test]
fn provoked_resets_end_the_connection() {
    assert_is_cut_off(&[], |stream| {
        [
            open(stream, END_HEADERS | END_STREAM),
            frame(WINDOW_UPDATE, 0, stream, &[0x7f, 0xff, 0xff, 0xff]),
        ]
        .concat()
    });
}

/// RUSTSEC-2024-0332.
#[test]
fn endless_continuations_end_the_connection() {
    assert_is_cut_off(&open(1, 0), |_| frame(CONTINUATION, 0, 1, &[]).repeat(100));
}

/// RUSTSEC-2026-0258.
#[test]
fn empty_data_frames_end_the_connection() {
    assert_is_cut_off(&open(1, END_HEADERS), |_| frame(DATA, 0, 1, &[]).repeat(10));
}

#[test]
fn a_small_block_does_not_unpack_to_a_large_head() {
    let (site, tasks) = Site::echoing();
    let mut frames = Frames::open(&site, 1);
    // One header of 3,967 bytes is added to the HPACK dynamic table, and each further byte repeats
    // that header.
    let entry = [&b"\x40\x01a\x7f\x80\x1e"[..], &[b'a'; 3_967], &[0xbe; 10_000]].concat();
    frames.0.send(frame(HEADERS, 5, 1, &[block(&pseudo("GET", "/")), entry].concat()));
    frames.outcome(1);
    assert_eq!(tasks.targets(), [""; 0]);
    site.assert_serves_others();
}

#[test]
fn answers_to_pings_and_settings_that_nobody_reads_take_no_memory() {
    let tasks = Tasks::start(echo);
    let site = Site::impatient(tasks.port);
    let before = site.process.mebibytes("VmHWM");
    let mut frames = Frames::open(&site, 1);
    let batch = [frame(PING, 0, 0, &[0; 8]), frame(SETTINGS, 0, 0, &[])].concat().repeat(1_000);
    until("the proxy closes", || !frames.0.send(&batch));
    let growth = site.process.mebibytes("VmHWM") - before;
    assert!(growth < 24.0, "{growth} MiB");
    site.assert_serves_others();
}

#[test]
fn one_address_does_not_take_all_connections() {
    let site = Site::with_args(Tasks::start(echo).port, &["places=64"]);
    let served = |_| {
        let mut wire = Wire::new(tcp(1, site.http));
        wire.send(get("/"));
        wire.message().map(|_| wire)
    };
    let held: Vec<_> = (0..100).filter_map(served).collect();
    assert!((8..64).contains(&held.len()), "{}", held.len());
    site.assert_serves_others();
    drop(held);
    until("the address is served again", || served(0).is_some());
}

#[test]
fn one_address_does_not_take_all_requests() {
    let tasks = waiting();
    let site = Site::with_args(tasks.port, &["places=64"]);
    let mut frames = Frames::open(&site, 1);
    frames.0.send(
        (0..80).flat_map(|at| open(at * 2 + 1, END_HEADERS | END_STREAM)).collect::<Vec<_>>(),
    );
    let refusals = std::iter::from_fn(|| frames.next()).filter(|frame| frame.0 == HEADERS);
    assert_eq!(refusals.take(20).count(), 20);
    site.assert_serves_others();
}

#[test]
fn a_request_needs_a_place_even_if_it_reaches_no_task() {
    let tasks = waiting();
    let site = Site::with_args(tasks.port, &["places=64"]);
    let mut frames = Frames::open(&site, 1);
    frames
        .0
        .send((0..8).flat_map(|at| open(at * 2 + 1, END_HEADERS | END_STREAM)).collect::<Vec<_>>());
    until("the address has its eighth", || tasks.heads().len() == 8);
    let redirected = |client| Wire::new(tcp(client, site.http)).ask(get("/")).status();
    assert_eq!([redirected(1), redirected(2)], [429, 308]);
}
