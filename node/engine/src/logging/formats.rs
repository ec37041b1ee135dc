//! Encodes log entries in the collectors' formats, with the fields that Docker sends.

use super::subject::{Subject, short};
use flate2::Compression;
use serde::Serialize;
use shoal_model::Timestamp;
use shoal_runtime::logs::{LogEntry, StreamKind};
use std::collections::BTreeMap;
use std::io::{self, Read as _};

/// The payload size of a GELF chunk, chosen so that the chunk fits one Ethernet frame.
const CHUNK_BYTES: usize = 1408;
const CHUNKS_MAX: usize = 128;

pub(super) enum Format {
    Journal,
    Syslog { facility: usize, style: SyslogStyle },
    GelfStream,
    GelfDatagrams(Packing),
    Fluent { nanos: bool, ack: bool },
}

pub(super) enum SyslogStyle {
    /// The local format, as syslog(3) writes it.
    Local,
    Rfc3164,
    /// If `counted` is set, each message is prefixed with its length (RFC 5425).
    Rfc5424 {
        micros: bool,
        counted: bool,
    },
}

pub(super) enum Packing {
    None,
    Gzip(Compression),
    Zlib(Compression),
}

/// A log entry without its trailing newline.
pub(super) struct Message<'a> {
    entry: &'a LogEntry,
    text: &'a str,
    /// The 1-based number of this fragment, if the message is part of a long line.
    piece: Option<u64>,
}

impl<'a> Message<'a> {
    /// Creates the message for a log entry. `pieces` counts, for each stream, the fragments of the
    /// line that is not finished yet.
    pub(super) fn new(entry: &'a LogEntry, pieces: &mut [u64; 2]) -> Self {
        let before = std::mem::take(&mut pieces[entry.stream as usize]);
        if entry.is_cut() {
            pieces[entry.stream as usize] = before + 1;
        }
        // The line was decoded from JSON, so it is valid UTF-8.
        let text = str::from_utf8(&entry.line).unwrap_or_default();
        let piece = (entry.is_cut() || before > 0).then_some(before + 1);
        Self { entry, text: text.strip_suffix('\n').unwrap_or(text), piece }
    }

    fn severity(&self) -> usize {
        if self.entry.stream == StreamKind::Stderr { 3 } else { 6 }
    }

    /// For a fragment of a long line, returns the line's id, the fragment's number, and whether it
    /// is the last. All fragments of a line have the same timestamp, and so the same id.
    fn partial(&self, subject: &Subject) -> Option<[String; 3]> {
        let (piece, LogEntry { stream, time, .. }) = (self.piece?, self.entry);
        let id = format!("{}{:x}{:016x}", short(&subject.id), *stream as u8, time.0);
        Some([id, piece.to_string(), (!self.entry.is_cut()).to_string()])
    }
}

impl Format {
    /// Encodes entries as datagrams or stream frames. Also returns the expected acknowledgement
    /// text, if there is one.
    pub(super) fn encode(
        &self,
        subject: &Subject,
        messages: &[Message<'_>],
    ) -> io::Result<(Vec<Vec<u8>>, Option<String>)> {
        let filled = messages.iter().filter(|message| !message.text.is_empty());
        let mut frames = Vec::new();
        match self {
            Self::Journal => frames.extend(messages.iter().map(|one| journal(subject, one))),
            Self::Syslog { facility, style } => {
                frames.extend(filled.map(|one| syslog(*facility, style, subject, one).into_bytes()))
            }
            Self::GelfStream => {
                for message in filled {
                    frames.push((gelf(subject, message)? + "\0").into_bytes());
                }
            }
            Self::GelfDatagrams(packing) => {
                for message in filled {
                    frames.extend(chunks(packing.pack(gelf(subject, message)?.as_bytes())?));
                }
            }
            Self::Fluent { nanos, ack } => {
                let chunk = ack.then(|| format!("{:024x}", rand::random::<u64>()));
                return Ok((vec![fluent(subject, messages, *nanos, chunk.as_deref())], chunk));
            }
        }
        Ok((frames, None))
    }
}

/// Encodes a message in systemd's native journal protocol. Every value is length-prefixed, so that
/// no text can inject a field.
fn journal(subject: &Subject, message: &Message<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut field = |name: &str, value: &str| {
        let length = (value.len() as u64).to_le_bytes();
        out.extend([name.as_bytes(), b"\n", &length, value.as_bytes(), b"\n"].concat());
    };
    field("MESSAGE", message.text);
    field("PRIORITY", &message.severity().to_string());
    field("CONTAINER_ID", short(&subject.id));
    field("CONTAINER_ID_FULL", &subject.id);
    field("CONTAINER_NAME", &subject.name);
    field("CONTAINER_TAG", &subject.tag);
    field("IMAGE_NAME", &subject.image);
    field("SYSLOG_IDENTIFIER", &subject.tag);
    field("SYSLOG_TIMESTAMP", &message.entry.time.rfc3339_trimmed().to_string());
    if let Some([id, number, last]) = message.partial(subject) {
        field("CONTAINER_PARTIAL_ID", &id);
        field("CONTAINER_PARTIAL_ORDINAL", &number);
        field("CONTAINER_PARTIAL_LAST", &last);
    }
    if message.entry.is_cut() {
        field("CONTAINER_PARTIAL_MESSAGE", "true");
    }
    for (name, value) in &subject.attributes {
        let name = name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        // An empty field name would end the journal entry, so an attribute whose name is only
        // underscores is skipped.
        if let Some(at) = name.find(|c| c != '_') {
            field(&name[at..], value);
        }
    }
    out
}

fn syslog(
    facility: usize,
    style: &SyslogStyle,
    subject: &Subject,
    message: &Message<'_>,
) -> String {
    let priority = facility * 8 + message.severity();
    let pid = std::process::id();
    let time = message.entry.time;
    let text = message.text;
    let host = &subject.host;
    // A tag may come from an image's label, so its control characters are replaced.
    let tag = subject.tag.replace(char::is_control, "_");
    let marker = time.format("%b %e %H:%M:%S");
    match *style {
        SyslogStyle::Local => format!("<{priority}>{marker} {tag}[{pid}]: {text}\n"),
        SyslogStyle::Rfc3164 => format!("<{priority}>{marker} {host} {tag}[{pid}]: {text}\n"),
        SyslogStyle::Rfc5424 { micros, counted } => {
            rfc5424(priority, (time, micros), (host, &tag), text, counted)
        }
    }
}

/// Encodes an RFC 5424 message. If `counted` is set, it is prefixed with its length (RFC 5425).
pub(super) fn rfc5424(
    priority: usize,
    (time, micros): (Timestamp, bool),
    (host, tag): (&str, &str),
    text: &str,
    counted: bool,
) -> String {
    let pid = std::process::id();
    let marker = time.format(if micros { "%FT%T%.6fZ" } else { "%FT%TZ" });
    let line = format!("<{priority}>1 {marker} {host} {tag} {pid} {tag} - {text}\n");
    if counted { format!("{} {line}", line.len()) } else { line }
}

/// A message in the Graylog Extended Log Format.
#[derive(Serialize)]
struct Gelf<'a> {
    version: &'a str,
    host: &'a str,
    short_message: &'a str,
    /// Unix seconds, to the millisecond.
    timestamp: f64,
    level: usize,
    /// Additional fields, whose names begin with `_`.
    #[serde(flatten)]
    additional: BTreeMap<String, &'a str>,
}

fn gelf(subject: &Subject, message: &Message<'_>) -> io::Result<String> {
    let own = [
        ("container_id", &subject.id),
        ("container_name", &subject.name),
        ("image_id", &subject.image_id),
        ("image_name", &subject.image),
        ("command", &subject.command),
        ("tag", &subject.tag),
        ("created", &subject.created),
    ];
    let chosen = subject
        .attributes
        .iter()
        .map(|(name, value)| (name.strip_prefix('_').unwrap_or(name), value));
    let additional =
        own.into_iter().chain(chosen).map(|(name, value)| (format!("_{name}"), value.as_str()));
    Ok(serde_json::to_string(&Gelf {
        version: "1.1",
        host: &subject.host,
        short_message: message.text,
        timestamp: (message.entry.time.0 / 1_000_000) as f64 / 1000.0,
        level: message.severity(),
        additional: additional.collect(),
    })?)
}

impl Packing {
    fn pack(&self, mut plain: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        match *self {
            Self::None => plain.read_to_end(&mut out),
            Self::Gzip(level) => {
                flate2::bufread::GzEncoder::new(plain, level).read_to_end(&mut out)
            }
            Self::Zlib(level) => {
                flate2::bufread::ZlibEncoder::new(plain, level).read_to_end(&mut out)
            }
        }?;
        Ok(out)
    }
}

fn chunks(message: Vec<u8>) -> Vec<Vec<u8>> {
    if message.len() <= CHUNK_BYTES {
        return vec![message];
    }
    let pieces = message.chunks(CHUNK_BYTES.max(message.len().div_ceil(CHUNKS_MAX)));
    let id = rand::random::<[u8; 8]>();
    let count = pieces.len() as u8;
    pieces
        .zip(0..)
        .map(|(piece, at)| [&[0x1e, 0x0f], &id[..], &[at, count], piece].concat())
        .collect()
}

/// Fluentd's forward mode, in MessagePack: `[tag, [[time, record]…], options]`.
fn fluent(
    subject: &Subject,
    messages: &[Message<'_>],
    nanos: bool,
    chunk: Option<&str>,
) -> Vec<u8> {
    let name = format!("/{}", subject.name);
    let mut out = Pack(vec![Pack::SHORT_ARRAY | 3]);
    out.text(&subject.tag);
    out.number(Pack::ARRAY, messages.len() as u32);
    for message in messages {
        let LogEntry { time, stream, .. } = message.entry;
        out.0.push(Pack::SHORT_ARRAY | 2);
        if nanos {
            out.0.push(Pack::EXTENSION_8);
            out.number(Pack::EVENT_TIME, time.seconds() as u32);
            out.0.extend((time.0.rem_euclid(1_000_000_000) as u32).to_be_bytes());
        } else {
            out.number(Pack::UNSIGNED, time.seconds() as u32);
        }
        let partial = message.partial(subject);
        let mut record = vec![
            ("log", message.text),
            ("source", stream.name()),
            ("container_id", &subject.id),
            ("container_name", &name),
        ];
        if let Some([id, number, last]) = &partial {
            record.extend([
                ("partial_message", "true"),
                ("partial_id", id),
                ("partial_ordinal", number),
                ("partial_last", last),
            ]);
        }
        record.retain(|(key, _)| !subject.attributes.contains_key(*key));
        record.extend(subject.attributes.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        out.map(&record);
    }
    out.map(chunk.map(|chunk| ("chunk", chunk)).as_slice());
    out.0
}

struct Pack(Vec<u8>);

impl Pack {
    const SHORT_ARRAY: u8 = 0x90;
    const SHORT_TEXT: u8 = 0xa0;
    const UNSIGNED: u8 = 0xce;
    const EXTENSION_8: u8 = 0xd7;
    const TEXT: u8 = 0xdb;
    const ARRAY: u8 = 0xdd;
    const MAP: u8 = 0xdf;
    /// The MessagePack extension type of Fluentd's `EventTime`.
    const EVENT_TIME: u8 = 0;

    fn number(&mut self, marker: u8, number: u32) {
        self.0.push(marker);
        self.0.extend(number.to_be_bytes());
    }

    fn text(&mut self, text: &str) {
        match text.len() {
            short @ ..32 => self.0.push(Self::SHORT_TEXT | short as u8),
            long => self.number(Self::TEXT, long as u32),
        }
        self.0.extend(text.as_bytes());
    }

    fn map(&mut self, pairs: &[(&str, &str)]) {
        self.number(Self::MAP, pairs.len() as u32);
        for (key, value) in pairs {
            self.text(key);
            self.text(value);
        }
    }
}
