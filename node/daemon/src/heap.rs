//! Keeps the daemon's memory close to what is in use. The `shoal` binary takes large blocks from
//! the C library's heap, and small ones from mimalloc.

use std::time::Duration;

/// How long freed memory may stay with the process. Until then it is used again without page
/// faults.
const TRIM_PERIOD: Duration = Duration::from_secs(10);
/// A block of this size gets a mapping of its own, which ends with it. Buffers for layers and
/// volumes are smaller.
const MAPPED_BYTES_MIN: libc::c_int = 2 << 20;
/// With this much free memory at its end, the heap shrinks at once.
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

/// Returns the heap's free pages to the kernel, again and again.
pub(crate) async fn keep_trimmed() {
    loop {
        shoal_spawn::beat::pause(TRIM_PERIOD).await;
        // SAFETY: the call touches only free blocks, under the heap's lock.
        unsafe { libc::malloc_trim(0) };
    }
}
