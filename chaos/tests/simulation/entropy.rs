//! Replaces the system's random number source in this process with a deterministic one, which
//! depends only on the order of the calls.
//!
//! This source determines the iteration order of the standard library's hash maps, and the order in
//! which tokio polls the branches of a `select!`. The simulation's seed controls neither. Keys and
//! salts generated from it are predictable too.

use std::arch::asm;
use std::cell::Cell;

thread_local! {
    /// Counts the random numbers drawn. It is thread-local, so that the order in which threads run
    /// does not matter.
    static DRAWN: Cell<u64> = const { Cell::new(0) };
}

/// Takes the place of getrandom(2).
///
/// # Safety
/// `buffer` is valid for writes of `len` bytes, as for the C library's function.
// SAFETY: the name and the signature are those of the C library's function, which no other object
// defines here.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    // A call that only tests whether `getrandom` is available passes no buffer.
    if len == 0 {
        return 0;
    }
    // SAFETY: the caller promises that the buffer may be written.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, len) };
    for chunk in bytes.chunks_mut(8) {
        let word = mix(DRAWN.replace(DRAWN.get() + 1)).to_le_bytes();
        chunk.copy_from_slice(&word[..chunk.len()]);
    }
    isize::try_from(len).unwrap_or(isize::MAX)
}

/// Takes the place of syscall(2), through which `ring` draws its keys. A signature's length depends
/// on them, and the layout of Raft's log depends on that length.
///
/// # Safety
/// As for the C library's function.
// SAFETY: Linux passes variadic integers like named ones on both architectures, and the kernel
// ignores unused ones.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: libc::c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> isize {
    if number == libc::SYS_getrandom {
        // SAFETY: these are the caller's buffer and its length.
        return unsafe { getrandom(a as *mut u8, b, 0) };
    }
    let result: isize;
    // SAFETY: this is the caller's system call, in the kernel's calling convention.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        asm!("syscall", inlateout("rax") number => result, in("rdi") a, in("rsi") b, in("rdx") c,
            in("r10") d, in("r8") e, in("r9") f, lateout("rcx") _, lateout("r11") _);
        #[cfg(target_arch = "aarch64")]
        asm!("svc 0", in("x8") number, inlateout("x0") a => result, in("x1") b, in("x2") c,
            in("x3") d, in("x4") e, in("x5") f);
    }
    if !(-4095..0).contains(&result) {
        return result;
    }
    // SAFETY: the pointer is this thread's `errno`.
    unsafe { *libc::__errno_location() = -result as i32 };
    -1
}

/// The SplitMix64 mixing function: consecutive inputs give unrelated outputs.
const fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
