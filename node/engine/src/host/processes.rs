//! The processes of a container, as the host's /proc shows them. Nothing inside the container is
//! read.

use shoal_model::Timestamp;
use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The maximum number of bytes read from a file in /proc. `ps` truncates command lines at the same
/// length.
const FILE_BYTES_MAX: u64 = 128 << 10;
/// The kernel reports times in hundredths of a second.
const TICK_MS: u64 = 10;

/// A process or thread. Its ids are as seen from the host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Process {
    pub pid: i64,
    pub thread: i64,
    pub parent: i64,
    pub group: i64,
    pub session: i64,
    /// The terminal's device number, or zero if there is no terminal.
    pub terminal: i64,
    /// The terminal's foreground process group.
    pub foreground: i64,
    pub uid: i64,
    pub gid: i64,
    /// The kernel's state letter, such as `R`, `S` or `Z`.
    pub state: String,
    pub priority: i64,
    pub nice: i64,
    pub threads: i64,
    pub processor: i64,
    pub virtual_kib: i64,
    pub resident_kib: i64,
    pub cpu_time: Duration,
    pub started: Timestamp,
    /// The program's name. The container controls both this name and the command line.
    pub name: String,
    /// The command line. It is empty for a zombie process.
    pub command_line: String,
}

/// Lists the processes in a control group and its descendants, sorted by id. With `threads`, each
/// thread is a separate entry. This function blocks.
pub(crate) fn list(cgroup: &Path, threads: bool) -> Vec<Process> {
    let uptime = read(Path::new("/proc/uptime"));
    let uptime_s: f64 = uptime.split(' ').next().and_then(|part| part.parse().ok()).unwrap_or(0.0);
    let boot = Timestamp(crate::clock::now().0 - (uptime_s * 1e9) as i64);
    let mut groups = vec![cgroup.to_owned()];
    let mut pids = BTreeSet::new();
    while let Some(group) = groups.pop() {
        let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        pids.extend(members.lines().filter_map(|line| line.parse::<u32>().ok()));
        groups.extend(subdirectories(&group));
    }
    let dirs = pids.iter().map(|pid| PathBuf::from(format!("/proc/{pid}")));
    let dirs =
        dirs.flat_map(|dir| if threads { subdirectories(&dir.join("task")) } else { vec![dir] });
    dirs.filter_map(|dir| describe(&dir, boot)).collect()
}

/// Returns the bytes that a process and its exited children have written to disk, or zero if the
/// kernel does not count them.
pub(crate) fn written_bytes(pid: i64) -> u64 {
    let counters = read(Path::new(&format!("/proc/{pid}/io")));
    counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok()).unwrap_or(0)
}

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.map(|entry| entry.path()).collect()
}

/// Reads a process's details from its directory in /proc. Returns `None` if the process has exited
/// in the meantime.
fn describe(dir: &Path, boot: Timestamp) -> Option<Process> {
    let stat = read(&dir.join("stat"));
    let status = read(&dir.join("status"));
    let (head, tail) = stat.rsplit_once(')')?;
    let words: Vec<&str> = tail.split_whitespace().collect();
    // Fields are numbered as in proc_pid_stat(5).
    let field = |number: usize| words.get(number - 3)?.parse::<i64>().ok();
    let ticks = |count: i64| Duration::from_millis(count.unsigned_abs() * TICK_MS);
    let value = |key: &str, place: usize| {
        let line = status.lines().find_map(|line| line.strip_prefix(key))?;
        line.split_whitespace().nth(place)?.parse::<i64>().ok()
    };
    Some(Process {
        pid: value("Tgid:", 0)?,
        thread: value("Pid:", 0)?,
        parent: field(4)?,
        group: field(5)?,
        session: field(6)?,
        terminal: field(7)?,
        foreground: field(8)?,
        uid: value("Uid:", 1)?,
        gid: value("Gid:", 1)?,
        state: (*words.first()?).to_owned(),
        priority: field(18)?,
        nice: field(19)?,
        threads: field(20)?,
        processor: field(39)?,
        virtual_kib: value("VmSize:", 0).unwrap_or(0),
        resident_kib: value("VmRSS:", 0).unwrap_or(0),
        cpu_time: ticks(field(14)? + field(15)?),
        started: boot.plus(ticks(field(22)?)),
        name: head.split_once('(')?.1.to_owned(),
        command_line: read(&dir.join("cmdline")).trim_end_matches('\0').replace('\0', " "),
    })
}

/// Reads a file as lossy UTF-8, so that an odd name can't hide its process. A missing file reads as
/// empty.
fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    let read =
        fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map(|_| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}
