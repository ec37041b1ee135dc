//! Helpers that restart a volume's jobs when the leader's order changes, and that retry failed
//! jobs.

use crate::context::Context;
use crate::error::{Result, VolumeError};
use futures_util::future::BoxFuture;
use shoal_backoff::Backoff;
use shoal_engine::StagedVolume;
use shoal_model::OperationId;
use shoal_model::primitives::error::chain;
use shoal_model::volume::feed::{Progress, VolumeOrder};
use std::time::Duration;

const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// The backoff between the attempts of one job.
#[derive(Debug)]
pub(crate) struct Retries {
    backoff: Backoff,
    /// The message of the last failure.
    last_text: String,
}

impl Default for Retries {
    fn default() -> Self {
        Self { backoff: Backoff::new(RETRY_MIN, RETRY_MAX), last_text: String::new() }
    }
}

impl Retries {
    /// Logs `err` unless the previous attempt failed with the same error, and waits before the next
    /// attempt.
    pub(crate) async fn after(&mut self, volume: &str, err: &VolumeError) {
        let text = chain(err);
        if text != self.last_text {
            tracing::info!(volume, quote = text, "a volume operation can't proceed yet; retrying");
        }
        self.last_text = text;
        tokio::time::sleep(self.backoff.next_pause()).await;
    }
}

impl Context {
    /// Runs `job` with the value that `wanted` extracts from the order, and cancels the job as soon
    /// as that value changes. Returns when the order ends.
    pub(crate) async fn follow<'a, K: Clone + PartialEq>(
        &'a self,
        wanted: impl Fn(&VolumeOrder) -> Option<K>,
        job: impl Fn(K) -> BoxFuture<'a, ()>,
    ) {
        let mut orders = self.order.clone();
        loop {
            let key = wanted(&orders.borrow_and_update());
            let running = key.clone().map(&job);
            let working = async {
                if let Some(running) = running {
                    running.await;
                }
                std::future::pending::<()>().await;
            };
            let changed = async { orders.wait_for(|order| wanted(order) != key).await.is_ok() };
            tokio::select! {
                // Check for a changed order first, so that a job never makes progress on an
                // outdated order.
                biased;
                goes_on = changed => if !goes_on { return },
                () = working => {}
            }
        }
    }

    /// Retries `attempt` until it succeeds.
    pub(crate) async fn insist<'a, T>(&self, attempt: impl Fn() -> BoxFuture<'a, Result<T>>) -> T {
        let mut retries = Retries::default();
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(err) => retries.after(&self.volume().name, &err).await,
            }
        }
    }

    /// Waits until the order meets a condition.
    pub(crate) async fn until(&self, holds: impl Fn(&VolumeOrder) -> bool) {
        let has_ended = self.order.clone().wait_for(holds).await.is_err();
        if has_ended {
            // The order has ended and the worker is about to be dropped, so this never returns.
            std::future::pending::<()>().await;
        }
    }

    pub(crate) fn report_progress(&self, operation: OperationId, progress: Progress) {
        self.report(|report| report.operation = Some((operation, progress)));
    }

    /// Aborts an operation. The volume is left unchanged.
    pub(crate) fn fail(&self, operation: OperationId, err: &VolumeError) {
        tracing::warn!(
            volume = self.volume().name,
            quote = chain(err),
            "a volume's operation failed"
        );
        self.report_progress(operation, Progress::Failed(chain(err)));
    }

    /// Returns the staged volume of an operation. A new staged volume is empty.
    pub(crate) async fn stage(&self, operation: OperationId) -> Result<StagedVolume> {
        self.unstage_rivals(operation).await?;
        Ok(self.engine.volume_stage(self.stage_of(operation)).await?)
    }

    /// Removes the data that cancelled operations have staged for the next epoch, so that it can't
    /// be activated by mistake.
    pub(crate) async fn unstage_rivals(&self, operation: OperationId) -> Result<()> {
        let marker = Some(self.stage_of(operation).marker);
        for staged in self.engine.volume_staged().await? {
            if staged.marker == marker && staged.operation != operation {
                self.engine.volume_unstage(staged.operation).await?;
            }
        }
        Ok(())
    }

    /// Fails if a standalone container is running on the volume. The managers stop only tasks, so
    /// such a container would keep the volume closed for as long as it runs.
    pub(crate) fn refuse_other_containers(&self) -> Result<()> {
        let name = self.volume().name;
        match self.engine.volume_runs(&name).iter().find(|run| !run.is_task) {
            None => Ok(()),
            Some(run) => Err(VolumeError::Failed(format!(
                "volume `{name}` is in use by container `{}`, which is not a task; stop the \
                 container first",
                run.container.short()
            ))),
        }
    }
}
