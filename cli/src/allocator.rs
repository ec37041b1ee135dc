//! mimalloc for the daemon, netd and the proxy, and the C library's allocator for every other process.
//!
//! Under load, the C library's allocator took a third of the time of Raft's thread. But mimalloc touches a page or more
//! for each size of block, which doubles the private memory of a shim and slows the start of a client.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::{CStr, c_char, c_int};
use std::sync::atomic::{AtomicBool, Ordering};

/// Set before the first allocation, and never after it.
static IS_SERVER: AtomicBool = AtomicBool::new(false);

/// glibc calls this with the arguments of `main`, before Rust's runtime allocates anything.
#[cfg(target_env = "gnu")]
#[used]
#[unsafe(link_section = ".init_array")]
static CHOOSE: extern "C" fn(c_int, *const *const c_char) = choose;

extern "C" fn choose(count: c_int, words: *const *const c_char) {
    // SAFETY: `words` has `count` strings, as in `main`.
    let words = (0..count as usize).map(|at| unsafe { CStr::from_ptr(*words.add(at)) }.to_bytes());
    IS_SERVER.store(is_server(words), Ordering::Relaxed);
}

/// Must not allocate. A wrong answer costs only time.
fn is_server<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> bool {
    let name = words.next().unwrap_or_default();
    let command = words.next();
    matches!(command, Some(b"daemon" | b"netd" | b"proxy")) || name.ends_with(b"dockerd")
}

struct ByRole;

#[global_allocator]
static ALLOCATOR: ByRole = ByRole;

macro_rules! forward {
    ($method:ident($($argument:ident),*)) => {
        // SAFETY: the caller keeps the contract of `GlobalAlloc`, and one allocator gets every call of this process.
        unsafe {
            match IS_SERVER.load(Ordering::Relaxed) {
                true => MiMalloc.$method($($argument),*),
                false => System.$method($($argument),*),
            }
        }
    };
}

// SAFETY: both allocators are sound, and the choice never changes while a block exists.
unsafe impl GlobalAlloc for ByRole {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        forward!(alloc(layout))
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        forward!(alloc_zeroed(layout))
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        forward!(realloc(block, layout, size))
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        forward!(dealloc(block, layout));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_daemons_get_mimalloc() {
        let check = |line: &str| is_server(line.split(' ').map(str::as_bytes));
        assert!(
            ["shoal daemon", "shoal netd --run-root /r", "/usr/bin/dockerd"].into_iter().all(check)
        );
        assert!(!["", "shoal shim --bundle /b", "docker run daemon"].into_iter().any(check));
    }
}
