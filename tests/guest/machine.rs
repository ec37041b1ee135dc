//! Creates, starts and monitors the virtual machine, and kills it at its deadline.

use crate::kernel::Kernel;
use crate::plan::Plan;
use crate::{initramfs, runner};
use anyhow::{Context, Result, bail};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Longest time for everything, by this machine's clock. The cases need 20 minutes on one CPU,
/// which may be shared.
const WALL_TIME_MAX: Duration = Duration::from_secs(60 * 60);
/// Memory of the guest.
const MEMORY_MIB: u32 = 3072;
/// Size of the guest's disk, which is a sparse file.
const DISK_BYTES: u64 = 4 << 30;
/// The 9p mount tag under which the guest finds this machine's files.
pub(crate) const FILES_TAG: &str = "machine";
/// The modules that the guest needs before it can see this machine's files. It loads all others on
/// demand, as any Debian does. `crc32c` is listed because the modules that request it by name don't
/// declare it as a dependency.
const FIRST_MODULES: &[&str] =
    &["crc32c_generic", "virtio_pci", "virtio_blk", "9pnet_virtio", "9p", "overlay", "ext4"];

/// Runs the plan in a new virtual machine.
pub(crate) fn run(dir: &Path, kernel: &Kernel, plan: &Plan) -> Result<()> {
    let own = std::env::current_exe().context("failed to find this program")?;
    let modules = kernel.load_order(FIRST_MODULES)?;
    let archive = initramfs::build(&own, &modules, &plan.to_text());
    let work = tempfile::tempdir_in(dir).context("failed to create a directory")?;
    let initrd = work.path().join("initrd");
    let disk = work.path().join("disk");
    std::fs::write(&initrd, archive.context("failed to read what the guest starts with")?)?;
    File::create(&disk)?.set_len(DISK_BYTES)?;
    let made = Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&disk).status();
    if !made.context("failed to run `mkfs.ext4`")?.success() {
        bail!("the guest's disk could not be made");
    }
    let began = Instant::now();
    let mut machine = start(kernel, &initrd, &disk)?;
    let outcome = watch(&mut machine, began + WALL_TIME_MAX);
    // The guest is killed unless it has switched itself off.
    if machine.try_wait()?.is_none() {
        machine.kill().context("failed to end the machine")?;
    }
    machine.wait()?;
    println!("guest: {:.0} s", began.elapsed().as_secs_f64());
    outcome
}

fn start(kernel: &Kernel, initrd: &Path, disk: &Path) -> Result<Child> {
    let mut command = Command::new("qemu-system-x86_64");
    command.args(["-nodefaults", "-nographic", "-no-reboot", "-nic", "none"]);
    // Hardware virtualisation is not used, even if it is available. The guest's clock counts
    // instructions, so a busy host slows the tests down without making them time out, and they can
    // keep their usual deadlines.
    command.args(["-accel", "tcg", "-cpu", "max", "-smp", "1"]);
    command.args(["-icount", "shift=0,align=off,sleep=on"]);
    command.arg("-m").arg(format!("{MEMORY_MIB}M"));
    command.args(["-serial", "stdio"]);
    command.arg("-kernel").arg(kernel.image());
    command.arg("-initrd").arg(initrd);
    // `shoal.guest` on the kernel's command line tells a test that it may set the clock.
    command.args(["-append", "console=ttyS0 panic=-1 loglevel=4 quiet shoal.guest"]);
    // Nothing on the disk outlives the machine.
    let drive = format!("file={},if=virtio,format=raw,cache=unsafe", disk.display());
    command.arg("-drive").arg(drive);
    let files = format!(
        "local,path=/,mount_tag={FILES_TAG},security_model=none,readonly=on,multidevs=remap"
    );
    command.arg("-virtfs").arg(files);
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command.spawn().context("failed to run `qemu-system-x86_64`")
}

/// Shows the guest's output until it exits, and returns its test result.
fn watch(machine: &mut Child, deadline: Instant) -> Result<()> {
    let output = machine.stdout.take().context("the machine has no console")?;
    let (sender, lines) = mpsc::sync_channel(64);
    let reader = std::thread::spawn(move || {
        for line in BufReader::new(output).split(b'\n') {
            let Ok(line) = line else { return };
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let mut outcome = None;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        match lines.recv_timeout(left) {
            Ok(line) => {
                println!("{line}");
                outcome = outcome.or_else(|| runner::outcome(&line));
            }
            Err(RecvTimeoutError::Timeout) => {
                bail!("the guest did not end within {WALL_TIME_MAX:?}");
            }
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    if reader.join().is_err() {
        bail!("the console's reader failed");
    }
    match outcome {
        Some(true) => Ok(()),
        Some(false) => bail!("tests failed in the guest"),
        None => bail!("the guest ended before its tests did"),
    }
}
