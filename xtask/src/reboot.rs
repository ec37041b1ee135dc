//! Boots a whole Debian under QEMU, in which a script of `tests/guest` installs the package and
//! tries it.

use crate::commands::{root, run, sealed, target_dir};
use crate::machine::install;
use crate::package::Release;
use anyhow::{Context, Result, bail};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A case of `cargo xtask guest`. Its script is `tests/guest/NAME.sh`.
#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    memory: &'static str,
}

pub(crate) const CASES: [Case; 2] = [
    Case {
        name: "reboot",
        about: "Debian with systemd, AppArmor and ufw: the .deb, an upgrade, a reboot",
        memory: "2G",
    },
    Case {
        name: "memory",
        about: "Debian with 1 GB: PostgreSQL beside a build and a leak",
        memory: "1G",
    },
];

const TOOLS: &[(&str, &str)] = &[
    ("qemu-system-x86", "qemu-system-x86_64"),
    ("mmdebstrap", "mmdebstrap"),
    ("e2fsprogs", "mkfs.ext4"),
    ("busybox-static", "busybox"),
    ("postgresql", "pg_ctlcluster"),
];
/// The packages that are installed in the guest in addition to `apt`. It uses the cloud kernel, as
/// rented servers do.
const GUEST_PACKAGES: &str =
    "linux-image-cloud-amd64,systemd-sysv,dbus,udev,kmod,apparmor,ufw,iproute2,procps,curl";
/// Longest time for both boots, by this machine's clock.
const WALL_TIME_MAX: &str = "60m";

const UNIT: &str = "[Unit]\nAfter=multi-user.target\n[Service]\nEnvironment=HOME=/root\n\
    WorkingDirectory=/opt/test\nExecStart=/bin/bash case.sh\nStandardOutput=tty\nTTYPath=/dev/ttyS0\n";
const NETWORK: &str = "[Match]\nName=en*\n[Network]\nAddress=192.0.2.15/24\nGateway=192.0.2.2\n";
/// A script that replaces `shoal` in `images.sh`, and records the arguments and input that the
/// guest must pass to `shoal import`.
const RECORDER: &str = "#!/bin/sh\nprintf '%s\\n' \"$@\" >\"$0.args\"\ncat >\"$0.tar\"\n";

pub(crate) fn is_case(name: &str) -> bool {
    CASES.iter().any(|case| case.name == name)
}

/// Runs a case with a package of `binary`.
pub(crate) fn run_case(name: &str, binary: &Path) -> Result<()> {
    let case = CASES.into_iter().find(|case| case.name == name).context("there is no such case")?;
    install(TOOLS)?;
    let dir = target_dir()?.join("guest");
    let debian = debian(&dir)?;
    let deb = Release::new(&dir.join("package"), binary)?.pack_native()?;
    add_test(name, &debian, &deb)?;
    let disk = dir.join("debian.disk");
    run(Command::new("mkfs.ext4").args(["-q", "-F", "-d"]).args([&debian, &disk]).arg("8G"))?;
    let outcome = boot(case, &debian, &disk);
    fs::remove_file(&disk)?;
    outcome
}

/// Returns the guest's root file system, which is cached between runs.
fn debian(dir: &Path) -> Result<PathBuf> {
    let done = dir.join("debian");
    let part = dir.join("debian.part");
    if !done.exists() {
        run(Command::new("rm").args(["-rf", "--one-file-system"]).arg(&part))?;
        fs::create_dir_all(dir)?;
        let mut make = Command::new("mmdebstrap");
        make.args(["--mode=root", "--variant=apt", "--dpkgopt=force-unsafe-io"]);
        make.args(["--include", GUEST_PACKAGES, "bookworm"]).arg(&part);
        run(make.arg("deb http://deb.debian.org/debian bookworm main"))?;
        fs::rename(&part, &done)?;
    }
    Ok(done)
}

fn add_test(name: &str, debian: &Path, deb: &Path) -> Result<()> {
    let test = debian.join("opt/test");
    fs::create_dir_all(&test)?;
    fs::copy(deb, test.join("shoal.deb"))?;
    fs::copy(root().join(format!("tests/guest/{name}.sh")), test.join("case.sh"))?;
    for script in
        ["it/services/hogs.sh", "guest/apparmor.sh", "it/harness/scene.sh", "it/harness/checks.sh"]
    {
        run(Command::new("cp").arg(root().join("tests").join(script)).arg(&test))?;
    }
    let recorder = test.join("postgres");
    fs::write(&recorder, RECORDER)?;
    fs::set_permissions(&recorder, fs::Permissions::from_mode(0o755))?;
    let images = root().join("examples/compose/images.sh");
    run(Command::new("sh").env("CLIENT", &recorder).arg(images).arg("postgres"))?;
    fs::write(debian.join("etc/systemd/system/test.service"), UNIT)?;
    fs::write(debian.join("etc/systemd/network/80-wire.network"), NETWORK)?;
    fs::write(debian.join("etc/hostname"), "guest\n")?;
    run(Command::new("systemctl").arg("--root").arg(debian).args(["enable", "systemd-networkd"]))
}

/// Shows the guest's console until the guest switches itself off.
fn boot(Case { name, memory, .. }: Case, debian: &Path, disk: &Path) -> Result<()> {
    let mut qemu = sealed("timeout");
    qemu.args(["--foreground", WALL_TIME_MAX, "qemu-system-x86_64", "-nodefaults", "-nographic"]);
    // The guest's clock counts instructions, so its timeouts hold however busy this machine is.
    qemu.args(["-accel", "tcg", "-cpu", "max", "-icount", "shift=0,align=off,sleep=on"]);
    qemu.args(["-m", memory, "-serial", "stdio", "-device", "virtio-rng-pci"]);
    qemu.args(["-netdev", "user,id=wire,restrict=on,net=192.0.2.0/24"]);
    qemu.args(["-device", "virtio-net-pci,netdev=wire,romfile="]);
    qemu.arg("-kernel").arg(debian.join("vmlinuz")).arg("-initrd").arg(debian.join("initrd.img"));
    qemu.arg("-append").arg(
        "root=/dev/vda rw console=ttyS0 quiet systemd.wants=test.service \
         systemd.mask=serial-getty@ttyS0.service",
    );
    qemu.arg("-drive").arg(format!("file={},if=virtio,format=raw,cache=unsafe", disk.display()));
    let machine = qemu.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut machine = machine.context("failed to start QEMU")?;
    let console = machine.stdout.take().context("the machine has no console")?;
    let mut has_passed = false;
    for line in BufReader::new(console).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        // Strip control characters, because the firmware's escape sequences would clear the user's
        // terminal.
        println!("{}", line.replace(char::is_control, ""));
        has_passed |= line.contains(&format!("guest: the {name} passed"));
    }
    match machine.wait()? {
        status if !status.success() => bail!("QEMU failed, or took over {WALL_TIME_MAX}: {status}"),
        _ if !has_passed => bail!("the case `{name}` failed"),
        _ => Ok(()),
    }
}
