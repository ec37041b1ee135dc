//! A client of one manager's socket, which records what it does. It never repeats a request, so
//! that one entry of the history is one request.

use super::record::{Entry, Event, History, Outcome, Register};
use serde_json::Value;
use shoal_playground::Host;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

/// Longer than a manager waits for a leader, so that the answers after an election are recorded
/// too.
const ANSWER_MAX: Duration = Duration::from_secs(8);

/// The value for the next write. It starts at 1, because registers begin with 0.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(1);

/// A service as a client has read it.
pub(super) struct Service {
    pub(super) register: Register,
    spec: Value,
}

impl Service {
    fn parse(json: &Value) -> Self {
        let spec = json["Spec"].clone();
        let register = Register {
            key: spec["Name"].as_str().unwrap().to_owned(),
            value: spec["Labels"]["value"].as_str().unwrap().parse().unwrap(),
            version: json["Version"]["Index"].as_u64().unwrap(),
        };
        Self { register, spec }
    }
}

pub(super) struct Client {
    id: usize,
    manager: String,
    socket: PathBuf,
    history: Arc<History>,
}

impl Client {
    pub(super) fn new(id: usize, host: &Host, history: &Arc<History>) -> Self {
        Self { id, manager: host.name.clone(), socket: host.socket(), history: Arc::clone(history) }
    }

    /// Adds an event that began at `start` and ends now.
    pub(super) fn record(&self, start: u64, event: Event) {
        let (client, manager, end) = (self.id, self.manager.clone(), self.history.now());
        self.history.entries.lock().push(Entry { client, manager, start, end, event });
    }

    /// A read that fails says nothing about the register, and is not recorded.
    pub(super) async fn read(&self, key: &str) -> Option<Service> {
        let start = self.history.now();
        let stream = UnixStream::connect(&self.socket).await.ok()?;
        let (status, body) = exchange(stream, &format!("GET /services/{key}"), "").await?;
        if status >= 500 {
            return None;
        }
        assert_eq!(status, 200, "{} on reading `{key}`: {body}", self.manager);
        let service = Service::parse(&body);
        self.record(start, Event::Read(service.register.clone()));
        Some(service)
    }

    /// Writes a new value, if the service is still as it was `seen`. `None` if no request was sent.
    pub(super) async fn write(&self, seen: &Service) -> Option<Outcome> {
        let Register { key, value: expected, version } = seen.register.clone();
        let value = NEXT_VALUE.fetch_add(1, Ordering::Relaxed);
        let mut spec = seen.spec.clone();
        spec["Labels"]["value"] = value.to_string().into();
        let request = format!("POST /services/{key}/update?version={version}");
        let start = self.history.now();
        let stream = UnixStream::connect(&self.socket).await.ok()?;
        let answer = exchange(stream, &request, &spec.to_string()).await;
        let outcome = match &answer {
            Some((200, _)) => Outcome::Acknowledged,
            Some((409, _)) => Outcome::Refused,
            Some((500.., _)) | None => Outcome::Unknown,
            Some((status, body)) => panic!("{} on `{request}`: {status} {body}", self.manager),
        };
        let message = answer.as_ref().and_then(|(_, body)| body["message"].as_str());
        let answer = message.unwrap_or_default().to_owned();
        self.record(start, Event::Write { key, expected, value, outcome, answer });
        Some(outcome)
    }

    /// Opens a watch of the services. `None` if the manager does not answer with one.
    pub(super) async fn watch(&self, position: Option<u64>) -> Option<Watch> {
        let since = position.map(|position| format!("&since={position}")).unwrap_or_default();
        let mut stream = UnixStream::connect(&self.socket).await.ok()?;
        send(&mut stream, &format!("GET /shoal/v1/watch?kinds=service{since}"), "").await?;
        let mut watch = Watch(BufReader::new(stream));
        if status_of(&watch.line().await?)? != 200 {
            return None;
        }
        while watch.line().await? != "\r\n" {}
        Some(watch)
    }

    /// Records one stream of a watch until it ends, and updates `position` as the API reference
    /// instructs clients to.
    pub(super) async fn follow(&self, position: &mut Option<u64>) {
        let Some(mut watch) = self.watch(*position).await else { return };
        self.record(self.history.now(), Event::Connected);
        while let Some(event) = watch.next().await {
            match &event {
                Event::Reset => *position = None,
                Event::Synced { position: reached } => *position = Some(*reached),
                _ => {}
            }
            self.record(self.history.now(), event);
        }
    }
}

/// One stream of `/shoal/v1/watch`.
pub(super) struct Watch(BufReader<UnixStream>);

impl Watch {
    /// `None` when the stream has ended.
    pub(super) async fn next(&mut self) -> Option<Event> {
        let line: Value = self.line().await?.parse().unwrap();
        match line["Type"].as_str().unwrap() {
            "reset" => Some(Event::Reset),
            "service" => Some(Event::Shown(Service::parse(&line["Value"]).register)),
            "synced" => {
                Some(Event::Synced { position: line["Value"]["Position"].as_u64().unwrap() })
            }
            "error" => None,
            _ => panic!("services are only changed here, but a watch says {line}"),
        }
    }

    /// Reads the next line. A truncated line is ignored.
    async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await.ok()?;
        line.ends_with('\n').then_some(line)
    }
}

/// Sends a request as HTTP/1.0, so that the response is not chunked and ends when the connection
/// closes.
async fn send(stream: &mut UnixStream, request: &str, body: &str) -> Option<()> {
    let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    let text = format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).await.ok()
}

/// The status and the body of the answer, if all of it arrives in time.
async fn exchange(mut stream: UnixStream, request: &str, body: &str) -> Option<(u16, Value)> {
    send(&mut stream, request, body).await?;
    let mut answer = String::new();
    timeout(ANSWER_MAX, stream.read_to_string(&mut answer)).await.ok()?.ok()?;
    let (head, json) = answer.split_once("\r\n\r\n")?;
    Some((status_of(head)?, json.parse().ok()?))
}

fn status_of(head: &str) -> Option<u16> {
    head.split(' ').nth(1)?.parse().ok()
}
