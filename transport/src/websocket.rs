//! The server's side of RFC 6455, as far as an attached client needs it: all data is one stream of
//! bytes.
//!
//! This module does no I/O. Its whole state can be serialized, so that a connection can continue in
//! `shoal streams`.

use base64::Engine as _;
use bytes::{Buf as _, BufMut as _, BytesMut};
use http::HeaderMap;
use http::header::{SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use serde::{Deserialize, Serialize};

/// Largest frame of a client.
const FRAME_BYTES_MAX: usize = 16 << 20;
/// Largest length that fits into a frame's second byte, and largest control frame.
const SHORT_BYTES_MAX: usize = 125;
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// Why a connection is closed.
#[derive(Clone, Copy)]
pub enum CloseReason {
    Normal = 1000,
    ProtocolError = 1002,
    TooBig = 1009,
}

/// The value of `Sec-WebSocket-Accept` for a request; `None` if the request is not a handshake of
/// version 13.
pub fn accept(headers: &HeaderMap) -> Option<String> {
    let says = |name, text: &[u8]| {
        headers.get(name).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(text))
    };
    let key = headers.get(SEC_WEBSOCKET_KEY);
    let key = key.filter(|_| says(UPGRADE, b"websocket") && says(SEC_WEBSOCKET_VERSION, b"13"))?;
    let text = [key.as_bytes(), KEY_SUFFIX].concat();
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &text);
    Some(base64::engine::general_purpose::STANDARD.encode(digest))
}

/// One WebSocket connection.
#[derive(Default, Serialize, Deserialize)]
pub struct WebSocket {
    /// The beginning of the client's next frame.
    received: BytesMut,
    /// Frames for the client.
    pub unsent: BytesMut,
    /// The last frame is queued.
    pub closed: bool,
}

impl WebSocket {
    /// Queues data for the client.
    pub fn send(&mut self, data: &[u8]) {
        if !self.closed {
            self.queue(BINARY, data);
        }
    }

    /// Queues a text message, which the client can distinguish from the data.
    pub fn send_text(&mut self, text: &str) {
        if !self.closed {
            self.queue(TEXT, text.as_bytes());
        }
    }

    /// Queues the last frame.
    pub fn close(&mut self, why: CloseReason) {
        if !std::mem::replace(&mut self.closed, true) {
            self.queue(CLOSE, &(why as u16).to_be_bytes());
        }
    }

    /// Takes bytes from the client, queues the answers to control frames, and returns the data.
    pub fn receive(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.received.extend_from_slice(bytes);
        let mut data = Vec::new();
        while !self.closed
            && let Some(frame) = self.next_frame()
        {
            match frame {
                Ok((0..=BINARY, payload)) => data.extend(payload),
                Ok((PING, payload)) if payload.len() <= SHORT_BYTES_MAX => {
                    self.queue(PONG, &payload)
                }
                Ok((PONG, _)) => {}
                Ok((CLOSE, _)) => self.close(CloseReason::Normal),
                Ok(_) => self.close(CloseReason::ProtocolError),
                Err(why) => self.close(why),
            }
        }
        data
    }

    /// The kind and payload of the next frame, once all of it is here.
    fn next_frame(&mut self) -> Option<Result<(u8, Vec<u8>), CloseReason>> {
        let mut rest = &self.received[..];
        let [first, second] = rest.try_get_u16().ok()?.to_be_bytes();
        let len = match second.checked_sub(MASKED) {
            None => return Some(Err(CloseReason::ProtocolError)),
            Some(126) => rest.try_get_u16().ok()?.into(),
            Some(127) => usize::try_from(rest.try_get_u64().ok()?).unwrap_or(usize::MAX),
            Some(len) => len.into(),
        };
        if len > FRAME_BYTES_MAX {
            return Some(Err(CloseReason::TooBig));
        }
        let mask = rest.try_get_u32().ok()?.to_be_bytes();
        let (payload, rest) = rest.split_at_checked(len)?;
        let payload =
            payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
        self.received.advance(self.received.len() - rest.len());
        Some(Ok((first & !FINAL, payload)))
    }

    fn queue(&mut self, kind: u8, payload: &[u8]) {
        let (mark, width) = match payload.len() {
            len @ 0..=SHORT_BYTES_MAX => (len as u8, 0),
            len if len <= u16::MAX.into() => (126, 2),
            _ => (127, 8),
        };
        self.unsent.put_slice(&[FINAL | kind, mark]);
        self.unsent.put_uint(payload.len() as u64, width);
        self.unsent.put_slice(payload);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `input` to a WebSocket byte by byte, and checks the decoded `data` and the queued
    /// `answer`.
    fn check(input: &[u8], data: &[u8], answer: &[u8]) {
        let mut socket = WebSocket::default();
        let found: Vec<u8> = input.chunks(1).flat_map(|byte| socket.receive(byte)).collect();
        assert_eq!((&found[..], &socket.unsent[..]), (data, answer));
    }

    #[test]
    fn frames_are_unmasked_joined_and_answered() {
        check(b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58", b"Hello", b"");
        check(b"\x02\x81\0\0\0\0a\x89\x81\0\0\0\0p\x80\xfe\0\x01\0\0\0\0b", b"ab", b"\x8a\x01p");
        check(b"\x88\x80\0\0\0\0\x82\x81\0\0\0\0a", b"", b"\x88\x02\x03\xe8");
    }

    #[test]
    fn unmasked_and_huge_frames_end_the_connection() {
        check(b"\x82\x01a", b"", b"\x88\x02\x03\xea");
        check(b"\x82\xff\xff\xff\xff\xff\xff\xff\xff\xff", b"", b"\x88\x02\x03\xf1");
    }

    #[test]
    fn long_output_gets_a_long_length() {
        for (len, head) in [(126, &b"\x82\x7e\0\x7e"[..]), (65536, b"\x82\x7f\0\0\0\0\0\x01\0\0")] {
            let mut socket = WebSocket::default();
            socket.send(&vec![1; len]);
            assert_eq!(&socket.unsent[..socket.unsent.len() - len], head);
        }
    }
}
