//! Sets the resource limits of `shoal stack-editor`, the process in which a manager's dashboard
//! loads a Compose file.

use shoal_runtime::sandbox::{Resource, Sandbox};
use std::io;
use std::process::ExitCode;

const MEMORY_BYTES_MAX: u64 = 256 << 20;
const CPU_SECONDS_MAX: u64 = 10;
const NOBODY: u32 = 65_534;

/// Runs the editor if the command line asks for it. Not inlined, so that its stack frame does not
/// add to the memory of every shim process.
#[inline(never)]
pub(crate) fn run_if_invoked() -> Option<ExitCode> {
    let mut args = std::env::args_os();
    args.nth(1).filter(|mode| mode == shoal_client::EDITOR_MODE)?;
    let stack = args.next()?.into_string().ok()?;
    Some(confine().map_or(ExitCode::FAILURE, |()| shoal_client::editor_main(&stack)))
}

fn confine() -> io::Result<()> {
    // The editor has inherited the daemon's protection from the OOM killer, but should be the first
    // process that is killed.
    std::fs::write("/proc/self/oom_score_adj", "1000")?;
    Sandbox::new()
        .limit(Resource::RLIMIT_DATA, MEMORY_BYTES_MAX)
        .limit(Resource::RLIMIT_CPU, CPU_SECONDS_MAX)
        .limit(Resource::RLIMIT_CORE, 0)
        .capabilities(&[])
        .user(NOBODY)
        .enter()
}
