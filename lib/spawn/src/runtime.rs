//! Builders for the daemon's runtimes, whose idle threads keep little memory.
//!
//! The daemon's allocator keeps pages per thread, and only the owning thread can release them.

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;

/// How long an idle blocking thread is kept. tokio gives work to the thread that has been idle
/// longest, so with its default of 10 s, one job per second would keep ten threads alive forever.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(1_200);

/// A thread releases its free memory at most once in this time.
const RELEASE_PERIOD: Duration = Duration::from_secs(5);

static RELEASE: OnceLock<fn()> = OnceLock::new();

/// Registers the function that releases the calling thread's free memory. Only the first call has
/// an effect.
pub fn release_memory_with(release: fn()) {
    RELEASE.get_or_init(|| release);
}

/// A runtime with timers and I/O that runs on the thread which drives it.
pub fn current_thread() -> Builder {
    configured(Builder::new_current_thread())
}

/// A runtime with timers, I/O and threads of its own.
pub fn multi_thread() -> Builder {
    configured(Builder::new_multi_thread())
}

fn configured(mut builder: Builder) -> Builder {
    builder.enable_all().thread_keep_alive(THREAD_KEEP_ALIVE).on_thread_park(release_if_due);
    builder
}

fn release_if_due() {
    thread_local!(static RELEASED_AT: Cell<Instant> = Cell::new(Instant::now()));
    if let Some(release) = RELEASE.get()
        && RELEASED_AT.get().elapsed() >= RELEASE_PERIOD
    {
        release();
        RELEASED_AT.set(Instant::now());
    }
}
