//! Finds the programs that really run, using only /proc, where `flow release` exposes its phase.

use nix::sys::signal::Signal;
use shoal_guarantees::{Behavior, Version};
use std::fmt;
use std::path::PathBuf;

/// One run of `flow release`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program {
    pub(super) pid: u32,
    pub(super) host: String,
    pub(super) node_id: String,
    pub(super) task_id: String,
    /// `None` in a global service.
    pub(super) slot: Option<u64>,
    pub(super) version: Version,
    pub(super) listens: bool,
    pub(super) has_stop_signal: bool,
}

/// The flags that give a program the variables by which [`running`] identifies it.
pub(super) const IDENTITY_FLAGS: &str =
    "-e NODE={{.Node.ID}} -e TASK={{.Task.ID}} -e SLOT={{.Task.Slot}}";

/// Returns the programs that run on `hosts`. Each host is given as its name and its parent cgroup.
///
/// All programs are found first, and only then is each checked to be alive. So those in the result
/// did run at the same instant, however long the search takes.
pub(super) fn running(hosts: &[(String, String)]) -> Vec<Program> {
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut found: Vec<_> = pids.filter_map(|pid| identify(pid, hosts)).collect();
    found.retain_mut(|program| read_phase(program).is_some());
    found
}

/// The version that the variables of a program or of a spec name.
pub(super) fn version_in(variables: &[&str]) -> Option<Version> {
    let name = variable(variables, "BEHAVIOR")?;
    let mut behaviors = [Behavior::Good, Behavior::Crashes, Behavior::NeverReady].into_iter();
    Some(Version {
        number: variable(variables, "VERSION")?.parse().ok()?,
        behavior: behaviors.find(|behavior| format!("{behavior:?}") == name)?,
    })
}

/// The variables that name a version, each after `flag`.
pub(super) fn version_flags(flag: &str, version: Version) -> String {
    format!("{flag} VERSION={} {flag} BEHAVIOR={:?}", version.number, version.behavior)
}

fn variable<'a>(variables: &[&'a str], name: &str) -> Option<&'a str> {
    variables.iter().find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn path(pid: u32, file: &str) -> PathBuf {
    format!("/proc/{pid}/{file}").into()
}

fn identify(pid: u32, hosts: &[(String, String)]) -> Option<Program> {
    let read = |file| std::fs::read_to_string(path(pid, file)).ok();
    read("comm").filter(|name| name == "flow\n")?;
    let cgroups = read("cgroup")?;
    let (host, _) = hosts.iter().find(|(_, parent)| cgroups.contains(&format!("{parent}/")))?;
    let environment = read("environ")?;
    let variables: Vec<_> = environment.split('\0').collect();
    Some(Program {
        pid,
        host: host.clone(),
        node_id: variable(&variables, "NODE")?.to_owned(),
        task_id: variable(&variables, "TASK")?.to_owned(),
        slot: variable(&variables, "SLOT")?.parse().ok().filter(|slot| *slot > 0),
        version: version_in(&variables)?,
        listens: false,
        has_stop_signal: false,
    })
}

/// Returns `None` if the program has ended.
fn read_phase(program: &mut Program) -> Option<()> {
    // The first descriptor after the standard streams is the listener.
    let listener = std::fs::read_link(path(program.pid, "fd/3"));
    program.listens = listener.is_ok_and(|target| target.to_string_lossy().starts_with("socket:"));
    let status = std::fs::read_to_string(path(program.pid, "status")).ok()?;
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    // Detect an exit by the missing `VmSize`, because an exiting process loses its memory before
    // its descriptors.
    field("VmSize:")?;
    let pending = u64::from_str_radix(field("ShdPnd:").unwrap().trim(), 16).unwrap();
    program.has_stop_signal = pending & (1 << (Signal::SIGTERM as i32 - 1)) != 0;
    Some(())
}

impl Program {
    /// Returns a human-readable description of the program's phase.
    pub(super) const fn activity(&self) -> &'static str {
        match (self.has_stop_signal, self.listens) {
            (true, _) => "has its stop signal",
            (false, true) => "listens",
            (false, false) => "starts",
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Version { number, behavior } = self.version;
        write!(f, "task {:.6}, version {number} ({behavior:?})", self.task_id)?;
        if let Some(slot) = self.slot {
            write!(f, " in slot {slot}")?;
        }
        write!(f, " on {}", self.host)
    }
}
