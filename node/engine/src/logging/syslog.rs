//! Sends messages other than container logs to a syslog server, using the log driver's connection
//! code.

use super::collector::Collector;
use super::formats::rfc5424;
use super::link::{Address, Link};
use super::options::Options;
use futures_util::future::BoxFuture;
use shoal_model::Timestamp;
use std::io;

/// A syslog server.
pub struct SyslogServer(Address);

/// One message for a [`SyslogServer`]. None of its strings contains a line feed, and only `text`
/// may contain spaces.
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
    /// Parses a server address. Returns `None` unless `address` has the form of the option
    /// `syslog-address`.
    pub fn at(address: &str) -> Option<Self> {
        let mut options = Options([("syslog-address".to_owned(), address.to_owned())].into());
        let collector = Collector::syslog(&mut options).ok().filter(|_| !address.is_empty())?;
        Some(Self(collector.address))
    }

    /// Sends the messages on a new connection. Syslog has no acknowledgements, but if a server
    /// closes a stream after reaching its end, the server has read all of it.
    ///
    /// # Errors
    /// After an error, the server may not have received all of the messages.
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
                // Many servers close the connection without sending the TLS `close_notify` alert.
                Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                closed => closed,
            }
        })
    }
}
