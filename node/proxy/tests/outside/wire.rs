//! A hand-written HTTP/1.1 implementation, for both the clients and the tasks in these tests.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

/// How long a test waits for anything. Only a failing test waits that long.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) trait Stream: Read + Write + Send {}
impl<T: Read + Write + Send> Stream for T {}

/// One end of a connection.
pub(crate) struct Wire(pub(crate) BufReader<Box<dyn Stream>>);

/// A request or a response.
#[derive(Debug, Clone, Default)]
pub(crate) struct Message {
    pub(crate) line: String,
    /// The names are in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Message {
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        self.headers.iter().filter(|(it, _)| it == name).map(|(_, value)| value.as_str()).collect()
    }

    /// The value of a header that may not be repeated.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        assert!(self.all(name).len() <= 1, "`{name}` is repeated in {self:?}");
        self.all(name).pop()
    }

    pub(crate) fn target(&self) -> &str {
        self.line.split(' ').nth(1).unwrap()
    }

    pub(crate) fn status(&self) -> u16 {
        self.target().parse().unwrap()
    }
}

impl Wire {
    pub(crate) fn new(stream: impl Stream + 'static) -> Self {
        Self(BufReader::new(Box::new(stream)))
    }

    /// Sends `bytes`, and returns whether all were written. A peer that has refused a request need
    /// not read the rest of it.
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) -> bool {
        let stream = self.0.get_mut();
        stream.write_all(bytes.as_ref()).and_then(|()| stream.flush()).is_ok()
    }

    pub(crate) fn send_chunk(&mut self, text: &str) -> bool {
        self.send(format!("{:x}\r\n{text}\r\n", text.len()))
    }

    pub(crate) fn answer(&mut self, status: u16, headers: &str, body: &str) {
        let length = body.len();
        self.send(format!(
            "HTTP/1.1 {status} X\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
        ));
    }

    /// Reads the next line. Like all the reading methods, it returns `None` if the peer closes the
    /// connection, and panics on a timeout.
    pub(crate) fn line(&mut self) -> Option<String> {
        let mut line = Vec::new();
        unless_closed(self.0.read_until(b'\n', &mut line))?;
        Some(String::from_utf8_lossy(line.strip_suffix(b"\r\n")?).into_owned())
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; count];
        unless_closed(self.0.read_exact(&mut bytes)).map(|()| bytes)
    }

    pub(crate) fn head(&mut self) -> Option<Message> {
        let mut message = Message { line: self.line()?, ..Message::default() };
        while let Some((name, value)) = self.line()?.split_once(':') {
            message.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        Some(message)
    }

    /// The next chunk. The last one is empty.
    pub(crate) fn chunk(&mut self) -> Option<String> {
        let size = usize::from_str_radix(&self.line()?, 16).unwrap();
        let chunk = String::from_utf8(self.bytes(size)?).unwrap();
        while !self.line()?.is_empty() {}
        Some(chunk)
    }

    pub(crate) fn body(&mut self, head: &Message) -> Option<String> {
        if head.get("transfer-encoding").is_none() {
            let length = head.get("content-length").map_or(0, |text| text.parse().unwrap());
            return self.bytes(length).map(|bytes| String::from_utf8(bytes).unwrap());
        }
        let mut body = String::new();
        loop {
            match self.chunk()?.as_str() {
                "" => return Some(body),
                chunk => body.push_str(chunk),
            }
        }
    }

    pub(crate) fn message(&mut self) -> Option<Message> {
        let head = self.head()?;
        Some(Message { body: self.body(&head)?, ..head })
    }

    pub(crate) fn ask(&mut self, request: impl AsRef<[u8]>) -> Message {
        self.send(request);
        self.message().expect("the connection was closed without a whole answer")
    }

    /// Reads until the peer closes.
    pub(crate) fn rest(&mut self) -> String {
        let mut bytes = Vec::new();
        unless_closed(self.0.read_to_end(&mut bytes));
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Reads a body that ends when the connection closes. Returns `None` if the peer resets the
    /// connection, which signals an incomplete body.
    pub(crate) fn body_until_close(&mut self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        unless_closed(self.0.read_to_end(&mut bytes)).map(|_| bytes)
    }
}

fn unless_closed<T>(result: std::io::Result<T>) -> Option<T> {
    let is_silent = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    assert!(!is_silent, "the peer has neither sent nor closed for {WAIT_MAX:?}");
    result.ok()
}

#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < WAIT_MAX, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
