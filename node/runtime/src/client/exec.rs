//! Exec'ed processes. The shim passes the descriptors of their pipes or terminal over the
//! connection, so their data does not flow through the shim.

use super::conn::Conn;
use super::error::{ShimError, unexpected};
use crate::proto::{ExecDescription, ExecRequest, Request, Response};
use crate::stream_fd::StreamFd;
use crate::{Bundle, Failure, Stage};
use oci_spec::runtime::Process;
use serde::{Deserialize, Serialize};
use std::os::fd::OwnedFd;

/// The process to run, and which of its standard streams are connected to the caller.
#[derive(Debug, Clone)]
pub struct ExecSpec {
    /// The OCI process description. It must be complete: absent capabilities mean no capabilities.
    /// Set its `terminal` field to get a terminal.
    pub process: Process,
    /// Whether the process gets a pipe as standard input. Otherwise it gets `/dev/null`.
    pub stdin: bool,
    /// Whether the process gets a pipe as standard output. Otherwise it gets `/dev/null`.
    pub stdout: bool,
    /// Whether the process gets a pipe as standard error. Otherwise it gets `/dev/null`.
    pub stderr: bool,
}

/// How an exec'ed process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecExit {
    /// The process's exit code, or 128 + signal.
    pub code: i32,
}

/// A running exec'ed process. Dropping the handle closes the streams, but the process keeps
/// running.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExecHandle {
    pid: u32,
    bundle: Bundle,
    conn: Conn,
    /// The exit code, which is kept because the shim reports it only once.
    code: Option<i32>,
    /// The caller's ends of the process's standard streams. Take them out as needed.
    #[serde(skip)]
    pub stdio: Option<ExecStdio>,
}

/// Our ends of the streams of an exec'ed process.
#[derive(Debug)]
pub enum ExecStdio {
    /// Without a terminal.
    Pipes {
        /// The process's standard input, if it was requested.
        stdin: Option<StreamFd>,
        /// The process's standard output, if it was requested.
        stdout: Option<StreamFd>,
        /// The process's standard error, if it was requested.
        stderr: Option<StreamFd>,
    },
    /// With a terminal.
    Terminal(StreamFd),
}

pub(super) async fn start(
    bundle: Bundle,
    spec: ExecSpec,
    kill_daemons: bool,
) -> Result<ExecHandle, ShimError> {
    let description = ExecDescription { process: spec.process.clone(), kill_daemons };
    let process = serde_json::to_string(&description)
        .map_err(|source| ShimError::Encode { what: "the process", source })?;
    let mut conn = Conn::connect(&bundle).map_err(|e| bundle.gone_or("connect to", e))?;
    let request = Request::Exec(ExecRequest {
        process,
        stdin: spec.stdin,
        stdout: spec.stdout,
        stderr: spec.stderr,
    });
    conn.send(&request).await.map_err(|e| bundle.gone_or("ask", e))?;
    let answer = conn.recv::<Response>().await.map_err(|e| bundle.gone_or("hear from", e))?;
    let killed =
        || ShimError::Setup(Failure::new(Stage::Exec, "the process was killed before it started"));
    match answer {
        // The container can kill the process at any moment, and does so when it ends. That is not
        // the shim's fault, so it is reported as a failed setup.
        Some((Response::ExecExited { .. }, _)) => Err(killed()),
        Some((Response::ExecStarted { .. }, fds))
            if spec.process.terminal() == Some(true) && fds.is_empty() =>
        {
            Err(killed())
        }
        Some((Response::ExecStarted { pid }, fds)) => Ok(ExecHandle {
            pid,
            stdio: Some(stdio(&bundle, &spec, fds)?),
            bundle,
            conn,
            code: None,
        }),
        Some((other, _)) => Err(unexpected(&bundle, other)),
        None => Err(bundle.lost()),
    }
}

fn stdio(bundle: &Bundle, spec: &ExecSpec, fds: Vec<OwnedFd>) -> Result<ExecStdio, ShimError> {
    let mut fds = fds.into_iter();
    let mut next = || fds.next().ok_or_else(|| bundle.protocol());
    let failed = |error| bundle.io("use a stream of", error);
    if spec.process.terminal().unwrap_or(false) {
        return Ok(ExecStdio::Terminal(StreamFd::new(next()?).map_err(failed)?));
    }
    let stdin = if spec.stdin { Some(StreamFd::new(next()?).map_err(failed)?) } else { None };
    let mut receiver = |wanted: bool| -> Result<Option<StreamFd>, ShimError> {
        if wanted { Ok(Some(StreamFd::new(next()?).map_err(failed)?)) } else { Ok(None) }
    };
    Ok(ExecStdio::Pipes { stdin, stdout: receiver(spec.stdout)?, stderr: receiver(spec.stderr)? })
}

impl ExecHandle {
    /// The id of the exec'ed process in the host's PID namespace.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// When the shim is gone. A process that has just ended is not an error.
    pub async fn kill(&mut self, signal: i32) -> Result<(), ShimError> {
        self.conn
            .send(&Request::KillExec { signal })
            .await
            .map_err(|e| self.bundle.gone_or("ask", e))
    }

    /// Waits for the end of the process. Safe to cancel and to repeat.
    ///
    /// # Errors
    /// When the shim is gone.
    pub async fn wait(&mut self) -> Result<ExecExit, ShimError> {
        if let Some(code) = self.code {
            return Ok(ExecExit { code });
        }
        let answer =
            self.conn.recv::<Response>().await.map_err(|e| self.bundle.gone_or("hear from", e))?;
        match answer {
            Some((Response::ExecExited { code, .. }, _)) => {
                Ok(ExecExit { code: *self.code.insert(code) })
            }
            Some((other, _)) => Err(unexpected(&self.bundle, other)),
            None => Err(self.bundle.lost()),
        }
    }
}
