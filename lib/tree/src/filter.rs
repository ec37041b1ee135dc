//! Decompresses xz and bzip2 by running the host's programs, as Docker does. No layer is ever
//! stored in these formats.

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::{self, BufRead, ErrorKind, Read, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// The user and group of a decompressor.
const NOBODY: u32 = 65534;

/// A reader for the output of `PROGRAM -dc`. The reading thread also writes the program's input, so
/// `source` may be borrowed.
pub(crate) struct Filter<R> {
    program: &'static str,
    source: R,
    child: Child,
    /// The program's standard input, or `None` once it accepts no more input.
    input: Option<ChildStdin>,
    output: ChildStdout,
}

impl<R: BufRead> Filter<R> {
    pub(crate) fn start(program: &'static str, source: R) -> io::Result<Self> {
        let mut command = Command::new(program);
        command.arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // The environment is cleared, because any process that runs as the decompressor's user
        // could read it.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        #[cfg(target_os = "linux")]
        // SAFETY: the closure only makes a system call.
        unsafe {
            command.pre_exec(|| Ok(nix::sys::prctl::set_no_new_privs()?))
        };
        // An archive may ask for gigabytes of memory, so xz gets a limit. An archive of `xz -9`
        // needs 65 MiB.
        command.env("XZ_OPT", "--memlimit-decompress=512MiB");
        if nix::unistd::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let mut child = command.spawn().map_err(|err| {
            let text = format!("failed to run `{program}`: {err}; install it, or use gzip or zstd");
            io::Error::new(ErrorKind::Unsupported, text)
        })?;
        let input = child.stdin.take();
        let output = child.stdout.take();
        let filter =
            Self { program, source, child, input, output: output.ok_or(ErrorKind::BrokenPipe)? };
        if let Some(input) = &filter.input {
            fcntl(input, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        }
        Ok(filter)
    }

    /// Writes input to the program until it has output ready or the input ends.
    fn feed(&mut self) -> io::Result<()> {
        while let Some(input) = &mut self.input {
            let mut ends = [
                PollFd::new(self.output.as_fd(), PollFlags::POLLIN),
                PollFd::new(input.as_fd(), PollFlags::POLLOUT),
            ];
            match poll(&mut ends, PollTimeout::NONE) {
                Err(nix::Error::EINTR) => continue,
                polled => polled?,
            };
            if ends[0].any() == Some(true) {
                break;
            }
            match input.write(self.source.fill_buf()?) {
                Err(err) if err.kind() == ErrorKind::WouldBlock => {}
                // Either the source or the program has ended. The program's exit code shows which.
                Ok(0) | Err(_) => self.input = None,
                Ok(count) => self.source.consume(count),
            }
        }
        Ok(())
    }
}

impl<R: BufRead> Read for Filter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        self.feed()?;
        match self.output.read(buffer)? {
            0 if !self.child.wait()?.success() => {
                let text = format!("the {} data is damaged", self.program);
                Err(io::Error::new(ErrorKind::InvalidData, text))
            }
            count => Ok(count),
        }
    }
}

impl<R> Drop for Filter<R> {
    fn drop(&mut self) {
        if let Err(err) = self.child.kill().and_then(|()| self.child.wait()) {
            tracing::warn!(%err, "failed to end a decompressor");
        }
    }
}
