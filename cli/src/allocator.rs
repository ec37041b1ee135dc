//! mimalloc for the daemon, netd and the proxy, and the C library's allocator for every other
//! process.
//!
//! Under load, the C library's allocator took a third of the time of Raft's thread. But mimalloc
//! touches a page or more for each size of block, which doubles the private memory of a shim and
//! slows the start of a client.
//!
//! The daemon's large blocks also come from the C library. mimalloc keeps freed blocks with their
//! thread, and the daemon has many threads that each need a large buffer now and then.
//! `shoal_daemon`'s module `heap` returns those blocks to the kernel.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{CStr, c_char, c_int};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The largest block that the daemon allocates with mimalloc. The store's objects and the nodes of
/// its maps are smaller.
const DAEMON_BYTES_MAX: usize = 8 << 10;

/// glibc calls this with the arguments of `main`, before Rust's runtime allocates anything.
#[cfg(target_env = "gnu")]
#[used]
#[unsafe(link_section = ".init_array")]
static CHOOSE: extern "C" fn(c_int, *const *const c_char) = choose;

extern "C" fn choose(count: c_int, words: *const *const c_char) {
    // SAFETY: `words` has `count` strings, as in `main`.
    let words = (0..count as usize).map(|at| unsafe { CStr::from_ptr(*words.add(at)) }.to_bytes());
    ALLOCATOR.mimalloc_bytes_max.store(mimalloc_bytes_max(words), Ordering::Relaxed);
}

/// Returns the largest block size that mimalloc serves in this process. Must not allocate. A wrong
/// result costs only time or memory.
fn mimalloc_bytes_max<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> usize {
    let name = words.next().unwrap_or_default();
    match words.next() {
        Some(b"netd" | b"proxy") => usize::MAX,
        Some(b"daemon") => DAEMON_BYTES_MAX,
        _ if name.ends_with(b"dockerd") => DAEMON_BYTES_MAX,
        _ => 0,
    }
}

/// Returns the calling thread's empty pages to the kernel. Otherwise mimalloc collects them only
/// while that thread is busy.
pub(crate) fn release_free_pages() {
    // SAFETY: this is the declaration of mimalloc.h, and any thread may call the function at any
    // time.
    unsafe extern "C" {
        safe fn mi_collect(force: bool);
    }
    mi_collect(true);
}

struct BySize {
    /// The largest block that comes from mimalloc. Set before the first allocation, and never after
    /// it.
    mimalloc_bytes_max: AtomicUsize,
}

#[global_allocator]
static ALLOCATOR: BySize = BySize { mimalloc_bytes_max: AtomicUsize::new(0) };

impl BySize {
    fn uses_mimalloc(&self, bytes: usize) -> bool {
        bytes <= self.mimalloc_bytes_max.load(Ordering::Relaxed)
    }
}

macro_rules! forward {
    ($self:ident, $layout:ident, $method:ident($($argument:ident),*)) => {
        // SAFETY: the caller upholds the contract of `GlobalAlloc`, so it passes the same size that
        // selected the block's allocator.
        unsafe {
            match $self.uses_mimalloc($layout.size()) {
                true => MiMalloc.$method($($argument),*),
                false => System.$method($($argument),*),
            }
        }
    };
}

// SAFETY: both allocators are sound, and the choice for a size never changes while a block exists.
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        forward!(self, layout, alloc(layout))
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        forward!(self, layout, alloc_zeroed(layout))
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if self.uses_mimalloc(layout.size()) == self.uses_mimalloc(size) {
            return forward!(self, layout, realloc(block, layout, size));
        }
        // SAFETY: the caller promises that `size` is valid for this alignment. The two blocks are
        // distinct, and each has the bytes that are copied.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                self.dealloc(block, layout);
            }
            moved
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        forward!(self, layout, dealloc(block, layout));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_daemons_get_mimalloc() {
        let limit = |line: &str| mimalloc_bytes_max(line.split(' ').map(str::as_bytes));
        assert_eq!(["shoal daemon", "/usr/bin/dockerd"].map(limit), [DAEMON_BYTES_MAX; 2]);
        assert_eq!(limit("shoal netd --run-root /r"), usize::MAX);
        assert_eq!(["", "shoal shim --bundle /b", "docker run daemon"].map(limit), [0; 3]);
    }

    #[test]
    fn a_block_keeps_its_content_and_alignment_when_it_moves_to_the_other_allocator() {
        let allocator = BySize { mimalloc_bytes_max: AtomicUsize::new(1000) };
        let mut layout = Layout::from_size_align(100, 256).unwrap();
        // SAFETY: the block always has at least 100 bytes, and `layout` always matches its current
        // size.
        unsafe {
            let mut block = allocator.alloc(layout);
            block.write_bytes(7, 100);
            for size in [1000, 1001, 1 << 20, 100, 5000] {
                block = allocator.realloc(block, layout, size);
                layout = Layout::from_size_align(size, 256).unwrap();
                assert_eq!(std::slice::from_raw_parts(block, 100), [7; 100]);
                assert_eq!(block.addr() % 256, 0);
            }
            allocator.dealloc(block, layout);
        }
    }
}
