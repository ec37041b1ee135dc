//! Keeps the daemon's resident memory close to what it actually uses. The `shoal` binary allocates
//! large blocks from the C library's heap, and small ones from mimalloc.

use std::time::Duration;

/// How long freed memory may stay in the process before it is returned to the kernel. Until then it
/// can be reused without page faults.
const TRIM_PERIOD: Duration = Duration::from_secs(10);
/// A block of at least this size gets its own memory mapping, which is unmapped when the block is
/// freed. Buffers for layers and volumes are smaller.
const MAPPED_BYTES_MIN: libc::c_int = 2 << 20;
/// The heap shrinks immediately when this much memory at its top is free.
const FREE_BYTES_MAX: libc::c_int = 32 << 20;

/// Makes all threads share one heap. It must be called before any thread is started.
pub(crate) fn configure() {
    // SAFETY: the calls take only numbers, and no other thread is allocating. See mallopt(3).
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
        libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN);
        libc::mallopt(libc::M_TRIM_THRESHOLD, FREE_BYTES_MAX);
    }
}

/// Periodically returns the heap's free pages to the kernel.
pub(crate) async fn keep_trimmed() {
    loop {
        shoal_spawn::beat::pause(TRIM_PERIOD).await;
        // SAFETY: the call touches only free blocks, under the heap's lock.
        unsafe { libc::malloc_trim(0) };
    }
}
