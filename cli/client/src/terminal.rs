//! The user's terminal.

use crate::error::{CliError, Result};
use nix::sys::termios::{LocalFlags, SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use std::io;

/// Keeps the terminal in raw mode, and restores its previous settings when dropped.
pub(crate) struct RawMode(Termios);

impl RawMode {
    pub(crate) fn enter() -> Result<Self> {
        let failed =
            |errno: nix::errno::Errno| CliError::io("set the terminal to raw mode")(errno.into());
        let before = tcgetattr(io::stdin()).map_err(failed)?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw).map_err(failed)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // A failure is ignored, because it means that there is no terminal left to restore.
        tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0).unwrap_or_default();
    }
}

/// Reads a line. On a terminal it shows `prompt`, and does not echo the input.
pub(crate) fn read_secret(prompt: &str) -> Result<String> {
    let hidden = tcgetattr(io::stdin()).ok().map(RawMode);
    if let Some(RawMode(before)) = &hidden {
        let mut silent = before.clone();
        silent.local_flags.remove(LocalFlags::ECHO);
        silent.local_flags.insert(LocalFlags::ECHONL);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &silent)
            .map_err(|errno| CliError::io("hide the input")(errno.into()))?;
        eprint!("{prompt}");
    }
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(CliError::io("read from standard input"))?;
    Ok(line.trim().to_owned())
}

/// Returns the terminal's size as rows and columns.
pub(crate) fn size() -> Option<(u16, u16)> {
    nix::ioctl_read_bad!(window_size, libc::TIOCGWINSZ, libc::winsize);
    // SAFETY: a winsize is plain data for which all zeroes is valid.
    let mut size: libc::winsize = unsafe { std::mem::zeroed() };
    // SAFETY: TIOCGWINSZ fills a winsize, which `size` is.
    let mut ask = |fd| unsafe { window_size(fd, &mut size) };
    ask(libc::STDOUT_FILENO).or_else(|_| ask(libc::STDERR_FILENO)).ok()?;
    Some((size.ws_row, size.ws_col))
}
