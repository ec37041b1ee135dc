//! A server in front of the real registry that may change, answer, delay or drop each request.

use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// A request or a response.
#[derive(Clone, Default)]
pub(crate) struct Message {
    /// The first line.
    pub(crate) line: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Message {
    pub(crate) fn answer(status: u16, headers: &[(&str, &str)]) -> Self {
        let empty = Self { line: format!("HTTP/1.1 {status} Meddled"), ..Self::default() };
        headers.iter().fold(empty.with_body(b""), |all, (name, value)| all.with(name, value))
    }

    pub(crate) fn is(&self, method: &str, part_of_path: &str) -> bool {
        self.line.starts_with(method) && self.line.contains(part_of_path)
    }

    pub(crate) fn path(&self) -> &str {
        self.line.split(' ').nth(1).unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(own, _)| own == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.headers.retain(|(own, _)| own != name);
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub(crate) fn with_body(self, body: &[u8]) -> Self {
        Self { body: body.to_vec(), ..self }.with("content-length", &body.len().to_string())
    }

    fn read(stream: &TcpStream) -> Option<Self> {
        let mut stream = BufReader::new(stream);
        // This server does not support TLS, so give up unless the first byte can start an HTTP
        // message.
        stream.fill_buf().ok()?.first().filter(|first| first.is_ascii_uppercase())?;
        let mut lines = (&mut stream).lines().map_while(Result::ok).take_while(|l| !l.is_empty());
        let line = lines.next()?;
        let pair =
            |line: String| line.split_once(": ").map(|(a, b)| (a.to_lowercase(), b.to_owned()));
        let mut message =
            Self { line, headers: lines.filter_map(pair).collect(), body: Vec::new() };
        let length = message.header("content-length").parse().unwrap_or(0);
        stream.take(length).read_to_end(&mut message.body).ok()?;
        Some(message)
    }

    fn write(self, mut stream: &TcpStream) -> std::io::Result<()> {
        let Self { line, headers, body } = self.with("connection", "close");
        let head =
            headers.iter().fold(line, |head, (name, value)| format!("{head}\r\n{name}: {value}"));
        stream.write_all(&[head.as_bytes(), b"\r\n\r\n", &body].concat())
    }
}

/// Passes a request on to the registry.
pub(crate) type Forward<'a> = &'a dyn Fn(Message) -> Message;

pub(crate) struct Meddler {
    pub(crate) host: String,
    seen: Arc<Mutex<Vec<Message>>>,
}

impl Meddler {
    /// Starts the server. If `meddle` returns `None` for a request, the connection is closed
    /// without a response.
    pub(crate) fn start(
        registry: &str,
        meddle: impl Fn(Message, Forward<'_>) -> Option<Message> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let this = Self { host: listener.local_addr().unwrap().to_string(), seen: Arc::default() };
        let registry = registry.to_owned();
        let seen = Arc::clone(&this.seen);
        let serve = Arc::new(move |client: TcpStream| {
            let request = Message::read(&client)?;
            seen.lock().push(request.clone());
            let forward = |request: Message| {
                let server = TcpStream::connect(&registry).ok()?;
                request.write(&server).ok()?;
                Message::read(&server)
            };
            meddle(request, &|request| forward(request).unwrap_or_default())?.write(&client).ok()
        });
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let serve = Arc::clone(&serve);
                std::thread::spawn(move || serve(client));
            }
        });
        this
    }

    /// The requests since the last call.
    pub(crate) fn seen(&self) -> Vec<Message> {
        std::mem::take(&mut self.seen.lock())
    }

    /// Bytes of blobs that were sent since the last call.
    pub(crate) fn uploaded(&self) -> usize {
        self.seen().iter().filter(|one| one.is("PATCH", "")).map(|one| one.body.len()).sum()
    }
}
