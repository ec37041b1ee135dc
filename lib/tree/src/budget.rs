//! Limits the work that a Dockerfile and its patterns can cause.
//!
//! Limiting each word separately is not enough, because the cost multiplies by the number of words,
//! instructions, stages and platforms. So every operation whose cost depends on the input charges
//! one shared budget before it does the work.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio_util::sync::CancellationToken;

/// Maximum steps in a budget. A step costs about one character comparison, and the whole budget
/// takes about a second.
pub(crate) const STEPS_MAX: usize = 1 << 27;
/// Maximum bytes retained for variable values, parsed patterns and stage settings. They are never
/// refunded to the budget.
const BYTES_MAX: usize = 64 << 20;
/// Steps that each file may use for pattern matching without charging the budget. Ordinary patterns
/// need a few thousand, so a build context can have any number of files.
const STEPS_PER_FILE: usize = 1 << 20;
/// Number of copied bytes that count as one step.
const BYTES_PER_STEP: usize = 8;
/// The overhead of a list or map entry, in addition to its strings.
pub const ENTRY_BYTES: usize = 32;

/// The steps and bytes that one build may still use. Clones share them. The default is a full
/// budget that can't be cancelled.
#[derive(Debug, Clone, Default)]
pub struct Budget(Arc<Spent>);

#[derive(Debug, Default)]
struct Spent {
    steps: AtomicUsize,
    bytes: AtomicUsize,
    cancel: CancellationToken,
}

/// Why the work must stop. Every later use of the budget fails too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    #[error(
        "the instructions, variables and patterns exceed the budget of {STEPS_MAX} steps: use fewer or shorter ones"
    )]
    Steps,
    #[error(
        "the variables, patterns and stages exceed the budget of {BYTES_MAX} bytes: use fewer or shorter ones"
    )]
    Bytes,
    #[error("the build was cancelled")]
    Cancelled,
}

impl From<BudgetError> for io::Error {
    fn from(err: BudgetError) -> Self {
        Self::new(io::ErrorKind::InvalidData, err)
    }
}

impl Budget {
    /// A full budget that also ends when `cancel` is cancelled.
    pub fn until(cancel: CancellationToken) -> Self {
        Self(Arc::new(Spent { cancel, ..Spent::default() }))
    }

    /// Fails if the budget is used up or cancelled.
    pub fn check(&self) -> Result<(), BudgetError> {
        if self.0.cancel.is_cancelled() {
            Err(BudgetError::Cancelled)
        } else if self.0.steps.load(Ordering::Relaxed) > STEPS_MAX {
            Err(BudgetError::Steps)
        } else if self.0.bytes.load(Ordering::Relaxed) > BYTES_MAX {
            Err(BudgetError::Bytes)
        } else {
            Ok(())
        }
    }

    /// Charges the budget for computation.
    pub fn spend(&self, steps: usize) -> Result<(), BudgetError> {
        self.0.steps.fetch_add(steps.min(STEPS_MAX + 1), Ordering::Relaxed);
        self.check()
    }

    /// Charges the budget for a copy that is dropped again soon.
    pub fn copy(&self, bytes: usize) -> Result<(), BudgetError> {
        self.spend(bytes / BYTES_PER_STEP)
    }

    /// Charges the budget for memory that may stay in use until the end.
    pub fn keep(&self, bytes: usize) -> Result<(), BudgetError> {
        self.0.bytes.fetch_add(bytes.min(BYTES_MAX + 1), Ordering::Relaxed);
        self.check()
    }

    /// A meter that charges the budget for each step.
    pub fn meter(&self) -> Meter<'_> {
        Meter { budget: self, free: 0 }
    }

    /// A meter that charges the budget only for the steps beyond those that each file gets for
    /// free.
    pub fn meter_for_file(&self) -> Result<Meter<'_>, BudgetError> {
        self.check().map(|()| Meter { budget: self, free: STEPS_PER_FILE })
    }
}

/// Counts the steps of pattern matching.
#[derive(Debug)]
pub struct Meter<'a> {
    budget: &'a Budget,
    free: usize,
}

impl Meter<'_> {
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), BudgetError> {
        let due = steps.saturating_sub(self.free);
        self.free = self.free.saturating_sub(steps);
        if due == 0 { Ok(()) } else { self.budget.spend(due) }
    }
}
