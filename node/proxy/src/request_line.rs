//! Escapes the bytes in a request target that hyper would reject, before hyper sees them. Does no
//! I/O.
//!
//! Scripts send queries such as `up{job="a"}` unescaped, and other proxies accept them.
//!
//! *Invariant:* only the target is changed. Everything from the first space or line end that
//! follows it is left alone, so only hyper decides where a head or a body ends.

use crate::path::escape_byte;

/// Escapes the target of one request, which may arrive in several chunks.
#[derive(Default)]
pub struct Escaper {
    /// The part of the request line in which the last chunk ended. `None` means past the target.
    part: Option<Part>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Method,
    Space,
    Path,
    Query,
}

impl Escaper {
    /// Processes the first chunk of a request head. Returns its replacement, or `None` if it is
    /// unchanged.
    pub fn begin(&mut self, piece: &[u8]) -> Option<Vec<u8>> {
        self.part = Some(Part::Method);
        self.resume(piece)
    }

    /// Processes any later chunk of the connection's bytes. Returns its replacement, or `None` if
    /// it is unchanged.
    pub fn resume(&mut self, piece: &[u8]) -> Option<Vec<u8>> {
        let start = self.skip_to_target(piece)?;
        self.escape(piece, start)
    }

    /// Returns the offset in the chunk at which the target starts or continues, or `None` if the
    /// chunk contains no part of the target.
    fn skip_to_target(&mut self, piece: &[u8]) -> Option<usize> {
        for (start, byte) in piece.iter().enumerate() {
            self.part = match (self.part?, *byte) {
                (Part::Path | Part::Query, _) => return Some(start),
                (Part::Method, b'A'..=b'Z' | b'a'..=b'z' | b'-') => Some(Part::Method),
                (Part::Method, b' ') => Some(Part::Space),
                // A target is a path, or begins with `http`.
                (Part::Space, b'/' | b'h') => Some(Part::Path),
                (Part::Method | Part::Space, _) => None,
            };
        }
        None
    }

    fn escape(&mut self, piece: &[u8], start: usize) -> Option<Vec<u8>> {
        let mut part = self.part?;
        let length = piece[start..].iter().position(|byte| *byte <= b' ');
        let (target, rest) = piece[start..].split_at(length.unwrap_or(piece.len() - start));
        self.part = match length {
            Some(_) => None,
            None if target.contains(&b'?') => Some(Part::Query),
            None => Some(part),
        };
        if target.iter().all(|byte| byte.is_ascii() && !is_refused(*byte, Part::Path)) {
            return None;
        }
        let mut escaped = String::with_capacity(2 * target.len());
        for chunk in target.utf8_chunks() {
            for letter in chunk.valid().chars() {
                if letter == '?' {
                    part = Part::Query;
                }
                match u8::try_from(letter) {
                    Ok(byte) if is_refused(byte, part) => escaped.extend(escape_byte(byte)),
                    _ => escaped.push(letter),
                }
            }
            escaped.extend(chunk.invalid().iter().copied().flat_map(escape_byte));
        }
        Some([&piece[..start], escaped.as_bytes(), rest].concat())
    }
}

fn is_refused(byte: u8, part: Part) -> bool {
    matches!(byte, b'"' | b'<' | b'>') || (byte == b'`' && part == Part::Path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn escaped(pieces: &[&[u8]]) -> String {
        let mut escaper = Escaper::default();
        let mut all = escaper.begin(pieces[0]).unwrap_or(pieces[0].to_vec());
        for piece in &pieces[1..] {
            all.extend(escaper.resume(piece).unwrap_or(piece.to_vec()));
        }
        String::from_utf8(all).unwrap()
    }

    #[test]
    fn only_the_target_is_escaped() {
        let check = |pieces: &[&[u8]], expected: &str| assert_eq!(escaped(pieces), expected);
        check(&[b"GET /q?a={b=\"c\"}>1 HTTP/1.1\r\n"], "GET /q?a={b=%22c%22}%3E1 HTTP/1.1\r\n");
        check(&[b"GET /`?`=\xe4\xc3\xa4 H\r\nA: \"b\"\r\n"], "GET /%60?`=%E4ä H\r\nA: \"b\"\r\n");
        check(&[b"PUT /a?<", b"`>", b"\n<a>", b"<b>"], "PUT /a?%3C`%3E\n<a><b>");
        check(&[b"A: \"b\"\r\n", b"GET /<"], "A: \"b\"\r\nGET /<");
        check(&[b"GET"], "GET");
        check(&[b"GE", b"T ", b"/", b"?<"], "GET /?%3C");
        check(&[b"GET http://a.test/?< H"], "GET http://a.test/?%3C H");
    }
}
