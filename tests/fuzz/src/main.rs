//! Runs one fuzz target under libFuzzer. `cargo xtask fuzz` builds and runs this program.
//!
//! `SHOAL_FUZZ_TARGET` names the target; without it, the program prints all names. It first writes
//! the target's seeds to `seeds/` and its dictionary to `dictionary`, in the working directory.
#![no_main]

mod targets;

use std::sync::OnceLock;
use targets::{TARGETS, Target};

static CHOSEN: OnceLock<&Target> = OnceLock::new();

libfuzzer_sys::fuzz_target!(init: prepare().expect("the working directory is writable"), |input: &[u8]| {
    (CHOSEN.wait().run)(input);
});

fn prepare() -> std::io::Result<()> {
    let name = std::env::var("SHOAL_FUZZ_TARGET").unwrap_or_default();
    let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        std::process::exit(0);
    };
    CHOSEN.get_or_init(|| target);
    add_signal_stack();
    std::fs::create_dir_all("seeds")?;
    for (number, seed) in (target.seeds)().iter().enumerate() {
        std::fs::write(format!("seeds/{number}"), seed)?;
    }
    let line = |word: &str| {
        let escaped: String = word.bytes().map(|byte| format!("\\x{byte:02x}")).collect();
        format!("\"{escaped}\"\n")
    };
    std::fs::write("dictionary", target.words.split(' ').map(line).collect::<String>())
}

/// Installs an alternate signal stack, which libFuzzer's signal handler needs to save an input that
/// caused a stack overflow.
fn add_signal_stack() {
    let memory = vec![0_u8; 1 << 20].leak();
    let stack =
        libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: memory.len() };
    // SAFETY: the memory is never freed, and nothing else refers to it.
    assert_eq!(unsafe { libc::sigaltstack(&stack, std::ptr::null_mut()) }, 0);
}
