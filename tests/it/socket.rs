//! Bare HTTP on the socket of `manager1`, for requests that no client library would send.

use crate::harness::{SOON, TestCluster};
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

pub(crate) fn connect(test: &TestCluster) -> UnixStream {
    let stream = UnixStream::connect(test.cluster().host("manager1").unwrap().socket()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.set_write_timeout(Some(SOON)).unwrap();
    stream
}

/// Sends `METHOD PATH`. Returns the status and the body.
pub(crate) fn request(test: &TestCluster, line: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    let (mut stream, body) = (connect(test), body.as_ref());
    let head = format!(
        "{} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        line.replace('"', "%22"),
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let (status, mut body) = (status(&mut stream), Vec::new());
    stream.read_to_end(&mut body).unwrap();
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Reads the headers of a response and nothing after them.
pub(crate) fn status(stream: &mut UnixStream) -> u16 {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0].into());
    }
    head.split(' ').nth(1).unwrap().parse().unwrap()
}
