//! Errors of client commands, and their exit codes.

use crate::program::{has_server, with_own_hints};
use hyper::StatusCode;
use shoal_model::primitives::error::chain;
use shoal_wire::v1::{ErrorCode, NO_SUCH_ROUTE};
use std::process::ExitCode;

/// Exit code of a command that was interrupted by SIGINT, as in shells.
pub const INTERRUPTED: u8 = 130;

/// The message for a 0.1.0 daemon, which can't check how a command affects the user's data, and so
/// neither refuses nor warns.
pub(crate) const OLD_DAEMON: &str =
    "the daemon is too old to check how this command affects your data";

/// A failed command.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The daemon responded with an error. Commands match on `code`; `status` is only forwarded to
    /// the dashboard.
    #[error("Error response from daemon: {message}")]
    Daemon { status: StatusCode, code: ErrorCode, message: String },
    /// The daemon could not be reached.
    #[error("cannot connect to the shoal daemon at {socket}: {cause}\n{}", advice(.socket))]
    Connect { socket: String, cause: String },
    /// A server responds at the address, but can't prove that it is the daemon. No request was sent
    /// to it.
    #[error("cannot connect to the shoal daemon at {socket}: {cause}")]
    WrongServer { socket: String, cause: String },
    /// No manager of the context's cluster answers. The text names each, with the reason.
    #[error("{0}")]
    NoManager(String),
    /// This user has no permission for the socket file, or for a directory above it.
    #[error(
        "permission denied while trying to connect to the daemon at {socket}\nOnly root and the \
         socket's group may use it. Run the command as root, or start the daemon with `--group` \
         and one of your groups; after joining a group, log in again."
    )]
    Denied { socket: String },
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// The command line is valid, but what it asks for can't be done.
    #[error("{0}")]
    Refused(String),
    #[error("invalid name or ID: the value is empty")]
    EmptyName,
    /// An I/O error on one of the client's files or streams.
    #[error("failed to {action}")]
    Io {
        action: String,
        #[source]
        err: std::io::Error,
    },
    /// The daemon's response could not be read or decoded.
    #[error("unexpected response from the daemon: {0}")]
    Protocol(String),
    /// A `--format` template is invalid.
    #[error("template parsing error: {0}")]
    Template(String),
    /// The service did not converge.
    #[error("{0}")]
    NotConverged(String),
    /// A container of `run` or `exec` ended with this code; everything was printed already.
    #[error("exit code {0}")]
    Exit(u8),
    /// Several objects were named and some failed; each was reported.
    #[error("{0}")]
    Several(String),
}

impl CliError {
    /// Returns a function for `map_err` that wraps an I/O error. The message starts with "failed
    /// to", followed by `action`.
    pub fn io(action: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let action = action.into();
        move |err| Self::Io { action, err }
    }

    /// Like [`Self::io`], for the operation `verb` on the file at `path`.
    pub fn file(verb: &str, path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self {
        move |err| Self::Io { action: format!("{verb} `{}`", path.display()), err }
    }

    /// Creates a daemon error whose error code is derived from the HTTP status.
    pub(crate) fn daemon(status: StatusCode, message: impl Into<String>) -> Self {
        Self::Daemon {
            status,
            code: ErrorCode::of_status(status.as_u16()),
            message: message.into(),
        }
    }

    /// [`Self::Refused`] with a fixed text.
    pub fn refused(text: &str) -> Self {
        Self::Refused(text.to_owned())
    }

    /// Returns the error for running, in the client-only binary, a `command` that acts on the local
    /// machine.
    pub(crate) fn needs_server(command: &str) -> Self {
        Self::Refused(format!(
            "`shoal {command}` works on a Linux server, and this program is only the client. Run it \
             there, or set a server up from here with `shoal machine init USER@HOST`"
        ))
    }

    /// The daemon's code, if the error is the daemon's answer.
    pub(crate) const fn code(&self) -> Option<ErrorCode> {
        if let Self::Daemon { code, .. } = self { Some(*code) } else { None }
    }

    /// Whether the daemon reported that the object or the API endpoint does not exist.
    pub(crate) const fn is_not_found(&self) -> bool {
        matches!(self.code(), Some(ErrorCode::NotFound | ErrorCode::NoSuchImage))
    }

    /// Converts the "not found" error of a 0.1.0 daemon, which lacks the endpoint for a safety
    /// check, into an error that suggests `other_way`. The client can't do the check itself. Use
    /// this only for an object that is known to exist.
    pub(crate) fn or_old_daemon(self, other_way: &str) -> Self {
        if !self.is_not_found() {
            return self;
        }
        Self::Refused(format!("{OLD_DAEMON}: upgrade it, or {other_way}"))
    }

    /// Adds an explanation if the daemon lacks a `/shoal/v1` endpoint. The error code is kept, so
    /// that a command can fall back.
    pub(crate) fn explain_missing_route(mut self) -> Self {
        if let Self::Daemon { code: ErrorCode::NotFound, message, .. } = &mut self
            && message == NO_SUCH_ROUTE
        {
            "the daemon is too old for this command: upgrade it, or use a `shoal` client of the \
             same version as the daemon"
                .clone_into(message);
        }
        self
    }

    /// Prints the message and returns the exit code.
    pub fn report(&self) -> ExitCode {
        self.print();
        self.exit_code()
    }

    /// Prints the message to standard error, unless it was printed already.
    pub(crate) fn print(&self) {
        if let Some(text) = self.text() {
            eprintln!("shoal: {text}");
        }
    }

    /// Returns the exit code: 125 for a usage error, the stored code for `Exit` (such as a
    /// container's own exit code), and 1 for other errors.
    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Exit(code) => *code,
            Self::Usage(_) => 125,
            Self::Daemon { .. }
            | Self::Connect { .. }
            | Self::WrongServer { .. }
            | Self::NoManager(_)
            | Self::Denied { .. }
            | Self::Refused(_)
            | Self::EmptyName
            | Self::Io { .. }
            | Self::Protocol(_)
            | Self::Template(_)
            | Self::NotConverged(_)
            | Self::Several(_) => 1,
        })
    }

    /// The message with its causes, or nothing when everything was already printed.
    pub(crate) fn text(&self) -> Option<String> {
        if let Self::Exit(_) = self {
            return None;
        }
        Some(with_own_hints(&chain(self)))
    }
}

/// Returns advice for an unreachable daemon. Starting a daemon on this computer helps only if the
/// address is local.
pub(crate) fn advice(address: &str) -> &'static str {
    if address.starts_with("unix://") && !has_server() {
        "This program is only the client. Set a server up with `shoal machine init USER@HOST`, choose one from \
         `shoal context ls` with `shoal context use NAME`, or name one with `--host ssh://USER@HOST`."
    } else if address.starts_with("unix://") {
        "Is it running? Start it with `shoal daemon`, or specify its socket with `--host unix://PATH`."
    } else {
        "Is it running? Check that the machine is up and can be reached, and run `systemctl status shoal` there."
    }
}

/// Prints the command-line error, or the requested help. Exit codes are Docker's: 125 for a bad
/// flag or flag value, 1 for wrong or missing arguments.
pub fn usage(error: &clap::Error) -> ExitCode {
    use clap::error::{ContextKind, ContextValue, ErrorKind};
    // If standard error is closed, there is nowhere to report that.
    drop(error.print());
    let about_flag = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(arg)) => arg.starts_with('-'),
        _ => false,
    };
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => ExitCode::SUCCESS,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::InvalidSubcommand
        | ErrorKind::MissingSubcommand => ExitCode::FAILURE,
        ErrorKind::UnknownArgument if !about_flag => ExitCode::FAILURE,
        _ => ExitCode::from(125),
    }
}

/// The outcome of a command, or of a step of one.
pub type Result<T> = std::result::Result<T, CliError>;

impl From<shoal_compose::Error> for CliError {
    fn from(err: shoal_compose::Error) -> Self {
        Self::Refused(err.to_string())
    }
}
