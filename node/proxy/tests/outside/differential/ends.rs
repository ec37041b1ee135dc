//! The client side and the task side of a test case, and what each side observes.

use super::cases::{Case, Framing, Protocol, bytes};
use crate::site::tcp;
use crate::wire::{Message, WAIT_MAX, Wire};
use http::{HeaderMap, Request};
use std::collections::BTreeMap;
use std::future::poll_fn;

/// The observations of one exchange, keyed by aspect, such as `task target` or `client header
/// etag`.
pub(super) type View = BTreeMap<String, String>;

/// The status that is recorded if the client received no response.
pub(super) const NO_STATUS: &str = "none";

fn note(view: &mut View, aspect: &str, value: &str) {
    let entry = view.entry(aspect.to_owned());
    entry.and_modify(|earlier| *earlier += &format!("\n{value}")).or_insert(value.to_owned());
}

fn note_headers(view: &mut View, place: &str, headers: &[(String, String)]) {
    for (name, value) in headers {
        // A current `Date` is noted as `now`, because the proxies are asked in different seconds.
        let is_now = name == "date" && !value.contains("1994");
        note(view, &format!("{place} {name}"), if is_now { "now" } else { value });
    }
}

/// Reads a body of HTTP/1 and its trailers. `None` if it is cut off.
fn read_body(wire: &mut Wire, head: &Message, end: &str, view: &mut View) -> Option<()> {
    let mut body = Vec::new();
    if !head.all("transfer-encoding").is_empty() {
        while let size @ 1.. = usize::from_str_radix(&wire.line()?, 16).unwrap() {
            body.extend(wire.bytes(size)?);
            wire.line()?;
        }
        while let Some((name, value)) = wire.line()?.split_once(": ") {
            note(view, &format!("{end} trailer {}", name.to_ascii_lowercase()), value);
        }
    } else if let Some(length) = head.all("content-length").first() {
        body = wire.bytes(length.parse().unwrap())?;
    } else if end == "client" {
        body = wire.body_until_close()?;
    }
    note(view, &format!("{end} body"), &String::from_utf8_lossy(&body));
    Some(())
}

/// Acts as the task. Its observations are passed to `report` before the client can receive a
/// response. Returning `None` closes the connection.
pub(super) fn serve(
    case: &Case,
    head: &Message,
    wire: &mut Wire,
    report: impl FnOnce(View),
) -> Option<()> {
    let mut view = View::new();
    let method = head.line.split(' ').next()?;
    note(&mut view, "task method", method);
    note(&mut view, "task target", head.target());
    note_headers(&mut view, "task header", &head.headers);
    if !case.is_early {
        if !head.all("expect").is_empty() {
            wire.send("HTTP/1.1 100 Continue\r\n\r\n");
        }
        read_body(wire, head, "task", &mut view)?;
    }
    report(view);
    if let (Some(protocol), false) = (head.all("upgrade").first(), case.is_early) {
        let protocol = protocol.to_ascii_lowercase();
        wire.send(format!("HTTP/1.1 101 X\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n"));
        let line = wire.line()?;
        wire.send(format!("{line} too\r\n"));
        return None;
    }
    let answer = &case.answer;
    let is_last = case.is_early
        || case.is_old_task
        || matches!(answer.framing, Framing::Unstated | Framing::CutLength | Framing::CutChunks);
    let interim = case.interim.map(|head| format!("HTTP/1.1 {head}\r\n")).unwrap_or_default();
    let version = if case.is_old_task { "1.0" } else { "1.1" };
    let closing = is_last.then(|| "Connection: close".to_owned());
    let lines =
        String::from_iter(answer.lines().into_iter().chain(closing).map(|line| line + "\r\n"));
    let body = if case.has_empty_answer() { String::new() } else { answer.framed_body() };
    wire.send(bytes(&format!("{interim}HTTP/{version} {}\r\n{lines}\r\n{body}", case.status)));
    (!is_last).then_some(())
}

/// Acts as the client. Returns `None` if the case can't be expressed in its protocol.
pub(super) fn ask(case: &Case, number: usize, port: u16) -> Option<View> {
    let mut view = View::new();
    let is_whole = if case.protocol == Protocol::Http2 {
        let request = http2_request(case, number)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let asking = ask_by_http2(case, request, port, &mut view);
        runtime.block_on(async { tokio::time::timeout(WAIT_MAX, asking).await }).unwrap()
    } else {
        ask_by_http1(case, number, port, &mut view)
    };
    // How much of a broken answer arrives is a matter of chance.
    if is_whole.is_none() {
        view = [("client status".to_owned(), NO_STATUS.to_owned())].into();
    }
    Some(view)
}

fn ask_by_http1(case: &Case, number: usize, port: u16, view: &mut View) -> Option<()> {
    let Case { method, target, host, request, .. } = case;
    let mut wire = Wire::new(tcp(1, port));
    let version = if case.protocol == Protocol::Http10 { "1.0" } else { "1.1" };
    let lines = String::from_iter(request.lines().into_iter().map(|line| line + "\r\n"));
    let head = format!("{method} {target} HTTP/{version}\r\nHost: {host}\r\nCase: {number}\r\n");
    wire.send(bytes(&format!("{head}{lines}\r\n")));
    let mut body = (request.framing != Framing::Unstated).then(|| request.framed_body());
    let awaits_consent = case.protocol == Protocol::Http11
        && request.has("Expect: 100")
        && !request.has("Expect: wonders");
    if let Some(body) = body.take_if(|_| !awaits_consent) {
        wire.send(body);
    }
    let head = loop {
        let head = wire.head()?;
        match (head.status(), body.take_if(|_| head.status() == 100)) {
            (_, Some(body)) => drop(wire.send(body)),
            (100, None) => {}
            (102..200, None) => note(view, "client interim", head.target()),
            _ => break head,
        }
    };
    note(view, "client status", head.target());
    note_headers(view, "client header", &head.headers);
    if head.status() == 101 {
        wire.send("\"<hello>\"\r\n");
        note(view, "client body", &wire.line()?);
    } else if *method != "HEAD" && !matches!(head.status(), 204 | 304) {
        read_body(&mut wire, &head, "client", view)?;
    }
    Some(())
}

fn http2_request(case: &Case, number: usize) -> Option<Request<()>> {
    let target = bytes(case.target.strip_prefix('/')?);
    let uri = [b"http://", case.host.as_bytes(), b"/", &target].concat();
    let mut request = Request::builder().method(case.method).uri(uri).header("case", number);
    for line in case.request.lines() {
        let (name, value) = line.split_once(':')?;
        let is_for_http1 = ["Connection", "Keep-Alive", "Proxy-Connection", "Upgrade"]
            .contains(&name)
            || name == "Transfer-Encoding"
            || (name == "TE" && value != " trailers");
        if !is_for_http1 {
            request = request.header(name, bytes(value.trim()));
        }
    }
    request.body(()).ok()
}

async fn ask_by_http2(case: &Case, request: Request<()>, port: u16, view: &mut View) -> Option<()> {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    shoal_spawn::spawn(connection);
    let has_body = case.request.framing != Framing::Unstated;
    let (mut response, mut upload) = client.send_request(request, !has_body).unwrap();
    if has_body {
        upload.send_data(case.request.body().into(), !case.request.has_trailers()).unwrap();
    }
    if case.request.has_trailers() {
        let trailer = ("x-sum".parse().unwrap(), 7.into());
        upload.send_trailers(HeaderMap::from_iter([trailer])).unwrap();
    }
    while let Some(Ok(interim)) = poll_fn(|context| response.poll_informational(context)).await {
        if interim.status() != 100 {
            note(view, "client interim", interim.status().as_str());
        }
    }
    let (head, mut incoming) = response.await.ok()?.into_parts();
    note(view, "client status", head.status.as_str());
    note_headers(view, "client header", &pairs(&head.headers));
    let mut body = Vec::new();
    while !incoming.is_end_stream()
        && let Some(piece) = incoming.data().await
    {
        body.extend(piece.ok()?);
    }
    note(view, "client body", &String::from_utf8_lossy(&body));
    let trailers = incoming.trailers().await.ok().flatten().unwrap_or_default();
    note_headers(view, "client trailer", &pairs(&trailers));
    Some(())
}

fn pairs(headers: &HeaderMap) -> Vec<(String, String)> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    headers.iter().map(|(name, value)| (name.to_string(), text(value.as_bytes()))).collect()
}
