//! Distinguishes a dead shim from one that is unresponsive or incompatible. A container is
//! considered lost only if its shim is dead.

use super::conn::Conn;
use super::{Existing, ShimError, ShimHandle, processes, recover};
use crate::proto::{Phase, Request, Response, ShimStatus};
use crate::{Bundle, Exit};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long a request may take before the shim's status is queried, and also the timeout of that
/// status query.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one shim may delay the daemon's start. A slower one is asked again in the background.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between attempts to regain control.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A wait request that the shim has accepted. It gets a response even if another process deletes
/// the container.
#[derive(Debug, Serialize, Deserialize)]
pub struct EndWatch(Conn);

impl EndWatch {
    /// Waits for the container's exit. Returns `None` if the shim died.
    pub async fn wait(mut self) -> Option<Exit> {
        match self.0.recv().await {
            Ok(Some((Response::Exited(exit), _))) => Some(exit),
            _ => None,
        }
    }
}

impl ShimHandle {
    /// Finds the state of a bundle's shim after the daemon that spawned it is gone.
    ///
    /// A container whose shim died without an exit record is [`Existing::Lost`]. Its leftover
    /// processes and cgroups are removed before this returns. Records from an earlier boot never
    /// match a running process.
    ///
    /// # Errors
    /// The records can't be read, or the leftovers can't be removed.
    pub async fn attach_existing(bundle: &Path) -> Result<Existing, ShimError> {
        let bundle = Bundle::new(bundle);
        let error = match ask_status(&bundle, FIRST_ANSWER_TIMEOUT).await {
            Ok((status, conn)) => {
                let handle = Self::new(bundle, status.shim_pid, status.init_pid, Some(conn));
                return Ok(Existing::Alive(handle));
            }
            Err(error) => error,
        };
        if let Some(state) = processes::living(&bundle).map_err(|e| bundle.io("look for", e))? {
            let handle = Self::new(bundle, state.shim_pid, state.init_pid, None);
            // `diagnose` is called only to record why the shim can't be controlled. If the shim has
            // died since, `wait` finds that out.
            handle.diagnose(error);
            return Ok(Existing::Alive(handle));
        }
        if !matches!(error, ShimError::Lost { .. }) {
            return Err(error);
        }
        // Records are not synced, so a power cut can leave them empty. An unreadable exit record
        // therefore counts as missing.
        let exit = bundle.read_exit().ok().flatten();
        if !bundle.state_path().exists() {
            return Ok(exit.map_or(Existing::Absent, Existing::Exited));
        }
        recover::clean_up(&bundle).await?;
        Ok(exit.map_or(Existing::Lost, Existing::Exited))
    }

    /// Starts a wait for the container's exit. Returns `None` if the shim is gone or can't be
    /// controlled.
    pub async fn watch_end(&self) -> Option<EndWatch> {
        if self.inner.fault.borrow().is_some() {
            return None;
        }
        let status = ask_status(self.bundle(), ANSWER_TIMEOUT).await;
        let (_, mut conn) = status.map_err(|error| self.diagnose(error)).ok()?;
        conn.send(&Request::Wait).await.ok()?;
        Some(EndWatch(conn))
    }

    /// Returns a watch on the reason why the shim can't be controlled, if any. [`ShimHandle::wait`]
    /// clears it when the shim responds again.
    pub fn fault(&self) -> watch::Receiver<Option<String>> {
        self.inner.fault.subscribe()
    }

    /// Waits until the container has ended. If the shim dies, this empties and removes the control
    /// groups first.
    ///
    /// # Errors
    /// [`ShimError::Lost`] when the shim died without an exit record. After [`ShimError::Io`] the
    /// container may still have processes.
    pub async fn wait(&self) -> Result<Exit, ShimError> {
        let bundle = self.bundle();
        let mut fault = self.fault();
        loop {
            let error = tokio::select! {
                biased;
                () = async { drop(fault.wait_for(Option::is_some).await) } => None,
                answer = ask(bundle, &Request::Wait) => match answer {
                    Ok((Response::Exited(exit), _)) => return Ok(exit),
                    Ok(_) => Some(self.diagnose(bundle.protocol())),
                    Err(error) => Some(self.diagnose(error)),
                },
            };
            let regained = match error {
                None | Some(ShimError::Uncontrollable { .. }) => self.regain_control().await,
                Some(error) => Err(error),
            };
            match regained {
                Ok(None) => {}
                Ok(Some(exit)) => return Ok(exit),
                Err(lost @ ShimError::Lost { .. }) => {
                    recover::clean_up(bundle).await?;
                    return self.recorded_exit().ok_or(lost);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns when the shim answers again, or with the exit if the container ends first.
    async fn regain_control(&self) -> Result<Option<Exit>, ShimError> {
        let bundle = self.bundle();
        loop {
            if let Ok(Some(exit)) = bundle.read_exit() {
                return Ok(Some(exit));
            }
            sleep(RETRY_PAUSE).await;
            match ask_status(bundle, ANSWER_TIMEOUT).await.map_err(|error| self.diagnose(error)) {
                Ok((status, _)) if status.phase == Phase::Exited => {
                    return self.recorded_exit().map(Some).ok_or_else(|| bundle.protocol());
                }
                Ok(_) => {
                    self.inner.fault.send_replace(None);
                    return Ok(None);
                }
                Err(ShimError::Uncontrollable { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn recorded_exit(&self) -> Option<Exit> {
        let killed = self.inner.destroyed.load(Ordering::SeqCst).then(|| Exit {
            code: 128 + libc::SIGKILL,
            signal: Some(libc::SIGKILL),
            oom_killed: false,
            fenced: false,
            at: crate::shim::wall_clock(),
        });
        self.bundle().read_exit().ok().flatten().or(killed)
    }

    /// Runs a request, and fails it if the shim stops responding to status queries.
    pub(super) async fn supervised<T>(
        &self,
        request: impl Future<Output = Result<T, ShimError>>,
    ) -> Result<T, ShimError> {
        let result = tokio::select! {
            biased;
            result = request => result,
            error = self.silence() => Err(error),
        };
        result.map_err(|error| self.diagnose(error))
    }

    async fn silence(&self) -> ShimError {
        loop {
            sleep(ANSWER_TIMEOUT).await;
            if let Err(error) = ask_status(self.bundle(), ANSWER_TIMEOUT).await {
                return error;
            }
        }
    }

    /// Sends a request that must end the container. If the shim can't be controlled, this kills the
    /// bundle's processes directly.
    pub(super) async fn enforce(&self, request: &Request) -> Result<(), ShimError> {
        if self.inner.fault.borrow().is_none() {
            match self.done(request).await {
                Err(ShimError::Uncontrollable { .. }) => {}
                result => return result,
            }
        }
        self.inner.destroyed.store(true, Ordering::SeqCst);
        recover::clean_up(self.bundle()).await
    }

    /// Classifies a failed request. The shim only counts as lost if its process is dead too.
    pub(super) fn diagnose(&self, error: ShimError) -> ShimError {
        let symptom = match error {
            ShimError::Lost { .. } => "refuses or closes connections",
            ShimError::Protocol { .. } => "speaks an unknown protocol",
            ShimError::TimedOut { .. } => "does not answer",
            other => return other,
        };
        match processes::living(self.bundle()) {
            Ok(Some(state)) => {
                let reason = format!("its shim (process {}) {symptom}", state.shim_pid);
                self.inner.fault.send_if_modified(|fault| {
                    fault.replace(reason.clone()).as_ref() != Some(&reason)
                });
                ShimError::Uncontrollable { reason }
            }
            Ok(None) => self.bundle().lost(),
            Err(source) => self.bundle().io("look for", source),
        }
    }
}

/// Asks for the shim's status on a new connection, and also returns that connection.
async fn ask_status(bundle: &Bundle, after: Duration) -> Result<(ShimStatus, Conn), ShimError> {
    let silent = || ShimError::TimedOut { bundle: bundle.dir().to_owned(), what: "answer", after };
    match timeout(after, ask(bundle, &Request::Status)).await.map_err(|_| silent())?? {
        (Response::Status(status), conn) => Ok((status, conn)),
        _ => Err(bundle.protocol()),
    }
}

async fn ask(bundle: &Bundle, request: &Request) -> Result<(Response, Conn), ShimError> {
    let mut conn = Conn::connect(bundle).map_err(|e| bundle.gone_or("connect to", e))?;
    conn.send(request).await.map_err(|e| bundle.gone_or("ask", e))?;
    let answer = conn.recv().await.map_err(|e| bundle.gone_or("hear from", e))?;
    Ok((answer.ok_or_else(|| bundle.lost())?.0, conn))
}
