//! The shim's client connections. They carry requests and responses, or raw data once attached.

use crate::logs::StreamKind;
use crate::proto::{self, Request, Response};
use nix::errno::Errno;
use nix::sys::socket::sockopt::{SndBuf, SndBufForce};
use nix::sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg, setsockopt};
use std::io::{self, IoSlice, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

/// Maximum output that is buffered for one attached client: 256 KiB. Beyond that, the shim stops
/// reading the container's pipe. The container then blocks until the client reads, however long
/// that takes, because output must not be lost.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// Bytes read from a client at once: 16 KiB.
const READ_BYTES: usize = 16 << 10;

/// Maximum input from an attached client that is buffered while the container is not reading. It
/// fits two full data frames, so that a full buffer always contains a complete frame.
const INPUT_BYTES_MAX: usize = 2 * (proto::DATA_BYTES_MAX + proto::DATA_HEADER_BYTES);

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Control,
    /// Waits for the end of the container.
    Waiter,
    /// Waits for the result of `Start` or `Delete`.
    Pending,
    /// The connection belongs to the exec'ed process with this pid.
    Exec(i32),
    Attached {
        stdin: bool,
        stdout: bool,
        stderr: bool,
    },
}

#[derive(Debug)]
pub(super) struct Connection {
    stream: UnixStream,
    pub(super) role: Role,
    input: Vec<u8>,
    output: Vec<u8>,
    /// Whether the connection is closed once everything is sent.
    pub(super) closing: bool,
    /// Whether the client has finished sending.
    pub(super) input_ended: bool,
}

impl Connection {
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self {
            stream,
            role: Role::Control,
            input: Vec::new(),
            output: Vec::new(),
            closing: false,
            input_ended: false,
        })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    pub(super) fn wants_write(&self) -> bool {
        !self.output.is_empty()
    }

    /// Whether more may be read from the client. Reading pauses while an attached client's input is
    /// waiting for the container.
    pub(super) fn wants_read(&self) -> bool {
        let bound = match self.role {
            Role::Attached { .. } => INPUT_BYTES_MAX,
            Role::Control | Role::Waiter | Role::Pending | Role::Exec(_) => {
                proto::FRAME_BYTES_MAX + proto::FRAME_HEADER_BYTES
            }
        };
        !self.input_ended && self.input.len() < bound
    }

    /// Whether input from the client is still waiting to be processed.
    pub(super) fn holds_input(&self) -> bool {
        matches!(proto::data_frame(&self.input), Ok(Some(_)) | Err(_))
    }

    /// Whether this client's buffer is full, so that no more output may be read for now.
    pub(super) fn is_full(&self) -> bool {
        self.output.len() >= OUTPUT_BYTES_MAX
    }

    /// Reads the available data. Returns `false` if the client has disconnected.
    pub(super) fn fill(&mut self) -> bool {
        let mut chunk = [0u8; READ_BYTES];
        match self.stream.read(&mut chunk) {
            Ok(0) => {
                self.input_ended = true;
                false
            }
            Ok(count) => {
                self.input.extend_from_slice(&chunk[..count]);
                true
            }
            Err(error) => {
                matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
            }
        }
    }

    /// The next complete request.
    pub(super) fn take_request(&mut self) -> Result<Option<Request>, proto::FrameError> {
        proto::take_frame(&mut self.input)
    }

    /// Returns an attached client's next input: the bytes that may be written to the container now,
    /// or the end of the input.
    pub(super) fn stdin(&mut self) -> Result<Stdin<'_>, proto::FrameError> {
        match proto::data_frame(&self.input)? {
            None => Ok(Stdin::Nothing),
            Some((proto::DATA_STDIN, end)) if end > proto::DATA_HEADER_BYTES => {
                Ok(Stdin::Data(&self.input[proto::DATA_HEADER_BYTES..end]))
            }
            Some((proto::DATA_STDIN, _)) => Ok(Stdin::Empty),
            Some((proto::DATA_END, _)) => Ok(Stdin::End),
            Some((_, end)) => Err(proto::FrameError::TooLong { length: end }),
        }
    }

    /// Removes `count` bytes, which were written to the container, from the current input frame.
    /// The rest remains a valid frame.
    pub(super) fn consume_stdin(&mut self, count: usize) {
        let Ok(Some((kind, end))) = proto::data_frame(&self.input) else {
            return;
        };
        let rest = end - proto::DATA_HEADER_BYTES - count;
        if rest == 0 {
            self.input.drain(..end);
        } else {
            self.input.drain(..count);
            self.input[..proto::DATA_HEADER_BYTES].copy_from_slice(&proto::data_header(kind, rest));
        }
        if self.input.is_empty() {
            self.input = Vec::new();
        }
    }

    pub(super) fn respond(&mut self, response: &Response) {
        match proto::frame(response) {
            Ok(frame) => self.output.extend_from_slice(&frame),
            // The shim's responses are small. If one can't be encoded anyway, the connection is
            // closed.
            Err(_) => self.closing = true,
        }
    }

    /// Sends a response with descriptors attached. Returns `false` if the client has disconnected.
    pub(super) fn respond_with(&mut self, response: &Response, fds: &[OwnedFd]) -> bool {
        let Ok(frame) = proto::frame(response) else {
            return false;
        };
        let raw: Vec<RawFd> = fds.iter().map(|fd| fd.as_raw_fd()).collect();
        let rights = [ControlMessage::ScmRights(&raw)];
        let control: &[ControlMessage<'_>] = if raw.is_empty() { &[] } else { &rights };
        let flags = MsgFlags::MSG_NOSIGNAL;
        let sent = sendmsg::<UnixAddr>(
            self.stream.as_raw_fd(),
            &[IoSlice::new(&frame)],
            control,
            flags,
            None,
        );
        match sent {
            Ok(count) => {
                self.output.extend_from_slice(&frame[count..]);
                true
            }
            Err(_) => false,
        }
    }

    /// Queues output for an attached client that wants it.
    pub(super) fn push_data(&mut self, kind: StreamKind, data: &[u8]) {
        let Role::Attached { stdout, stderr, .. } = self.role else {
            return;
        };
        let (wanted, kind) = match kind {
            StreamKind::Stdout => (stdout, proto::DATA_STDOUT),
            StreamKind::Stderr => (stderr, proto::DATA_STDERR),
        };
        if !wanted {
            return;
        }
        for piece in data.chunks(proto::DATA_BYTES_MAX) {
            self.output.extend_from_slice(&proto::data_header(kind, piece.len()));
            self.output.extend_from_slice(piece);
        }
    }

    /// Notifies an attached client that all output was sent.
    pub(super) fn push_end(&mut self) {
        self.output.extend_from_slice(&proto::data_header(proto::DATA_END, 0));
        self.closing = true;
    }

    /// Sends as much buffered output as the socket accepts. Returns `false` if the client has
    /// disconnected.
    pub(super) fn flush(&mut self) -> bool {
        let mut sent = 0;
        let alive = loop {
            if sent == self.output.len() {
                break true;
            }
            match self.stream.write(&self.output[sent..]) {
                Ok(0) => break false,
                Ok(count) => sent += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break false,
            }
        };
        self.output.drain(..sent);
        if self.output.is_empty() {
            self.output = Vec::new();
        }
        alive
    }

    /// Enlarges the socket's send buffer to fit all pending output, so that the kernel keeps it for
    /// the client after the shim exits.
    pub(super) fn hand_over(&self) {
        // The size is doubled to allow for the kernel's overhead on each chunk of output, which is
        // smaller than the chunk itself.
        let space = 2 * (self.output.len() + OUTPUT_BYTES_MAX);
        // Only a privileged process may exceed the machine's limit. If the buffer stays smaller,
        // the shim waits for the client.
        setsockopt(&self.stream, SndBufForce, &space)
            .or_else(|_| setsockopt(&self.stream, SndBuf, &space))
            .ok();
    }
}

/// Decoded input from an attached client.
pub(super) enum Stdin<'a> {
    Nothing,
    Empty,
    Data(&'a [u8]),
    End,
}

/// Whether the peer of a connection runs as the same user as the shim. No other user may control a
/// container.
pub(super) fn is_own_user(stream: &UnixStream) -> Result<bool, Errno> {
    let peer = nix::sys::socket::getsockopt(stream, nix::sys::socket::sockopt::PeerCredentials)?;
    Ok(peer.uid() == nix::unistd::geteuid().as_raw())
}
