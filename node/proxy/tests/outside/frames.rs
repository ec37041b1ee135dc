//! A hand-written HTTP/2 client (RFC 9113), for sending frames that no library would send.

use crate::site::{Site, tcp};
use crate::wire::Wire;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RESET: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GO_AWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;
pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;

/// A client's connection.
pub(crate) struct Frames(pub(crate) Wire);

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Headers as literals that are not indexed (RFC 7541, section 6.2.2).
pub(crate) fn block(headers: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| {
        assert!(text.len() < 127, "a longer text needs more than one byte for its length");
        [&[text.len() as u8], text.as_bytes()].concat()
    };
    headers.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

pub(crate) fn pseudo<'a>(method: &'a str, path: &'a str) -> [(&'a str, &'a str); 4] {
    [(":method", method), (":scheme", "https"), (":authority", "shop.test"), (":path", path)]
}

impl Frames {
    pub(crate) fn open(site: &Site, client: u8) -> Self {
        let mut wire = site.secure(tcp(client, site.https), "shop.test", "h2");
        wire.send([b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frame(SETTINGS, 0, 0, &[])[..]].concat());
        let mut frames = Self(wire);
        assert_eq!(frames.next().unwrap().0, SETTINGS);
        frames.0.send(frame(SETTINGS, 1, 0, &[]));
        frames
    }

    pub(crate) fn headers(&mut self, stream: u32, headers: &[(&str, &str)], is_last: bool) {
        self.0.send(frame(HEADERS, END_HEADERS | u8::from(is_last), stream, &block(headers)));
    }

    pub(crate) fn request(
        &mut self,
        stream: u32,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        is_last: bool,
    ) {
        self.headers(stream, &[&pseudo(method, path), headers].concat(), is_last);
    }

    /// Sends the whole body.
    pub(crate) fn data(&mut self, stream: u32, body: &[u8]) {
        self.0.send(frame(DATA, END_STREAM, stream, body));
    }

    /// The kind, flags, stream and payload of the next frame.
    pub(crate) fn next(&mut self) -> Option<(u8, u8, u32, Vec<u8>)> {
        let head = self.0.bytes(9)?;
        let payload = self.0.bytes(u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize)?;
        Some((head[3], head[4], u32::from_be_bytes(head[5..].try_into().unwrap()), payload))
    }

    /// The body of the answer, or `None` if the stream or the connection was ended before it.
    pub(crate) fn outcome(&mut self, wanted: u32) -> Option<String> {
        let mut body = Vec::new();
        loop {
            match self.next()? {
                (GO_AWAY, ..) => return None,
                (RESET, _, stream, _) if stream == wanted => return None,
                (kind @ (DATA | HEADERS), flags, stream, payload) if stream == wanted => {
                    body.extend(if kind == DATA { payload } else { Vec::new() });
                    if flags & END_STREAM != 0 {
                        return Some(String::from_utf8(body).unwrap());
                    }
                }
                _ => {}
            }
        }
    }
}
