//! Shows the messages of a pull, push, load or import.

use crate::client::Call;
use crate::commands::draw;
use crate::error::{CliError, Result};
use crate::escaping::{for_terminal, plain_output};
use crate::render::human::size;
use futures_util::StreamExt;
use hyper::StatusCode;
use shoal_wire::docker::progress::{Aux, Message};
use std::io::IsTerminal;

/// Where progress messages are printed.
#[derive(Clone, Copy)]
pub(crate) enum Progress {
    Hidden,
    Stdout,
    /// Print to standard error, because standard output is reserved for the container's output.
    Stderr,
}

impl Progress {
    /// Sends the request and shows its progress until it ends. Byte counts are shown only on a
    /// terminal.
    pub(crate) async fn follow(self, call: Call) -> Result<()> {
        self.result(call).await.map(drop)
    }

    /// Like [`Self::follow`], but returns the last machine-readable (`Aux`) message.
    pub(crate) async fn result(self, call: Call) -> Result<Option<Aux>> {
        let mut result = None;
        let live = match self {
            Self::Hidden => false,
            Self::Stdout => std::io::stdout().is_terminal(),
            Self::Stderr => std::io::stderr().is_terminal(),
        };
        let clear = if live { "\x1b[K" } else { "" };
        let mut messages = call.json_lines::<Message>().await?;
        while let Some(message) = messages.next().await.transpose()? {
            let mut message = unless_error(message)?;
            if live {
                for text in [&mut message.id, &mut message.status] {
                    *text = for_terminal(text);
                }
            }
            if matches!(message.aux, Some(Aux::PushedOnePlatform { .. })) {
                std::eprintln!(
                    "{clear}Not all platforms of the image are here, so only one was pushed, with its own digest."
                );
            }
            result = message.aux.or(result);
            let about = match message.id.as_str() {
                "" => clear.to_owned(),
                id => format!("{clear}{id}: "),
            };
            let detail = message.progress_detail.unwrap_or_default();
            let done = detail.current.unwrap_or(0);
            let total = detail.total.unwrap_or(0);
            let line = match (message.status.as_str(), done) {
                ("", _) => format!("{clear}{}", message.stream),
                (status, 0) => format!("{about}{status}\n"),
                (status, _) if live => format!("{about}{status} {}/{}\r", size(done), size(total)),
                _ => continue,
            };
            match self {
                Self::Hidden => {}
                Self::Stdout => draw(&line)?,
                Self::Stderr => std::eprint!("{line}"),
            }
        }
        Ok(result)
    }
}

/// Returns the progress message, or an error if the message reports one.
pub(crate) fn unless_error(report: Message) -> Result<Message> {
    match report.error_detail.as_ref().map_or(&report.error, |detail| &detail.message).as_str() {
        "" if report.error_detail.is_none() => Ok(report),
        message => {
            Err(CliError::daemon(StatusCode::INTERNAL_SERVER_ERROR, plain_output(message).as_str()))
        }
    }
}
