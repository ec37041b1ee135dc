//! TCP connections whose data is verified while a test disturbs the mesh.

use super::hosts::{Fixture, Host, in_namespace};
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A TCP connection over which numbered blocks go in quick bursts, each checked on arrival.
pub(crate) struct Flow {
    stop: Arc<AtomicBool>,
    bytes: Arc<AtomicU64>,
    longest_gap_us: Arc<AtomicU64>,
    ends: Vec<JoinHandle<()>>,
}

const BLOCK_BYTES: usize = 16 << 10;
/// The number of blocks in one burst. The sender waits for each burst to arrive, because the kernel
/// removes a peer only when its encryption queue is empty. An endless stream on the guest's single
/// CPU can prevent that.
const BURST_BLOCKS: u64 = 16;

fn block(number: u64) -> Vec<u8> {
    let mut block = vec![number as u8; BLOCK_BYTES];
    block[..8].copy_from_slice(&number.to_le_bytes());
    block
}

/// Creates two nodes that are each other's peers, and an active connection from the first to the
/// second.
pub(crate) fn between_two() -> (Fixture, Flow) {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    let target = fixture.hosts[1].mesh_ipv4().into();
    let flow = Flow::start(&fixture.hosts[0], &fixture.hosts[1], target);
    flow.advance(1 << 20);
    (fixture, flow)
}

impl Flow {
    /// Starts a connection from the host `from` to the host `to`, whose mesh address is `address`.
    pub(crate) fn start(from: &Host, to: &Host, address: IpAddr) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let bytes = Arc::new(AtomicU64::new(0));
        let longest_gap_us = Arc::new(AtomicU64::new(0));
        let (ready, port) = std::sync::mpsc::channel();
        let counted = Arc::clone(&bytes);
        let gap = Arc::clone(&longest_gap_us);
        let server = in_namespace(&to.namespace, move || {
            let listener = TcpListener::bind(SocketAddr::new(address, 0)).unwrap();
            ready.send(listener.local_addr().unwrap().port()).unwrap();
            let (mut stream, _) = listener.accept().unwrap();
            let mut buffer = vec![0; BLOCK_BYTES];
            let mut last = Instant::now();
            for number in 0.. {
                if stream.read_exact(&mut buffer).is_err() {
                    return;
                }
                assert_eq!(buffer, block(number), "block {number} is damaged");
                let waited = last.elapsed().as_micros() as u64;
                gap.fetch_max(waited, Ordering::Relaxed);
                last = Instant::now();
                counted.fetch_add(BLOCK_BYTES as u64, Ordering::Relaxed);
            }
        });
        let port = port.recv().unwrap();
        let stopped = Arc::clone(&stop);
        let arrived = Arc::clone(&bytes);
        let client = in_namespace(&from.namespace, move || {
            let target = SocketAddr::new(address, port);
            let mut stream = TcpStream::connect_timeout(&target, Duration::from_secs(10)).unwrap();
            let mut number = 0;
            while !stopped.load(Ordering::Relaxed) {
                let in_flight = number * BLOCK_BYTES as u64 > arrived.load(Ordering::Relaxed);
                if number % BURST_BLOCKS == 0 && in_flight {
                    std::thread::sleep(Duration::from_millis(1));
                    continue;
                }
                stream.write_all(&block(number)).unwrap();
                number += 1;
            }
        });
        Self { stop, bytes, longest_gap_us, ends: vec![server, client] }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits until `bytes` more bytes have arrived.
    #[track_caller]
    pub(crate) fn advance(&self, bytes: u64) {
        let target = self.bytes() + bytes;
        super::hosts::eventually("the flow goes on", super::hosts::WAIT_MAX, || {
            self.bytes() >= target
        });
    }

    /// Resets the record of pauses between blocks.
    pub(crate) fn forget_gaps(&self) {
        self.longest_gap_us.store(0, Ordering::Relaxed);
    }

    /// The longest pause between two blocks.
    pub(crate) fn longest_gap(&self) -> Duration {
        Duration::from_micros(self.longest_gap_us.load(Ordering::Relaxed))
    }

    /// Stops the flow, and checks that every block arrived unchanged.
    pub(crate) fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(end) = self.ends.pop() {
            end.join().unwrap();
        }
    }
}
