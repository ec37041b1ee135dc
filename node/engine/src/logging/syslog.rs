//! Sends lines that are not a container's to a syslog server, with the connections of the log
//! driver.

use super::collector::Collector;
use super::formats::rfc5424;
use super::link::{Address, Link};
use super::options::Options;
use futures_util::future::BoxFuture;
use shoal_model::Timestamp;
use std::io;

/// A syslog server.
pub struct SyslogServer(Address);

/// One message for a [`SyslogServer`]. None of its texts has a line feed, and only `text` may have
/// spaces.
#[derive(Debug)]
pub struct SyslogMessage<'a> {
    /// Eight times the facility, plus the severity.
    pub priority: usize,
    pub time: Timestamp,
    pub host: &'a str,
    pub tag: &'a str,
    pub text: String,
}

impl SyslogServer {
    /// `None` unless `address` has the form of the option `syslog-address`.
    pub fn at(address: &str) -> Option<Self> {
        let mut options = Options([("syslog-address".to_owned(), address.to_owned())].into());
        let collector = Collector::syslog(&mut options).ok().filter(|_| !address.is_empty())?;
        Some(Self(collector.address))
    }

    /// Sends the messages on a connection of their own. Syslog has no acknowledgement, but a server
    /// that closes a stream after its end has read all of it.
    ///
    /// # Errors
    /// The server may lack some of the messages.
    pub fn send(&self, messages: &[SyslogMessage<'_>]) -> BoxFuture<'_, io::Result<()>> {
        let counted = matches!(self.0, Address::Tcp(_, Some(_)));
        let frame = |message: &SyslogMessage<'_>| {
            let SyslogMessage { priority, time, host, tag, text } = message;
            rfc5424(*priority, (*time, true), (host, tag), text, counted).into_bytes()
        };
        let frames: Vec<_> = messages.iter().map(frame).collect();
        Box::pin(async move {
            let mut link = Link::open(&self.0).await?;
            link.send(&frames, None).await?;
            match link.close().await {
                // Many servers close without the last message of TLS.
                Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                closed => closed,
            }
        })
    }
}
