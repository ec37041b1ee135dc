//! Makes the archives and the Debian packages, with `tar`, `dpkg-deb` and `sha256sum`, and checks them with `lintian`.
//!
//! `shoal install --root` writes the package's files, so a package and an installation by hand can't differ.

use crate::commands::{cargo, output, root, run, target_dir};
use crate::machine::install;
use crate::web;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const TOOLS: &[(&str, &str)] = &[("lintian", "lintian"), ("binutils", "strip"), ("git", "git")];
const ARM_TARGET: &str = "aarch64-unknown-linux-gnu";
const ARM_LINKER: &str = "aarch64-linux-gnu-gcc";
const ARM_TOOLS: &[(&str, &str)] = &[
    ("gcc-aarch64-linux-gnu", ARM_LINKER),
    ("libc6-dev-arm64-cross", "/usr/aarch64-linux-gnu/lib/libc.a"),
];
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];

/// The packages of one version, in one directory.
pub(crate) struct Release {
    dir: PathBuf,
    /// A `shoal` that runs on this machine.
    native: PathBuf,
    version: String,
    /// The time of the last commit, in Unix seconds. All files get it, so that the same input gives the same bytes.
    time: String,
}

/// Packs `binary`, or else builds for this machine and, if Rust's target for it is installed, for ARM.
pub(crate) fn package(binary: Option<&str>) -> Result<()> {
    if binary.is_none() {
        web::build()?;
    }
    let own_target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let native = binary.map_or_else(|| build(&own_target), |given| Ok(given.into()))?;
    let release = Release::new(&target_dir()?.join("package"), &native)?;
    release.pack_native()?;
    if binary.is_none() && own_target != ARM_TARGET {
        let libraries = ["--print", "target-libdir", "--target", ARM_TARGET];
        if Path::new(&output(Command::new("rustc").current_dir(root()).args(libraries))?).exists() {
            install(ARM_TOOLS)?;
            release.pack("arm64", Some(&build(ARM_TARGET)?))?;
        } else {
            println!("\nno packages for ARM: `rustup target add {ARM_TARGET}` adds them");
        }
    }
    release.write_checksums()
}

fn build(target: &str) -> Result<PathBuf> {
    let mut build = cargo(&["build", "--locked", "--profile", "dist", "--target", target]);
    run(build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", ARM_LINKER))?;
    Ok(target_dir()?.join(target).join("dist/shoal"))
}

impl Release {
    /// Empties `dir`.
    pub(crate) fn new(dir: &Path, native: &Path) -> Result<Self> {
        install(TOOLS)?;
        let native = native.canonicalize().with_context(|| format!("`{}`", native.display()))?;
        let printed = output(Command::new(&native).arg("--version"))?;
        let version = printed.split([' ', ',']).find(|word| word.starts_with(char::is_numeric));
        let version = version.with_context(|| format!("there is no version in `{printed}`"))?;
        let time =
            output(Command::new("git").current_dir(root()).args(["log", "-1", "--format=%ct"]))?;
        run(Command::new("rm").arg("-rf").arg(dir))?;
        fs::create_dir_all(dir)?;
        Ok(Self { dir: dir.to_owned(), native, version: version.to_owned(), time })
    }

    /// Makes the archive and the .deb for this machine, and returns the path of the .deb.
    pub(crate) fn pack_native(&self) -> Result<PathBuf> {
        self.pack(&output(Command::new("dpkg").arg("--print-architecture"))?, None)
    }

    /// `architecture` is Debian's name. `foreign` takes the place of the native binary, and is stripped already.
    fn pack(&self, architecture: &str, foreign: Option<&Path>) -> Result<PathBuf> {
        let stage = self.dir.join("stage");
        let binary = stage.join("usr/bin/shoal");
        run(Command::new(&self.native).args(["install", "--root"]).arg(&stage))?;
        match foreign {
            Some(foreign) => drop(fs::copy(foreign, &binary)?),
            None => run(Command::new("strip").arg(&binary))?,
        }
        self.archive(architecture, &binary)?;
        let deb = self.deb(architecture, &stage)?;
        fs::remove_dir_all(&stage)?;
        run(Command::new("lintian").args(["--allow-root", "--fail-on", "error"]).arg(&deb))?;
        Ok(deb)
    }

    /// The binary is all that `shoal install` needs.
    fn archive(&self, architecture: &str, binary: &Path) -> Result<()> {
        let name = format!("shoal-{}-linux-{architecture}", self.version);
        let mut tar = Command::new("tar");
        tar.arg("-czf").arg(self.dir.join(format!("{name}.tar.gz")));
        tar.args(["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"]);
        tar.arg(format!("--mtime=@{}", self.time)).arg(format!("--transform=s,^,{name}/,"));
        tar.arg("-C").arg(binary.parent().context("the binary has no directory")?).arg("shoal");
        run(tar.arg("-C").arg(root()).args(["LICENSE", "CHANGELOG.md"]))
    }

    fn deb(&self, architecture: &str, stage: &Path) -> Result<PathBuf> {
        // For Debian, `1.0.0~rc.1` is older than `1.0.0`, and `1.0.0-rc.1` would be newer.
        let version = self.version.replace('-', "~");
        let date = output(Command::new("date").args(["-Ru", "-d"]).arg(format!("@{}", self.time)))?;
        let write = |source: &str, path: &str, size: &str| -> Result<()> {
            let text = fs::read_to_string(root().join("packaging/debian").join(source))?
                .replace("@VERSION@", &version)
                .replace("@ARCHITECTURE@", architecture)
                .replace("@MAINTAINER@", &maintainer())
                .replace("@DATE@", &date)
                .replace("@SIZE@", size);
            let path = stage.join(path);
            fs::create_dir_all(path.parent().unwrap_or(stage))?;
            fs::write(&path, text).with_context(|| format!("failed to write `{}`", path.display()))
        };
        let inside = |line: &str| output(Command::new("sh").current_dir(stage).args(["-ec", line]));
        write("changelog", "usr/share/doc/shoal/changelog", "")?;
        write("copyright", "usr/share/doc/shoal/copyright", "")?;
        write("lintian-overrides", "usr/share/lintian/overrides/shoal", "")?;
        fs::copy(root().join("CHANGELOG.md"), stage.join("usr/share/doc/shoal/NEWS"))?;
        inside(
            "gzip -9n usr/share/man/man1/* usr/share/doc/shoal/changelog usr/share/doc/shoal/NEWS",
        )?;
        write("control", "DEBIAN/control", &inside("du -sk --apparent-size usr | cut -f1")?)?;
        for script in SCRIPTS {
            fs::copy(
                root().join("packaging/debian").join(script),
                stage.join("DEBIAN").join(script),
            )?;
        }
        inside("find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums")?;
        inside("chmod -R u=rwX,go=rX .")?;
        let deb = self.dir.join(format!("shoal_{version}_{architecture}.deb"));
        let mut build = Command::new("dpkg-deb");
        build.env("SOURCE_DATE_EPOCH", &self.time).args(["--root-owner-group", "-Zgzip", "-z6"]);
        run(build.arg("--build").arg(stage).arg(&deb))?;
        Ok(deb)
    }

    fn write_checksums(&self) -> Result<()> {
        let line = "sha256sum shoal[-_]* >SHA256SUMS; cat SHA256SUMS";
        run(Command::new("sh").current_dir(&self.dir).args(["-ec", line]))?;
        println!("\nthe packages are in `{}`", self.dir.display());
        Ok(())
    }
}

/// From Debian's usual variables. The default is an address that is reserved for belonging to nobody.
fn maintainer() -> String {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let name = variable("DEBFULLNAME", "The Shoal authors");
    format!("{name} <{}>", variable("DEBEMAIL", "nobody@shoal.invalid"))
}
