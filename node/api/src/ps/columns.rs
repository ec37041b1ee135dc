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

/// Cells sort by their number first.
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

impl Column {
    pub(super) fn named(keyword: &str) -> Result<Self, String> {
        let found = COLUMNS.iter().find_map(|(names, cell)| {
            let mut names = names.split(' ').filter_map(|name| name.split_once('='));
            names.find(|(name, _)| *name == keyword).map(|(_, title)| Self { title, cell: *cell })
        });
        found.ok_or_else(|| format!("unknown format specifier `{keyword}`"))
    }

    /// Whether it shows one of [`Process::facts`].
    pub(super) fn is_fact(self) -> bool {
        let titles = ["LABEL", "CONTEXT", "CGROUP", "EXE", "OOM", "OOMADJ", "WCHAN"];
        titles.contains(&self.title) || self.title.ends_with("NS")
    }
}

/// Each keyword with its title.
const COLUMNS: &[(&str, Fill)] = &[
    ("pid=PID tgid=TGID", |it, _| number(it.pid)),
    ("lwp=LWP spid=SPID tid=TID", |it, _| number(it.thread)),
    ("ppid=PPID", |it, _| number(it.parent)),
    ("pgid=PGID pgrp=PGRP", |it, _| number(it.group)),
    ("sid=SID sess=SESS session=SESS", |it, _| number(it.session)),
    ("tpgid=TPGID", |it, _| number(it.foreground)),
    ("uid=UID euid=EUID", |it, _| number(it.uid)),
    ("gid=GID egid=EGID", |it, _| number(it.gid)),
    ("ruid=RUID", |it, _| number(it.real_uid)),
    ("rgid=RGID", |it, _| number(it.real_gid)),
    ("user=USER uname=USER euser=EUSER", |it, host| account(&host.passwd, it.uid)),
    ("group=GROUP egroup=EGROUP", |it, host| account(&host.group, it.gid)),
    ("ruser=RUSER", |it, host| account(&host.passwd, it.real_uid)),
    ("rgroup=RGROUP", |it, host| account(&host.group, it.real_gid)),
    ("suid=SUID svuid=SVUID", |it, _| number(status_number(it, "Uid:", 2))),
    ("sgid=SGID svgid=SVGID", |it, _| number(status_number(it, "Gid:", 2))),
    ("fuid=FUID fsuid=FSUID", |it, _| number(status_number(it, "Uid:", 3))),
    ("fgid=FGID fsgid=FSGID", |it, _| number(status_number(it, "Gid:", 3))),
    ("suser=SUSER svuser=SVUSER", |it, host| account(&host.passwd, status_number(it, "Uid:", 2))),
    ("sgroup=SGROUP svgroup=SVGROUP", |it, host| {
        account(&host.group, status_number(it, "Gid:", 2))
    }),
    ("fuser=FUSER fsuser=FSUSER", |it, host| account(&host.passwd, status_number(it, "Uid:", 3))),
    ("fgroup=FGROUP fsgroup=FSGROUP", |it, host| {
        account(&host.group, status_number(it, "Gid:", 3))
    }),
    ("supgid=SUPGID", |it, _| or_dash(&status(it, "Groups:").replace(' ', ","))),
    ("pending=PENDING sig=PENDING", |it, _| or_dash(status(it, "ShdPnd:"))),
    ("blocked=BLOCKED sigmask=BLOCKED sig_block=BLOCKED", |it, _| or_dash(status(it, "SigBlk:"))),
    ("ignored=IGNORED sigignore=IGNORED sig_ignore=IGNORED", |it, _| {
        or_dash(status(it, "SigIgn:"))
    }),
    ("caught=CAUGHT sigcatch=CAUGHT sig_catch=CATCHED", |it, _| or_dash(status(it, "SigCgt:"))),
    ("size=SIZE", |it, _| number(status_number(it, "VmData:", 0) + status_number(it, "VmStk:", 0))),
    ("trs=TRS trss=TRSS tsiz=TSIZ", |it, _| number(it.code_bytes >> 10)),
    ("drs=DRS dsiz=DSIZ", |it, _| number(((it.virtual_kib << 10) - it.code_bytes) >> 10)),
    ("cls=CLS class=CLS policy=POL", |it, _| class(it.policy)),
    ("sched=SCH", |it, _| number(it.policy)),
    (
        "rtprio=RTPRIO",
        |it, _| if it.policy == 0 { text("-") } else { number(it.real_time_priority) },
    ),
    ("label=LABEL context=CONTEXT", |it, _| fact(it, "attr/current")),
    ("cgroup=CGROUP", |it, _| fact(it, "cgroup")),
    ("exe=EXE", |it, _| fact(it, "exe")),
    ("oom=OOM", |it, _| fact(it, "oom_score")),
    ("oomadj=OOMADJ", |it, _| fact(it, "oom_score_adj")),
    ("cgroupns=CGROUPNS", |it, _| namespace(it, "ns/cgroup")),
    ("ipcns=IPCNS", |it, _| namespace(it, "ns/ipc")),
    ("mntns=MNTNS", |it, _| namespace(it, "ns/mnt")),
    ("netns=NETNS", |it, _| namespace(it, "ns/net")),
    ("pidns=PIDNS", |it, _| namespace(it, "ns/pid")),
    ("timens=TIMENS", |it, _| namespace(it, "ns/time")),
    ("userns=USERNS", |it, _| namespace(it, "ns/user")),
    ("utsns=UTSNS", |it, _| namespace(it, "ns/uts")),
    ("cp=CP", |it, host| number(cpu_permille(it, host).min(999))),
    ("c=C", |it, host| number((cpu_permille(it, host) / 10).min(99))),
    ("%cpu=%CPU pcpu=%CPU", |it, host| percent(cpu_permille(it, host))),
    ("%mem=%MEM pmem=%MEM", |it, host| {
        percent(it.resident_kib * 1000 / (host.memory_bytes >> 10).max(1).cast_signed())
    }),
    ("vsz=VSZ vsize=VSZ", |it, _| number(it.virtual_kib)),
    ("sz=SZ", |it, _| number(it.virtual_kib / 4)),
    ("rss=RSS rssize=RSS rsz=RSZ", |it, _| number(it.resident_kib)),
    ("min_flt=MINFL minflt=MINFLT", |it, _| number(it.minor_faults)),
    ("maj_flt=MAJFL majflt=MAJFLT", |it, _| number(it.major_faults)),
    ("nlwp=NLWP thcount=THCNT", |it, _| number(it.threads)),
    ("psr=PSR", |it, _| number(it.processor)),
    ("ni=NI nice=NI", |it, _| number(it.nice)),
    ("pri=PRI", |it, _| number(39 - it.priority)),
    ("opri=PRI", |it, _| number(60 + it.priority)),
    ("priority=PRI", |it, _| number(it.priority)),
    ("f=F flag=F flags=F", |it, _| number((it.flags >> 6) & 7)),
    ("addr=ADDR tmout=TMOUT alarm=ALARM", |_, _| text("-")),
    ("stackp=STACKP", |it, _| pointer(it.pointers[0])),
    ("esp=ESP", |it, _| pointer(it.pointers[1])),
    ("eip=EIP", |it, _| pointer(it.pointers[2])),
    ("wchan=WCHAN", |it, _| or_dash(fact(it, "wchan").text.trim_start_matches('0'))),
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

fn pointer(number: i64) -> Cell {
    Cell { number, text: format!("{number:016x}") }
}

fn text(text: &str) -> Cell {
    Cell { number: 0, text: text.to_owned() }
}

fn or_dash(words: &str) -> Cell {
    Cell { number: words.parse().unwrap_or(0), ..text(if words.is_empty() { "-" } else { words }) }
}

/// The rest of a line of the file `status`.
fn status<'a>(process: &'a Process, key: &str) -> &'a str {
    process.status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default().trim()
}

fn status_number(process: &Process, key: &str, place: usize) -> i64 {
    status(process, key).split_whitespace().nth(place).and_then(|it| it.parse().ok()).unwrap_or(0)
}

fn fact(process: &Process, path: &str) -> Cell {
    or_dash(process.facts.get(path).map_or("", String::as_str))
}

/// The number in `net:[4026531840]`.
fn namespace(process: &Process, path: &str) -> Cell {
    or_dash(fact(process, path).text.trim_matches(|letter: char| !letter.is_ascii_digit()))
}

fn class(policy: i64) -> Cell {
    let names = ["TS", "FF", "RR", "B", "ISO", "IDL", "DLN"];
    text(usize::try_from(policy).ok().and_then(|at| names.get(at).copied()).unwrap_or("?"))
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

/// `[[DD-]hh:]mm:ss`.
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
