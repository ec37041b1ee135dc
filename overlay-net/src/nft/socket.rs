//! Talking to the kernel's netfilter over netlink.

use super::attrs::Attrs;
use super::batch::Batch;
use netlink_sys::{Socket, SocketAddr};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsRawFd;

/// Why the kernel did not accept a transaction. No part of the transaction was applied.
#[derive(Debug, thiserror::Error)]
pub enum NftError {
    /// The netlink socket to `nf_tables` failed.
    #[error("failed to talk to nf_tables")]
    Socket(#[source] io::Error),
    /// The kernel refused a step.
    #[error("nf_tables refused to {step} of table `{table}`")]
    Refused {
        /// The attempted operation.
        step: String,
        table: String,
        #[source]
        err: io::Error,
    },
}

/// The size of the socket's receive buffer, in bytes.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// The bytes added to a message's size when the send buffer is enlarged, because the kernel wants
/// the buffer a little larger than the message.
const SEND_BUFFER_SPARE_BYTES: usize = 4096;
/// The size of a netlink message's header. `NETFILTER_HEADER_BYTES` also includes the netfilter
/// header that follows it.
const HEADER_BYTES: usize = 16;
const NETFILTER_HEADER_BYTES: usize = 20;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_DUMP: u16 = 0x300;

fn open() -> io::Result<Socket> {
    let socket = Socket::new(libc::NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    socket.set_cap_ack(true)?;
    socket.set_rx_buf_sz(RECEIVE_BUFFER_BYTES)?;
    Ok(socket)
}

/// Enlarges the socket's send buffer for a message of `bytes`. A netlink message must fit as a
/// whole, and the usual limit is too small for a large table.
fn make_space(socket: &Socket, bytes: usize) -> io::Result<()> {
    let size = libc::c_int::try_from(bytes + SEND_BUFFER_SPARE_BYTES).unwrap_or(libc::c_int::MAX);
    // SAFETY: the option's value is one `c_int`, which `size` is, and the descriptor is open.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_SNDBUFFORCE,
            (&raw const size).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The number of bytes that fit in the send buffer without enlarging it.
const SMALL_BYTES: usize = 32 << 10;

/// Applies `batch` in the network namespace of the calling thread: all of it or nothing.
///
/// Blocks for the length of the kernel's commit (well below a millisecond for a few elements).
pub(crate) fn commit(table: &str, batch: Batch) -> Result<(), NftError> {
    Session::default().commit(table, batch)
}

/// A netfilter session that keeps its socket open between transactions. Closing a socket soon after
/// a transaction would wait for an RCU grace period.
#[derive(Debug, Default)]
pub(crate) struct Session(Option<Socket>);

impl Session {
    /// Like [`commit`], but in the network namespace in which this session was first used.
    pub(crate) fn commit(&mut self, table: &str, batch: Batch) -> Result<(), NftError> {
        if batch.is_empty() {
            return Ok(());
        }
        // After a failure the socket may hold more answers, so it is not used again.
        let socket = self.0.take().map_or_else(open, Ok).map_err(NftError::Socket)?;
        transact(&socket, table, batch)?;
        self.0 = Some(socket);
        Ok(())
    }
}

fn transact(socket: &Socket, table: &str, batch: Batch) -> Result<(), NftError> {
    let (bytes, steps) = batch.finish();
    if bytes.len() > SMALL_BYTES {
        make_space(socket, bytes.len()).map_err(NftError::Socket)?;
    }
    socket.send(&bytes, 0).map_err(NftError::Socket)?;
    let mut refused = None;
    loop {
        let (buffer, _) = socket.recv_from_full().map_err(NftError::Socket)?;
        for message in messages(&buffer) {
            if message.kind != NLMSG_ERROR {
                continue;
            }
            let sequence = message.sequence as usize;
            if message.errno() != 0 && refused.is_none() {
                let step = match sequence.checked_sub(1).and_then(|i| steps.get(i)) {
                    Some(step) => step.clone(),
                    // The kernel rejected the start of the batch itself, because permission or
                    // nf_tables is missing. No other reply follows.
                    None => "begin a transaction".to_owned(),
                };
                let err = io::Error::from_raw_os_error(message.errno());
                refused = Some(NftError::Refused { step, table: table.to_owned(), err });
            }
            if sequence == 0 || sequence == steps.len() {
                return refused.map_or(Ok(()), Err);
            }
        }
    }
}

/// Whether the table exists.
pub(crate) fn table_exists(family: u8, table: &str) -> Result<bool, NftError> {
    Session::default().table_exists(family, table)
}

const GET_OBJECT: u16 = 10 << 8 | 19;
/// `NFT_OBJECT_COUNTER`.
const COUNTER: u32 = 1;

/// The named counters of a table: packets and bytes.
pub(crate) fn counters(family: u8, table: &str) -> Result<BTreeMap<String, (u64, u64)>, NftError> {
    let filter = Attrs::default().text(1, table).be32(3, COUNTER);
    let found = request(GET_OBJECT, family, &filter, true).map_err(NftError::Socket)?;
    Ok(found.iter().filter_map(|body| counter_in(body)).collect())
}

fn counter_in(body: &[u8]) -> Option<(String, (u64, u64))> {
    let field = |data, kind| attributes(data).find(|(k, _)| *k == kind).map(|(_, value)| value);
    let number = |kind| Some(u64::from_be_bytes(field(field(body, 4)?, kind)?.try_into().ok()?));
    let name = std::str::from_utf8(field(body, 2)?).ok()?.trim_end_matches('\0');
    Some((name.to_owned(), (number(2)?, number(1)?)))
}

/// These queries do not block: the kernel replies at once, without taking the lock that
/// transactions need. So a periodic check needs neither a thread nor a new socket for them.
impl Session {
    /// Queries one object, in the network namespace in which this session was first used.
    pub(super) fn ask(&mut self, kind: u16, family: u8, attrs: &Attrs) -> io::Result<Vec<Vec<u8>>> {
        let socket = match &mut self.0 {
            Some(socket) => socket,
            none @ None => none.insert(open()?),
        };
        request_on(socket, kind, family, attrs, false)
    }

    /// Whether the table exists.
    pub(crate) fn table_exists(&mut self, family: u8, table: &str) -> Result<bool, NftError> {
        const GET_TABLE: u16 = 10 << 8 | 1;
        match self.ask(GET_TABLE, family, &Attrs::default().text(1, table)) {
            Ok(_) => Ok(true),
            Err(err) if err.raw_os_error() == Some(libc::ENOENT) => Ok(false),
            Err(err) => Err(NftError::Socket(err)),
        }
    }

    /// Returns the packet count of a named counter, or `None` if it can't be read.
    pub(crate) fn packets(&mut self, family: u8, table: &str, counter: &str) -> Option<u64> {
        let name = Attrs::default().text(1, table).text(2, counter).be32(3, COUNTER);
        let found = self.ask(GET_OBJECT, family, &name).ok()?;
        counter_in(found.first()?).map(|(_, (packets, _))| packets)
    }
}

/// Sends one request to netfilter, and returns the attributes of each reply message.
pub(crate) fn request(
    kind: u16,
    family: u8,
    attrs: &Attrs,
    dump: bool,
) -> io::Result<Vec<Vec<u8>>> {
    request_on(&open()?, kind, family, attrs, dump)
}

fn request_on(
    socket: &Socket,
    kind: u16,
    family: u8,
    attrs: &Attrs,
    dump: bool,
) -> io::Result<Vec<Vec<u8>>> {
    let flags = NLM_F_REQUEST | if dump { NLM_F_DUMP } else { NLM_F_ACK };
    let length = u32::try_from(NETFILTER_HEADER_BYTES + attrs.0.len()).unwrap_or(u32::MAX);
    let mut bytes = Vec::with_capacity(NETFILTER_HEADER_BYTES + attrs.0.len());
    bytes.extend(length.to_ne_bytes());
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(flags.to_ne_bytes());
    bytes.extend(1u32.to_ne_bytes());
    bytes.extend([0; 4]);
    bytes.extend([family, 0, 0, 0]);
    bytes.extend(&attrs.0);
    socket.send(&bytes, 0)?;
    let mut found = Vec::new();
    // The buffer must be large enough for the largest rule. The kernel sizes the parts of a dump to
    // fit the buffer, and stops at a rule that does not fit.
    let mut buffer = vec![0; SMALL_BYTES];
    loop {
        let received = socket.recv(&mut buffer, 0)?;
        for message in messages(&buffer[..received]) {
            match message.kind {
                NLMSG_ERROR if message.errno() != 0 => {
                    return Err(io::Error::from_raw_os_error(message.errno()));
                }
                NLMSG_ERROR | NLMSG_DONE => return Ok(found),
                _ => {
                    let attributes = message.body.get(NETFILTER_HEADER_BYTES - HEADER_BYTES..);
                    found.push(attributes.unwrap_or_default().to_vec());
                }
            }
        }
    }
}

/// Iterates over the netlink attributes in `bytes`, yielding the kind and the value of each.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    const KIND_MASK: u16 = 0x3fff;
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(bytes.get(0..2)?.try_into().ok()?));
        let kind = u16::from_ne_bytes(bytes.get(2..4)?.try_into().ok()?) & KIND_MASK;
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

struct Message<'a> {
    kind: u16,
    sequence: u32,
    body: &'a [u8],
}

impl Message<'_> {
    fn errno(&self) -> i32 {
        let code = self.body.get(0..4).and_then(|code| code.try_into().ok());
        code.map_or(0, |code| -i32::from_ne_bytes(code))
    }
}

/// The messages of a datagram.
fn messages(mut buffer: &[u8]) -> impl Iterator<Item = Message<'_>> {
    std::iter::from_fn(move || {
        let header = buffer.get(..HEADER_BYTES)?;
        let length = u32::from_ne_bytes(header[0..4].try_into().ok()?) as usize;
        let length = length.clamp(HEADER_BYTES, buffer.len());
        let message = Message {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            sequence: u32::from_ne_bytes(header[8..12].try_into().ok()?),
            body: &buffer[HEADER_BYTES..length],
        };
        buffer = &buffer[length.next_multiple_of(4).min(buffer.len())..];
        Some(message)
    })
}
