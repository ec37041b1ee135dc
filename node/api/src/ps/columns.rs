//! The columns of `ps`, by their keywords in ps(1). Pure.

use shoal_engine::Process;
use shoal_model::Timestamp;

const DAY_S: u64 = 24 * 3600;

/// Facts about the machine that columns need.
pub(crate) struct Host {
    pub(crate) now: Timestamp,
    pub(crate) zone_offset_s: i64,
    pub(crate) memory_bytes: u64,
    /// The host's own /etc/passwd and /etc/group, as in Docker.
    pub(crate) passwd: String,
    pub(crate) group: String,
}

/// One cell of the table. Cells are ordered by `number` first, and then by `text`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell {
    number: i64,
    pub(super) text: String,
}

type Fill = fn(&Process, &Host) -> Cell;

#[derive(Clone, Copy)]
pub(super) struct Column {
    pub(super) title: &'static str,
    pub(super) cell: Fill,
}

/// `ps` has no column with this keyword.
#[derive(Debug, thiserror::Error)]
#[error("unknown format specifier `{keyword}`")]
pub(crate) struct UnknownColumn {
    keyword: String,
}

impl Column {
    pub(super) fn named(keyword: &str) -> Result<Self, UnknownColumn> {
        let found = COLUMNS.iter().find_map(|(names, cell)| {
            let mut names = names.split(' ').filter_map(|name| name.split_once('='));
            names.find(|(name, _)| *name == keyword).map(|(_, title)| Self { title, cell: *cell })
        });
        found.ok_or_else(|| UnknownColumn { keyword: keyword.to_owned() })
    }
}

/// Each keyword with its title.
const COLUMNS: &[(&str, Fill)] = &[
    ("pid=PID tgid=TGID", |it, _| number(it.pid)),
    ("lwp=LWP spid=SPID tid=TID", |it, _| number(it.thread)),
    ("ppid=PPID", |it, _| number(it.parent)),
    ("pgid=PGID pgrp=PGRP", |it, _| number(it.group)),
    ("sid=SID sess=SESS session=SESS", |it, _| number(it.session)),
    ("uid=UID euid=EUID", |it, _| number(it.uid)),
    ("gid=GID egid=EGID", |it, _| number(it.gid)),
    ("user=USER uname=USER euser=EUSER", |it, host| account(&host.passwd, it.uid)),
    ("group=GROUP egroup=EGROUP", |it, host| account(&host.group, it.gid)),
    ("c=C", |it, host| number((cpu_permille(it, host) / 10).min(99))),
    ("%cpu=%CPU pcpu=%CPU", |it, host| percent(cpu_permille(it, host))),
    ("%mem=%MEM pmem=%MEM", |it, host| {
        percent(it.resident_kib * 1000 / (host.memory_bytes >> 10).max(1).cast_signed())
    }),
    ("vsz=VSZ vsize=VSZ", |it, _| number(it.virtual_kib)),
    ("rss=RSS rssize=RSS rsz=RSZ", |it, _| number(it.resident_kib)),
    ("nlwp=NLWP thcount=THCNT", |it, _| number(it.threads)),
    ("psr=PSR", |it, _| number(it.processor)),
    ("ni=NI nice=NI", |it, _| number(it.nice)),
    ("pri=PRI", |it, _| number(39 - it.priority)),
    ("s=S state=S", |it, _| text(&it.state)),
    ("stat=STAT", |it, _| state(it)),
    ("tname=TTY tty=TT tt=TT", |it, _| terminal(it.terminal)),
    ("time=TIME cputime=TIME", |it, _| span(it.cpu_time.as_secs(), true)),
    ("times=TIME cputimes=TIME", |it, _| number(it.cpu_time.as_secs().cast_signed())),
    ("bsdtime=TIME", |it, _| {
        let number = it.cpu_time.as_secs().cast_signed();
        Cell { number, text: format!("{}:{:02}", number / 60, number % 60) }
    }),
    ("etime=ELAPSED", |it, host| span(host.now.since(it.started).as_secs(), false)),
    ("etimes=ELAPSED", |it, host| number(host.now.since(it.started).as_secs().cast_signed())),
    ("stime=STIME start_time=START bsdstart=START", |it, host| start(it, host, ["%H:%M", "%b%d"])),
    ("start=STARTED", |it, host| start(it, host, ["%H:%M:%S", "%b %d"])),
    ("lstart=STARTED", |it, host| start(it, host, ["%a %b %e %H:%M:%S %Y"; 2])),
    ("comm=COMMAND ucomm=COMMAND ucmd=CMD", |it, _| text(&it.name)),
    ("args=COMMAND command=COMMAND cmd=CMD", |it, _| match (&*it.command_line, &*it.state) {
        ("", "Z") => text(&format!("[{}] <defunct>", it.name)),
        ("", _) => text(&format!("[{}]", it.name)),
        (line, _) => text(line),
    }),
];

fn number(number: i64) -> Cell {
    Cell { number, text: number.to_string() }
}

fn text(text: &str) -> Cell {
    Cell { number: 0, text: text.to_owned() }
}

fn percent(permille: i64) -> Cell {
    Cell { number: permille, text: format!("{}.{}", permille / 10, permille % 10) }
}

fn cpu_permille(process: &Process, host: &Host) -> i64 {
    let lived_ms = host.now.since(process.started).as_millis();
    (process.cpu_time.as_millis() * 1000).checked_div(lived_ms).unwrap_or(0) as i64
}

fn account(file: &str, id: i64) -> Cell {
    let id = id.to_string();
    let line = file.lines().find(|line| line.split(':').nth(2) == Some(&id));
    text(line.and_then(|line| line.split(':').next()).unwrap_or(&id))
}

fn state(process: &Process) -> Cell {
    let marks = [
        ('<', process.nice < 0),
        ('N', process.nice > 0),
        ('s', process.session == process.pid),
        ('l', process.threads > 1),
        ('+', process.group == process.foreground),
    ];
    let mut cell = text(&process.state);
    cell.text.extend(marks.iter().filter(|(_, holds)| *holds).map(|(mark, _)| mark));
    cell
}

fn terminal(device: i64) -> Cell {
    let minor = libc::minor(device.cast_unsigned());
    match libc::major(device.cast_unsigned()) {
        4 => text(&format!("tty{minor}")),
        136 => text(&format!("pts/{minor}")),
        _ => text("?"),
    }
}

/// Formats a duration as `[[DD-]hh:]mm:ss`.
fn span(seconds: u64, with_hours: bool) -> Cell {
    let front = match (seconds / DAY_S, seconds / 3600 % 24) {
        (0, 0) if !with_hours => String::new(),
        (0, hours) => format!("{hours:02}:"),
        (days, hours) => format!("{days}-{hours:02}:"),
    };
    let text = format!("{front}{:02}:{:02}", seconds / 60 % 60, seconds % 60);
    Cell { number: seconds.cast_signed(), text }
}

fn start(process: &Process, host: &Host, [recent, old]: [&'static str; 2]) -> Cell {
    let pattern = if host.now.since(process.started).as_secs() < DAY_S { recent } else { old };
    let local = Timestamp::from_seconds(process.started.seconds() + host.zone_offset_s);
    Cell { number: process.started.0, text: local.format(pattern) }
}
