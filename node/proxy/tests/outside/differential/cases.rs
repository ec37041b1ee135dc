//! Generates requests and responses from parts that have caused problems in some proxy.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const METHODS: &str = "GET GET GET GET POST POST POST PUT PATCH DELETE HEAD HEAD OPTIONS TRACE \
    PROPFIND MKCALENDAR M-SEARCH QUERY PURGE get";

/// The request targets. In these and in headers, `¤` stands for the byte 0xE4, which is not valid
/// UTF-8.
const TARGETS: &str = r#"/ /a/ /a/b.c /a? /a?? /?a=b&a=c /?a=%zz /?a=% /?a=%00 /?a+b=c%20d /?a[]=1&b[c]=2
    /q?query=up{job="a"} /q?a=b>1 /q?a=<b> /q?a=`b`|c^d\e /q?a='b' /q?a=ä /q?a=¤ /q?a=b;c=d /?a=/../b
    /?url=https://a.test/?b=c /a%20b /a+b /a%2Bb /a%2Fb /a%2fb /@scope%2fname /a%25b /a%252Fb /a%3Fb /a%23b
    /a%3Bb /a%5Cb /a%0Ab /%7Euser /%61 /a%2Eb /caf%C3%A9 /caf%c3%a9 /caf%E9 /café /caf¤ /a;b=c /a;jsessionid=1/b
    /a:b /a,b /a=b /a&b /a!b /a$b /a'b /a(b) /a*b /a[0] /a|b /a^b /{a} /a"b /<a> /a`b /a\b //a /a//b /a/./b
    /a/../b /a/%2e%2e/b /a/..%2Fb /a/..;/b /... /.a /a. /a%00b /a% /a%zz /a#b /a?b#c
    /cool/https%3A%2F%2Fa.test%2Fb%3Fc%3Dd/ws /proxy/https://a.test/b http://shop.test/a?b http://shop.test *"#;

const HOSTS: [&str; 4] = ["SHOP.test", "shop.test:8080", "shop.test:80", "shop.test."];

/// Each entry is one or more lines.
const REQUEST_HEADERS: &[&str] = &[
    "User-Agent: a/1.0 (b; c)",
    "Accept-Encoding: br, gzip",
    "Accept-Encoding: identity",
    "Accept: a/b\nAccept: c/d",
    "SOAPAction: \"urn:a\"",
    "X-Empty:",
    "X-Padded: \t a  b \t",
    "X-Tab: a\tb",
    "X-Name: Jürgen",
    "X-Name: J¤ger",
    "X-Control: a\x01b",
    "X-Folded: a\n b",
    "X-Space : a",
    "api_key: a",
    "X-A_b: 1\nX-A-b: 2",
    "a.b!#$%&'*+^`|~: c",
    "X-Order: 2\nX-Other: a\nx-order: 1\nX-ORDER: 2",
    "Cookie: a=1; b=\"c d\"; e={\"f\":1}",
    "Cookie: a=1\nCookie: b=2\nCookie: a=3",
    "Authorization: Bearer a",
    "Authorization: NTLM TlRMTVNTUAAB",
    "Proxy-Authorization: Basic YTpi",
    "Range: bytes=0-1,4-\nIf-Range: \"a\"",
    "If-None-Match: W/\"a\", \"b\"",
    "Origin: null\nReferer: https://a.test/?b=<c>",
    "Content-Type: multipart/form-data; boundary=\"a b\"",
    "Content-Encoding: gzip",
    "Destination: http://shop.test/b\nDepth: infinity",
    "Pragma: no-cache",
    "Max-Forwards: 0",
    "Via: 1.1 cdn\nCDN-Loop: cdn",
    "Priority: u=0, i",
    "Connection: close",
    "Connection: keep-alive\nKeep-Alive: timeout=5",
    "Connection: X-Hop\nX-Hop: a",
    "Proxy-Connection: keep-alive",
    "TE: trailers",
    "TE: deflate, trailers\nConnection: TE",
    "Expect: 100-continue",
    "Expect: 100-Continue",
    "Expect: wonders",
    "X-Forwarded-For: 192.0.2.1\nX-Forwarded-Proto: https\nX-Forwarded-Host: a.test",
    "X-Forwarded-Ssl: on",
    "Forwarded: for=192.0.2.1",
    "Proxy: a.test",
    "X-Original-URL: /a\nCF-Connecting-IP: 192.0.2.1",
    "Connection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Key: a\nSec-WebSocket-Protocol: b, c",
    "Connection: keep-alive, upgrade\nUpgrade: WebSocket",
    "Connection: Upgrade\nUpgrade: tcp",
    "Connection: Upgrade\nUpgrade: SPDY/3.1",
    "Connection: Upgrade, HTTP2-Settings\nUpgrade: h2c\nHTTP2-Settings: AAMAAABkAAQAAP__",
    "Connection: Upgrade\nUpgrade: TLS/1.2",
    "Upgrade: websocket",
    "LONG",
    "HUGE",
    "MANY",
];

const RESPONSE_HEADERS: &[&str] = &[
    "Set-Cookie: a=1; Expires=Wed, 21 Oct 2065 07:28:00 GMT\nX-Other: a\nSet-Cookie: b=2",
    "WWW-Authenticate: Negotiate\nWWW-Authenticate: Basic realm=\"a\"",
    "Location: http://127.0.0.1/a b",
    "Location: ../ä?b=\"c\"",
    "Content-Disposition: attachment; filename=\"J¤ger.pdf\"",
    "Content-Type: text/event-stream",
    "Content-Type: a/b\nContent-Type: c/d",
    "Content-Encoding: br\nVary: Accept-Encoding\nVary: Origin",
    "Content-Range: bytes 0-4/9\nAccept-Ranges: bytes",
    "ETag: W/\"a\"\nLast-Modified: yesterday",
    "Cache-Control: no-cache\nPragma: no-cache\nExpires: 0",
    "Date: Tue, 15 Nov 1994 08:12:31 GMT",
    "Server: a",
    "Alt-Svc: clear",
    "X-Accel-Buffering: no",
    "X-Empty:",
    "X-Padded: \t a  b \t",
    "X-Tight:a",
    "x_under.score: a",
    "X-Control: a\x01b",
    "Content-Security-Policy: a;\n  b;\n\tc",
    "X-Space : a",
    "Secured by us: a",
    "HTTP/1.1 200 OK: a",
    "no colon",
    ": no name",
    "Connection: keep-alive\nKeep-Alive: timeout=5",
    "Connection: X-Hop\nX-Hop: a",
    "Connection: Upgrade\nUpgrade: h2,h2c",
    "Proxy-Authenticate: Basic",
    "LONG",
    "MANY",
];

const STATUSES: &str = "200 OK|200|200 |200 Très bien|201 Created|204 No Content|205 Reset Content|\
    206 Partial Content|207 Multi-Status|299 Odd|301 Moved|304 Not Modified|401 Unauthorized|404 Not Found|\
    413 Too Large|417 Failed|426 Upgrade Required|499 Odd|500 Error|503 Busy|600 Odd|999 Denied";

const INTERIMS: [&str; 3] =
    ["100 Continue\r\n", "102 Processing\r\n", "103 Early Hints\r\nLink: </a>; rel=preload\r\n"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http10,
    Http11,
    Http2,
}

/// How a body is sent. HTTP/2 has frames without a length in place of chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// No framing header is sent. A request then has no body, and a response ends when its
    /// connection closes.
    Unstated,
    Length,
    LengthTwice,
    Chunks,
    ChunksAndLength,
    Trailers,
    UnannouncedTrailers,
    /// The connection ends before the length is reached. Only for answers.
    CutLength,
    /// The connection ends before the last chunk. Only for answers.
    CutChunks,
}

/// The parts that a request and a response have in common.
#[derive(Clone, Debug)]
pub(super) struct Content {
    pub(super) headers: Vec<&'static str>,
    pub(super) framing: Framing,
    pub(super) body_bytes: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) protocol: Protocol,
    pub(super) method: &'static str,
    pub(super) target: &'static str,
    pub(super) host: &'static str,
    pub(super) request: Content,
    /// Whether the task responds without reading the request's body.
    pub(super) is_early: bool,
    pub(super) interim: Option<&'static str>,
    pub(super) is_old_task: bool,
    pub(super) status: &'static str,
    pub(super) answer: Content,
}

pub(super) struct Generator(StdRng);

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    /// Generates a case. Most of its parts are ordinary, so that the refusal of one unusual part
    /// seldom hides the handling of another.
    pub(super) fn case(&mut self) -> Case {
        use Framing::{
            Chunks, ChunksAndLength, CutChunks, CutLength, Length, LengthTwice, Trailers,
            UnannouncedTrailers, Unstated,
        };
        use Protocol::{Http2, Http10, Http11};
        let protocol = self.pick([Http10, Http11, Http11, Http11, Http11, Http2, Http2, Http2]);
        let framings =
            [Length, LengthTwice, Chunks, ChunksAndLength, Trailers, UnannouncedTrailers];
        let framing = match protocol {
            Http10 => self.seldom([Length]),
            Http11 => self.seldom(framings),
            Http2 => self.seldom([Length, Chunks, Trailers]),
        };
        let request = self.content(REQUEST_HEADERS, framing.unwrap_or(Unstated));
        let framing = self.seldom(framings.into_iter().chain([Unstated, CutLength, CutChunks]));
        let answer = self.content(RESPONSE_HEADERS, framing.unwrap_or(Length));
        let is_early = self.0.random_ratio(1, 20);
        let status = self.seldom(STATUSES.split('|')).unwrap_or("200 OK");
        Case {
            protocol,
            method: self.pick(METHODS.split_whitespace()),
            target: self.seldom(TARGETS.split_whitespace()).unwrap_or("/a"),
            host: if self.0.random_ratio(1, 10) { self.pick(HOSTS) } else { "shop.test" },
            request,
            is_early,
            interim: self.0.random_ratio(1, 15).then(|| self.pick(INTERIMS)),
            is_old_task: self.0.random_ratio(1, 15) && !answer.is_chunked(),
            status: if is_early { "403 Forbidden" } else { status },
            answer,
        }
    }

    fn content(&mut self, headers: &[&'static str], framing: Framing) -> Content {
        let count = self.0.random_range(0..3);
        let headers = Vec::from_iter((0..count).map(|_| self.pick(headers.iter().copied())));
        Content { headers, framing, body_bytes: self.pick([0, 1, 5, 5, 5, 3000, 40_000]) }
    }

    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        let mut choices = Vec::from_iter(choices);
        choices.swap_remove(self.0.random_range(0..choices.len()))
    }

    fn seldom<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        self.0.random_ratio(2, 5).then(|| self.pick(choices))
    }
}

impl Case {
    /// Whether the answer has no body, whatever its headers say.
    pub(super) fn has_empty_answer(&self) -> bool {
        self.method == "HEAD" || self.status.starts_with("204") || self.status.starts_with("304")
    }
}

impl Content {
    pub(super) fn has(&self, text: &str) -> bool {
        self.headers.iter().any(|lines| lines.contains(text))
    }

    pub(super) fn is_chunked(&self) -> bool {
        use Framing::{CutLength, Length, LengthTwice, Unstated};
        !matches!(self.framing, Unstated | Length | LengthTwice | CutLength)
    }

    pub(super) fn has_trailers(&self) -> bool {
        matches!(self.framing, Framing::Trailers | Framing::UnannouncedTrailers)
    }

    /// Returns the header lines, including the framing headers.
    pub(super) fn lines(&self) -> Vec<String> {
        let length = self.body_bytes + usize::from(self.framing == Framing::CutLength);
        let length = format!("Content-Length: {length}");
        let chunked = "Transfer-Encoding: chunked".to_owned();
        let framing = match self.framing {
            Framing::Unstated => vec![],
            Framing::Length | Framing::CutLength => vec![length],
            Framing::LengthTwice => vec![length.clone(), length],
            Framing::Chunks | Framing::CutChunks | Framing::UnannouncedTrailers => vec![chunked],
            Framing::ChunksAndLength => vec![length, chunked],
            Framing::Trailers => vec![chunked, "Trailer: X-Sum".to_owned()],
        };
        let lines = self.headers.iter().flat_map(|entry| match *entry {
            "LONG" => vec![format!("X-Long: {}", "a".repeat(12_000))],
            "HUGE" => vec![format!("X-Huge: {}", "a".repeat(200_000))],
            "MANY" => Vec::from_iter((0..120).map(|number| format!("X-Many: {number}"))),
            _ => Vec::from_iter(entry.split('\n').map(str::to_owned)),
        });
        lines.chain(framing).collect()
    }

    pub(super) fn body(&self) -> String {
        ('a'..='z').cycle().take(self.body_bytes).collect()
    }

    /// The body as HTTP/1.1 sends it.
    pub(super) fn framed_body(&self) -> String {
        let body = self.body();
        if !self.is_chunked() {
            return body;
        }
        let (first, second) = body.split_at(body.len() / 2);
        let chunks = [(first, ";a=b"), (second, "")].map(|(chunk, extension)| match chunk.len() {
            0 => String::new(),
            length => format!("{length:03X}{extension}\r\n{chunk}\r\n"),
        });
        let end = match self.framing {
            Framing::CutChunks => "",
            _ if self.has_trailers() => "0\r\nX-Sum: 7\r\n\r\n",
            _ => "0\r\n\r\n",
        };
        chunks.concat() + end
    }
}

/// The bytes that are sent for a text.
pub(super) fn bytes(text: &str) -> Vec<u8> {
    Vec::from_iter(text.split('¤').map(str::as_bytes)).join(&0xE4)
}
