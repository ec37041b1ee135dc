//! Shows the messages of a pull, push, load or import.

use crate::client::Call;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::json::{number, text};
use crate::render::human::size;
use futures_util::StreamExt;
use serde_json::Value;
use std::io::IsTerminal;

/// Where the messages go.
#[derive(Clone, Copy)]
pub(crate) enum Progress {
    Hidden,
    Stdout,
    /// Standard output belongs to the container.
    Stderr,
}

impl Progress {
    /// Sends the request and follows it to its end. Only a terminal sees counts of bytes.
    pub(crate) async fn follow(self, call: Call) -> Result<()> {
        self.result(call).await.map(drop)
    }

    /// Like [`Self::follow`]; returns the last message that is meant for programs.
    pub(crate) async fn result(self, call: Call) -> Result<Value> {
        let mut result = Value::Null;
        let live = match self {
            Self::Hidden => false,
            Self::Stdout => std::io::stdout().is_terminal(),
            Self::Stderr => std::io::stderr().is_terminal(),
        };
        let clear = if live { "\x1b[K" } else { "" };
        let mut messages = call.json_lines::<Value>().await?;
        while let Some(said) = messages.next().await.transpose()? {
            let said = unless_error(said)?;
            if said["aux"]["manifestPushedInsteadOfIndex"] == true {
                eprintln!(
                    "{clear}Not all platforms of the image are here, so only one was pushed, with its own digest."
                );
            }
            result = said.get("aux").cloned().unwrap_or(result);
            let about = match text(&said["id"]) {
                "" => clear.to_owned(),
                id => format!("{clear}{id}: "),
            };
            let [done, total] =
                ["current", "total"].map(|field| number(&said["progressDetail"][field]));
            let line = match (text(&said["status"]), done) {
                ("", _) => format!("{clear}{}", text(&said["stream"])),
                (status, 0) => format!("{about}{status}\n"),
                (status, _) if live => format!("{about}{status} {}/{}\r", size(done), size(total)),
                _ => continue,
            };
            match self {
                Self::Hidden => {}
                Self::Stdout => print(&line)?,
                Self::Stderr => eprint!("{line}"),
            }
        }
        Ok(result)
    }
}

/// A message, or the error that it reports.
pub(crate) fn unless_error(said: Value) -> Result<Value> {
    match said["errorDetail"]["message"].as_str().or(said["error"].as_str()) {
        Some(message) => Err(CliError::daemon(500, message)),
        None => Ok(said),
    }
}
