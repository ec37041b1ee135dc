//! Process 1 of the guest: switches its root to the host machine's files, starts the runner, reaps
//! orphans, and powers off.

use crate::plan::{self, Plan};
use crate::{RUNNER_ARG, initramfs, machine, runner};
use anyhow::{Context, Result};
use nix::mount::{MsFlags, mount};
use nix::sys::reboot::{RebootMode, reboot};
use nix::sys::wait::{WaitStatus, waitpid};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;

/// The mount point of the guest's disk, which holds all temporary files.
pub(crate) const SCRATCH: &str = "/scratch";
/// The path of the plan after the root was switched, when the initramfs is no longer visible.
pub(crate) const PLAN_AFTERWARDS: &str = "/run/plan";
/// Modules whose devices must be there before a process opens them.
const DEVICE_MODULES: &[&str] = &["loop", "tun"];

pub(crate) fn main() -> Result<()> {
    if let Err(error) = prepare().and_then(|()| run()) {
        println!("guest: {error:#}");
    }
    // Syncs before the power goes off, so that the console's last lines get out.
    nix::unistd::sync();
    reboot(RebootMode::RB_POWER_OFF).context("failed to switch off")?
}

fn prepare() -> Result<()> {
    let plan = Plan::read(Path::new(plan::PATH))?;
    put("devtmpfs", "dev", "/dev", "")?;
    let modules = std::fs::read_to_string(initramfs::MODULES_PATH)?;
    for path in modules.lines() {
        load_module(path)?;
    }
    let options = "trans=virtio,version=9p2000.L,cache=loose,msize=512000";
    let tag = machine::FILES_TAG;
    mount_at(tag, "/lower", "9p", MsFlags::MS_RDONLY, options)?;
    put("tmpfs", "memory", "/memory", "mode=755")?;
    for dir in ["upper", "work"] {
        std::fs::create_dir(Path::new("/memory").join(dir))?;
    }
    let options = "lowerdir=/lower,upperdir=/memory/upper,workdir=/memory/work";
    put("overlay", "root", "/root", options)?;
    std::fs::create_dir_all(format!("/root{SCRATCH}"))?;
    mount_at("/dev/vda", &format!("/root{SCRATCH}"), "ext4", MsFlags::empty(), "")?;
    enter_root()?;
    furnish()?;
    std::fs::write(PLAN_AFTERWARDS, plan.to_text())?;
    offer_modules(&plan.modules)
}

/// Switches the root as switch_root(8) does. Kernel threads share this process's root, so they find
/// `modprobe` afterwards.
fn enter_root() -> Result<()> {
    std::env::set_current_dir("/root")?;
    let none = None::<&str>;
    mount(Some("."), "/", none, MsFlags::MS_MOVE, none).context("failed to move the root")?;
    nix::unistd::chroot(".").context("failed to change the root")?;
    std::env::set_current_dir("/")?;
    Ok(())
}

/// Mounts the file systems that every machine has, with cgroup v2 only.
fn furnish() -> Result<()> {
    put("proc", "proc", "/proc", "")?;
    put("sysfs", "sysfs", "/sys", "")?;
    put("devtmpfs", "dev", "/dev", "")?;
    for dir in ["/dev/pts", "/dev/shm", "/dev/mqueue"] {
        std::fs::create_dir_all(dir)?;
    }
    put("devpts", "devpts", "/dev/pts", "gid=5,mode=620,ptmxmode=666")?;
    put("tmpfs", "shm", "/dev/shm", "")?;
    put("mqueue", "mqueue", "/dev/mqueue", "")?;
    put("tmpfs", "run", "/run", "mode=755")?;
    put("cgroup2", "cgroup2", "/sys/fs/cgroup", "")?;
    let status = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    anyhow::ensure!(status.context("failed to run `ip`")?.success(), "no loopback");
    Ok(())
}

/// Puts the kernel's modules where `modprobe` looks for them.
fn offer_modules(modules: &Path) -> Result<()> {
    let release = modules.file_name().context("the modules have no release")?;
    let place = Path::new("/lib/modules").join(release);
    std::fs::create_dir_all(&place)?;
    let none = None::<&str>;
    let flags = MsFlags::MS_BIND;
    mount(Some(modules), &place, none, flags, none).context("failed to offer the modules")?;
    for name in DEVICE_MODULES {
        call("modprobe", &[name])?;
    }
    Ok(())
}

fn call(program: &str, args: &[&str]) -> Result<()> {
    let mut command = Command::new(program);
    let status = command.env("PATH", runner::SEARCH_PATH).args(args).status();
    let status = status.with_context(|| format!("failed to run `{program}`"))?;
    anyhow::ensure!(status.success(), "`{program} {}` failed", args.join(" "));
    Ok(())
}

/// Runs the runner, and adopts orphaned processes.
fn run() -> Result<()> {
    let runner = Command::new("/proc/self/exe").arg(RUNNER_ARG).spawn();
    let runner =
        nix::unistd::Pid::from_raw(runner.context("failed to start the runner")?.id() as i32);
    loop {
        match waitpid(None, None) {
            Ok(WaitStatus::Exited(pid, _) | WaitStatus::Signaled(pid, _, _)) if pid == runner => {
                return Ok(());
            }
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(errno) => return Err(errno).context("failed to wait"),
        }
    }
}

fn put(kind: &str, name: &str, target: &str, options: &str) -> Result<()> {
    mount_at(name, target, kind, MsFlags::empty(), options)
}

fn mount_at(source: &str, target: &str, kind: &str, flags: MsFlags, options: &str) -> Result<()> {
    mount(Some(source), target, Some(kind), flags, Some(options))
        .with_context(|| format!("failed to mount `{kind}` at `{target}`"))
}

fn load_module(path: &str) -> Result<()> {
    let file = File::open(path).with_context(|| format!("failed to open `{path}`"))?;
    let number = libc::SYS_finit_module;
    let options = c"";
    // SAFETY: the descriptor is open and the text ends with a zero byte; the kernel copies both.
    let loaded = unsafe { libc::syscall(number, file.as_raw_fd(), options.as_ptr(), 0) };
    nix::errno::Errno::result(loaded).with_context(|| format!("failed to load `{path}`"))?;
    Ok(())
}
