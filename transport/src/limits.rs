//! Bounds the memory and the time that a peer's frames may take. See docs/reference/limits.md.

use parking_lot::Mutex;
use shoal_model::rpc::Access;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum bytes of one frame: 32 MiB. Larger things travel in several frames.
pub const FRAME_BYTES_MAX: usize = 32 << 20;

/// The maximum size of one frame from a worker: 5 MiB. A worker's largest message is its list of
/// images.
pub const WORKER_FRAME_BYTES_MAX: usize = 5 << 20;

/// Maximum bytes of one frame from a peer that is not a node: 64 KiB.
pub const OPEN_FRAME_BYTES_MAX: usize = 64 << 10;

/// Memory for all the frames of one worker, both those that are arriving and the decoded ones that
/// are being worked on.
const WORKER_BUDGET_BYTES: usize = 16 << 20;

/// The memory budget for one connection of a peer that is not a node.
const UNAUTHENTICATED_BUDGET_BYTES: usize = 256 << 10;

/// A call must begin to send its request within this time, and a short frame must be complete
/// within it.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// The slowest link speed that timeouts allow for. Latency and packet loss can make a link slow,
/// whatever its bandwidth.
const SLOWEST_BYTES_PER_SECOND: usize = 16 << 10;

/// The time that this many bytes take on the slowest link. Add it to the deadline of any message
/// that can be long.
pub const fn travel_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes / SLOWEST_BYTES_PER_SECOND) as u64)
}

/// The memory that one peer may use across all of its calls. A call never waits for the budget, but
/// fails if it is used up, so a large frame never delays a heartbeat.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    bytes: Arc<Semaphore>,
    /// Held while a frame is decoded, because that may use all the bytes that are left.
    decoding: Arc<Mutex<()>>,
}

impl Budget {
    pub(crate) fn of_worker() -> Self {
        Self::new(WORKER_BUDGET_BYTES)
    }

    pub(crate) fn of_unauthenticated() -> Self {
        Self::new(UNAUTHENTICATED_BUDGET_BYTES)
    }

    fn new(bytes: usize) -> Self {
        Self { bytes: Arc::new(Semaphore::new(bytes)), decoding: Arc::default() }
    }

    fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.bytes).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }
}

/// What a peer may do at this moment.
pub(crate) struct Permissions {
    pub(crate) rights: Access,
    /// The memory budget for the peer's frames. A manager is not limited, because it could do far
    /// more harm than using up memory.
    pub(crate) budget: Option<Budget>,
}

/// Why a frame is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("the peer is no longer authorized for this call")]
    Revoked,
    #[error("the peer's calls have used up its memory budget")]
    Budget,
    #[error("the peer did not finish a frame in time")]
    Deadline,
}

/// The limits of one call, which are checked for each frame.
pub(crate) struct CallLimits {
    permissions: Box<dyn Fn() -> Permissions + Send + Sync>,
    needs: Access,
    /// The part of the memory budget that is reserved for the arriving frame, or for the last
    /// decoded value. The reader holds that value until it asks for the next one.
    held: Option<OwnedSemaphorePermit>,
    /// Whether the length of the arriving frame is known, and has been charged to the memory
    /// budget.
    is_announced: bool,
    deadline: Option<Instant>,
}

impl CallLimits {
    /// Creates the limits for a call that a peer has just opened.
    pub(crate) fn for_request(
        needs: Access,
        permissions: impl Fn() -> Permissions + Send + Sync + 'static,
    ) -> Self {
        let deadline = Some(Instant::now() + FRAME_TIMEOUT);
        Self {
            permissions: Box::new(permissions),
            needs,
            held: None,
            is_announced: false,
            deadline,
        }
    }

    /// Creates the limits for the answers of a worker. The caller decides how long it waits for the
    /// first answer.
    pub(crate) fn for_answers(budget: Budget) -> Self {
        let permissions =
            move || Permissions { rights: Access::Node, budget: Some(budget.clone()) };
        Self { deadline: None, ..Self::for_request(Access::Node, permissions) }
    }

    /// Returns the deadline for receiving more bytes, or `None` between two frames.
    pub(crate) fn deadline(&mut self, is_inside_frame: bool) -> Option<Instant> {
        if !self.is_announced {
            self.held = None;
        }
        if is_inside_frame {
            self.deadline.get_or_insert_with(|| Instant::now() + FRAME_TIMEOUT);
        }
        self.deadline
    }

    pub(crate) fn frame_bytes_max(&self) -> usize {
        match (self.permissions)().rights {
            Access::Open | Access::Certificate => OPEN_FRAME_BYTES_MAX,
            Access::Node => WORKER_FRAME_BYTES_MAX,
            Access::Manager | Access::Member => FRAME_BYTES_MAX,
        }
    }

    /// Charges an arriving frame of `bytes` to the memory budget, once for each frame.
    pub(crate) fn announce(&mut self, bytes: usize) -> Result<(), LimitError> {
        if !self.is_announced {
            self.held = None;
            self.hold((self.permissions)().budget, bytes)?;
            self.deadline = Some(Instant::now() + FRAME_TIMEOUT + travel_time(bytes));
            self.is_announced = true;
        }
        Ok(())
    }

    /// Runs `decode` on a complete frame with the memory that is left in the budget, and charges
    /// the bytes that `decode` reports.
    pub(crate) fn decode<T, E: From<LimitError>>(
        &mut self,
        decode: impl FnOnce(usize) -> Result<(T, usize), E>,
    ) -> Result<T, E> {
        (self.is_announced, self.deadline) = (false, None);
        let Permissions { rights, budget } = (self.permissions)();
        if rights < self.needs {
            return Err(LimitError::Revoked.into());
        }
        let Some(budget) = budget else {
            return decode(usize::MAX).map(|(value, _)| value);
        };
        let _turn = budget.decoding.lock();
        let (value, bytes) = decode(budget.bytes.available_permits())?;
        self.hold(Some(budget.clone()), bytes)?;
        Ok(value)
    }

    fn hold(&mut self, budget: Option<Budget>, bytes: usize) -> Result<(), LimitError> {
        self.held =
            budget.map(|budget| budget.take(bytes).ok_or(LimitError::Budget)).transpose()?;
        Ok(())
    }
}
