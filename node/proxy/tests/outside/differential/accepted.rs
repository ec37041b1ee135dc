//! The accepted differences between the proxy and both Traefik and Caddy. docs/reference/proxy.md
//! lists each by name, with the reason.

use super::cases::{Case, Content, Framing, Protocol};
use super::ends::NO_STATUS;

/// An aspect on which Traefik and Caddy agree, and the proxy differs. A value of `None` means that
/// the aspect was not observed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) aspect: String,
    pub(super) theirs: Option<String>,
    pub(super) ours: Option<String>,
}

type Rule = fn(&Case, &Difference) -> bool;

pub(super) const ACCEPTED: &[(&str, Rule)] = &[
    ("Hidden dots", |case, found| {
        ["/a/..%2Fb", "/a/..;/b"].contains(&case.target) && found.is_status("400")
    }),
    ("Zero byte", |case, found| case.target == "/a%00b" && found.is_status("400")),
    ("Star", |case, found| {
        case.target == "*" && case.method != "OPTIONS" && found.is_status("400")
    }),
    ("Fragment", |case, found| case.target.contains('#') && found.aspect == "task target"),
    ("Escaped query", |_, found| {
        let escapes = [("\"", "%22"), ("<", "%3C"), (">", "%3E"), ("\u{FFFD}", "%E4")];
        let escape = |text: String, (raw, escaped)| str::replace::<&str>(&text, raw, escaped);
        let escaped = found.theirs.clone().map(|target| escapes.into_iter().fold(target, escape));
        found.aspect == "task target" && escaped == found.ours
    }),
    ("Folded request", |case, found| case.request.has("X-Folded") && found.is_status("400")),
    ("Huge head", |case, found| {
        case.request.has("HUGE") && (found.is_status("431") || found.is_status(NO_STATUS))
    }),
    ("Claims", |_, found| {
        found.lacks(&["task header forwarded", "task header x-forwarded-ssl", "task header proxy"])
    }),
    ("Request id", |_, found| found.aspect.ends_with(" header x-request-id")),
    ("One line of cookies", |_, found| {
        let joined = found.theirs.as_ref().map(|lines| lines.replace('\n', "; "));
        found.aspect == "task header cookie" && joined == found.ours
    }),
    ("No tunnel to HTTP", |case, found| {
        let is_ignored = case.protocol == Protocol::Http10
            || case.request.has("Upgrade: h2c")
            || case.request.has("Upgrade: TLS");
        let is_missed = found.theirs.as_deref() == Some("101")
            || found.lacks(&["task header upgrade", "task header connection"]);
        is_ignored && is_missed
    }),
    ("Headers of one hop", |case, found| {
        // Traefik and Caddy read only the first `Connection` header.
        let lines = case.request.headers.iter().filter(|lines| lines.contains("Connection:"));
        found.lacks(&["task header http2-settings", "client header x-hop"])
            || (found.aspect == "client header connection" && lines.count() > 1)
    }),
    ("Two framings", |case, found| {
        let is_closed = found.aspect == "client header connection"
            && case.request.framing == Framing::ChunksAndLength;
        let has_no_length = found.lacks(&["client header content-length"])
            && case.answer.framing == Framing::ChunksAndLength;
        is_closed || has_no_length
    }),
    ("Unread body", |case, found| {
        case.is_early
            && found.aspect == "client header connection"
            && found.ours.as_deref() == Some("close")
    }),
    ("Early answer", |case, found| {
        // Whether Traefik or Caddy loses the response depends on which packet arrives first. On a
        // busy machine, both often lose it.
        let is_lost = matches!(found.theirs.as_deref(), Some(NO_STATUS | "502"));
        case.is_early && is_lost && found.is_status(&case.status[..3])
    }),
    ("Empty body", |case, found| {
        let has_none = ["204", "304"].iter().any(|status| case.status.starts_with(status));
        let is_empty_stream = case.protocol == Protocol::Http2 && case.request.body_bytes == 0;
        (has_none && found.lacks(&["client header content-length"]))
            || (is_empty_stream && found.lacks(&["task header transfer-encoding"]))
    }),
    ("Broken off", |case, found| {
        matches!(case.answer.framing, Framing::CutChunks | Framing::CutLength)
            && found.is_status(NO_STATUS)
    }),
    ("Interim answers", |_, found| found.lacks(&["client interim"])),
    ("Trailers", |case, found| {
        let is_asked_for = case.protocol == Protocol::Http2
            || (case.protocol == Protocol::Http11
                && case.request.has("trailers")
                && case.answer.framing == Framing::Trailers);
        let is_announced_in_vain = found.lacks(&["client header trailer"])
            && (case.protocol == Protocol::Http10 || case.has_empty_answer());
        found.lacks(&["task header trailer", "task trailer x-sum"])
            || (found.lacks(&["client trailer x-sum"]) && !is_asked_for)
            || is_announced_in_vain
    }),
    ("Nothing added", |case, found| {
        let is_added = |name: &str, content: &Content| {
            found.aspect.ends_with(&name.to_ascii_lowercase()) && !content.has(name)
        };
        found.ours.is_none()
            && (is_added("Accept-Encoding", &case.request)
                || is_added("Cache-Control", &case.request)
                || is_added("Content-Type", &case.answer))
    }),
    ("Nothing taken", |case, found| {
        let kept = ["task header expect", "task header te", "client header x-space"];
        let is_kept = match found.aspect.as_str() {
            "task header content-length" => case.request.body_bytes == 0,
            "client header content-type" => case.status.starts_with("304"),
            aspect => kept.contains(&aspect),
        };
        let is_repeated = found.aspect == "task header user-agent"
            && found.ours.as_ref().is_some_and(|lines| lines.contains('\n'));
        (is_kept && found.theirs.is_none()) || is_repeated
    }),
    ("Broken lines", |case, found| {
        let is_broken = ["no colon", ": no name", "HTTP/1.1 200", "X-Control"]
            .iter()
            .any(|line| case.answer.has(line));
        is_broken && matches!(found.theirs.as_deref(), Some("500" | "502"))
    }),
];

impl Difference {
    fn is_status(&self, ours: &str) -> bool {
        self.aspect == "client status" && self.ours.as_deref() == Some(ours)
    }

    fn lacks(&self, aspects: &[&str]) -> bool {
        self.ours.is_none() && aspects.contains(&self.aspect.as_str())
    }
}
