//! Chooses the proxy's binary and state: the newest ones if they work, and otherwise the last ones
//! that worked.

use crate::frame::{DONE, Frame, OUTDATED};
use crate::proxies::{Launch, Proxies, is_same_file};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait before retrying a binary that has failed, provided that an earlier binary
/// works. Each attempt with a binary that hangs at startup delays a state update.
const UPGRADE_PAUSE: Duration = Duration::from_secs(300);

/// A proxy's binary and its routing state.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) binary: Arc<File>,
    pub(crate) state: Arc<Frame>,
}

pub(crate) struct Upkeep {
    pub(crate) launch: Launch,
    pub(crate) proxies: Proxies,
    wanted: Option<Setup>,
    /// The last setup that a proxy accepted.
    good: Option<Setup>,
    /// Whether no proxy has accepted the wanted state. If so, the next state is tried on a new
    /// process, because it may crash the proxy too.
    is_behind: bool,
    failed_start: Option<FailedStart>,
}

struct FailedStart {
    binary: Arc<File>,
    at: Instant,
    reason: String,
}

/// Why a state could not be applied to any proxy.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("failed to start the proxy: {0}")]
    Start(io::Error),
    /// The running proxy did not accept the state.
    #[error("{reason}")]
    Refused { reason: String },
}

impl Upkeep {
    pub(crate) fn new(launch: Launch) -> Self {
        let proxies = Proxies::default();
        Self { launch, proxies, wanted: None, good: None, is_behind: false, failed_start: None }
    }

    /// Whether a proxy ran earlier, but none is running now.
    pub(crate) fn is_down(&self) -> bool {
        self.good.is_some() && !self.proxies.has_current()
    }

    /// Applies the `wanted` binary and state, and returns the reply for the daemon.
    pub(crate) async fn apply(&mut self, wanted: Setup) -> Frame {
        self.wanted = Some(wanted.clone());
        let reply = self.take(&wanted).await;
        self.is_behind = !matches!(reply.kind, DONE | OUTDATED);
        if !self.is_behind {
            self.proxies.tell_draining(&wanted.state).await;
        }
        reply
    }

    /// Replaces a proxy that has exited.
    pub(crate) async fn restart(&mut self) {
        let (Some(wanted), Some(good)) = (self.wanted.clone(), self.good.clone()) else { return };
        self.apply(wanted).await;
        if self.is_behind {
            match self.start(good).await {
                Ok(()) => {
                    tracing::warn!("the proxy is running with its last working configuration")
                }
                Err(err) => tracing::error!(%err, "failed to restart the proxy"),
            }
        }
    }

    async fn take(&mut self, wanted: &Setup) -> Frame {
        let earlier =
            self.good.as_ref().filter(|setup| !is_same_file(&setup.binary, &wanted.binary));
        let earlier = earlier.map(|setup| Setup { binary: setup.binary.clone(), ..wanted.clone() });
        let Some(earlier) = earlier else {
            return self
                .run(wanted.clone())
                .await
                .map_or_else(Frame::failed, |()| Frame::empty(DONE));
        };
        let recent = self.failed_start.as_ref().filter(|failed_start| {
            is_same_file(&failed_start.binary, &wanted.binary)
                && failed_start.at.elapsed() < UPGRADE_PAUSE
        });
        let reason = match recent.filter(|_| !self.is_behind) {
            Some(recent) => recent.reason.clone(),
            None => {
                let Err(err) = self.run(wanted.clone()).await else { return Frame::empty(DONE) };
                let reason = err.to_string();
                let binary = wanted.binary.clone();
                let at = Instant::now();
                self.failed_start = Some(FailedStart { binary, at, reason: reason.clone() });
                reason
            }
        };
        match self.run(earlier).await {
            Ok(()) => Frame { kind: OUTDATED, body: reason.into_bytes() },
            Err(_) => Frame::failed(reason),
        }
    }

    /// Sends the state to the current proxy if it runs the setup's binary, and otherwise starts a
    /// new proxy.
    async fn run(&mut self, setup: Setup) -> Result<(), RunError> {
        if self.is_behind || !self.proxies.runs(&setup.binary) {
            return self.start(setup).await.map_err(RunError::Start);
        }
        let reply = self.proxies.ask_current(&setup.state).await;
        if reply.kind != DONE {
            return Err(RunError::Refused { reason: reply.reason() });
        }
        self.good = Some(setup);
        Ok(())
    }

    async fn start(&mut self, setup: Setup) -> io::Result<()> {
        self.proxies.start(&self.launch, &setup.binary, &setup.state).await?;
        self.good = Some(setup);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{COUNTERS, FAILED, STATE};

    /// A fake proxy. A proxy is run as `BINARY proxy` in its root directory, so with a shell as the
    /// binary, this script runs. It dies on the state `x`, rejects the state `r`, and replies with
    /// its state and its process id.
    const SCRIPT: &str = include_str!("stand_in_proxy.sh");

    #[tokio::test]
    async fn a_fatal_state_leaves_the_last_good_one_serving() {
        let (_root, mut upkeep) = upkeep();
        assert_eq!(upkeep.apply(setup("/bin/sh", b'a')).await.kind, DONE);
        assert_eq!(upkeep.apply(setup("/bin/sh", b'x')).await.kind, FAILED);
        upkeep.proxies.exited().await;
        assert!(upkeep.is_down());
        upkeep.restart().await;
        let fallback = serving(&mut upkeep).await;
        assert!(fallback.starts_with('a'), "{fallback}");
        assert_eq!(upkeep.apply(setup("/bin/sh", b'x')).await.kind, FAILED);
        assert_eq!(serving(&mut upkeep).await, fallback, "another attempt costs no connection");
        assert_eq!(upkeep.apply(setup("/bin/sh", b'b')).await.kind, DONE);
        assert!(serving(&mut upkeep).await.starts_with('b'));
    }

    #[tokio::test]
    async fn after_a_failed_upgrade_the_earlier_binary_takes_the_states() {
        let (_root, mut upkeep) = upkeep();
        assert_eq!(upkeep.apply(setup("/bin/sh", b'a')).await.kind, DONE);
        let first = serving(&mut upkeep).await;
        assert_eq!(upkeep.apply(setup("/bin/false", b'b')).await.kind, OUTDATED);
        assert_eq!(serving(&mut upkeep).await, first.replace('a', "b"));
        assert_eq!(upkeep.apply(setup("/bin/false", b'r')).await.kind, FAILED);
        assert_eq!(upkeep.apply(setup("/bin/false", b'c')).await.kind, OUTDATED);
        assert!(serving(&mut upkeep).await.starts_with('c'));
    }

    #[tokio::test]
    async fn an_earlier_proxy_is_busy_unless_it_denies_that_and_dies_if_it_refuses_a_state() {
        let (_root, mut upkeep) = upkeep();
        upkeep.apply(setup("/bin/sh", b'a')).await;
        upkeep.proxies.drain().await;
        assert!(upkeep.proxies.is_any_busy().await);
        upkeep.proxies.tell_draining(&setup("/bin/sh", b'r').state).await;
        tokio::time::timeout(Duration::from_secs(30), upkeep.proxies.all_exited()).await.unwrap();
        assert!(!upkeep.proxies.is_any_busy().await);
    }

    fn upkeep() -> (tempfile::TempDir, Upkeep) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("proxy"), SCRIPT).unwrap();
        let root = dir.path().to_owned();
        let access_log = io::pipe().unwrap().1;
        (dir, Upkeep::new(Launch { root, access_log, listeners: Vec::new() }))
    }

    fn setup(binary: &str, state: u8) -> Setup {
        let state = Arc::new(Frame { kind: STATE, body: vec![state] });
        Setup { binary: Arc::new(File::open(binary).unwrap()), state }
    }

    async fn serving(upkeep: &mut Upkeep) -> String {
        upkeep.proxies.ask_current(&Frame::empty(COUNTERS)).await.reason()
    }
}
