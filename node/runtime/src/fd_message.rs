//! Passes values to a child process of the same binary, together with the descriptors inside them.

use nix::errno::Errno;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shoal_model::codec::plain;
use std::cell::RefCell;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

thread_local! {
    /// The descriptors of the value being packed or unpacked, in field order. Serde has no other
    /// way to carry them.
    static FDS: RefCell<Vec<OwnedFd>> = const { RefCell::new(Vec::new()) };
}

/// An encoded value, and copies of its descriptors.
#[derive(Debug)]
pub struct FdMessage {
    bytes: Vec<u8>,
    fds: Vec<OwnedFd>,
}

impl FdMessage {
    /// # Errors
    /// When descriptors run out.
    pub fn pack(value: &impl Serialize) -> io::Result<Self> {
        let mut bytes = Vec::new();
        let encoded = plain::encode_into(value, &mut bytes);
        let fds = FDS.take();
        encoded.map(|()| Self { bytes, fds }).map_err(io::Error::other)
    }

    /// Must run within a tokio runtime.
    ///
    /// # Errors
    /// The message contains a value of another type.
    pub fn unpack<T: DeserializeOwned>(mut self) -> io::Result<T> {
        self.fds.reverse();
        FDS.set(self.fds);
        let value = plain::decode(&self.bytes);
        FDS.take();
        value.map_err(io::Error::other)
    }
}

/// Starts `command` in a new session and leaves it running. The child process must call
/// [`receive`]. This call blocks.
///
/// # Errors
/// When it can't be started, or exits early.
pub fn send(fd_messages: &[FdMessage], mut command: Command) -> io::Result<()> {
    let numbers =
        |fd_message: &FdMessage| fd_message.fds.iter().map(|fd| fd.as_raw_fd()).collect::<Vec<_>>();
    let inherited: Vec<RawFd> = fd_messages.iter().flat_map(numbers).collect();
    // SAFETY: the closure only makes system calls, on descriptors that `fd_messages` keeps open.
    unsafe {
        command.pre_exec(move || {
            for fd in &inherited {
                Errno::result(libc::fcntl(*fd, libc::F_SETFD, 0))?;
            }
            nix::unistd::setsid()?;
            Ok(())
        });
    }
    let mut input =
        command.stdin(Stdio::piped()).spawn()?.stdin.ok_or(io::ErrorKind::BrokenPipe)?;
    for fd_message in fd_messages {
        let mut head = Vec::new();
        plain::encode_into(&(numbers(fd_message), fd_message.bytes.len()), &mut head)
            .map_err(io::Error::other)?;
        input.write_all(&head)?;
        input.write_all(&fd_message.bytes)?;
    }
    Ok(())
}

/// Reads the messages from standard input.
///
/// # Errors
/// When the input is incomplete.
///
/// # Safety
/// [`send`] must have started this process.
pub unsafe fn receive() -> io::Result<Vec<FdMessage>> {
    let mut input = Vec::new();
    let mut fd_messages = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let mut rest = &input[..];
    while !rest.is_empty() {
        let ((numbers, length), after) =
            plain::decode_prefix::<(Vec<RawFd>, usize)>(rest).map_err(io::Error::other)?;
        let (bytes, after) = after.split_at_checked(length).ok_or(io::ErrorKind::UnexpectedEof)?;
        // SAFETY: `send` left each of these descriptors open for this process, and lists each only
        // once.
        let fds = numbers.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }).collect();
        fd_messages.push(FdMessage { bytes: bytes.to_vec(), fds });
        rest = after;
    }
    Ok(fd_messages)
}

/// For `#[serde(with = "fd_message")]` on a field that is a descriptor.
///
/// # Errors
/// When descriptors run out.
pub fn serialize<S: Serializer>(fd: &impl AsFd, serializer: S) -> Result<S::Ok, S::Error> {
    let copy = fd.as_fd().try_clone_to_owned().map_err(S::Error::custom)?;
    FDS.with_borrow_mut(|fds| fds.push(copy));
    serializer.serialize_unit()
}

/// The counterpart of [`serialize`].
///
/// # Errors
/// Outside of [`FdMessage::unpack`].
pub fn deserialize<'de, D: Deserializer<'de>, T>(deserializer: D) -> Result<T, D::Error>
where
    T: TryFrom<OwnedFd, Error: std::fmt::Display>,
{
    <()>::deserialize(deserializer)?;
    let fd =
        FDS.with_borrow_mut(Vec::pop).ok_or_else(|| D::Error::custom("a descriptor is missing"))?;
    T::try_from(fd).map_err(D::Error::custom)
}

/// Serializes a queue of files as descriptors, for `#[serde(with)]`.
pub(crate) mod files {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::collections::VecDeque;
    use std::fs::File;

    pub(crate) fn serialize<S: Serializer>(
        files: &VecDeque<File>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct One<'a>(#[serde(with = "super")] &'a File);
        serializer.collect_seq(files.iter().map(One))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<VecDeque<File>, D::Error> {
        #[derive(Deserialize)]
        struct One(#[serde(with = "super")] File);
        Ok(Vec::<One>::deserialize(deserializer)?.into_iter().map(|one| one.0).collect())
    }
}
