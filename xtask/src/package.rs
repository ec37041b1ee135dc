//! Makes the archives and the Debian packages, with `tar`, `dpkg-deb` and `sha256sum`, and checks
//! them with `lintian`.
//!
//! `shoal install --root` writes the package's files, so a package and an installation by hand
//! can't differ.

use crate::binaries::{self, architecture, file_name, native_target, target_of};
use crate::commands::{output, root, run, target_dir};
use crate::installers::{Archive, Origin};
use crate::machine::install;
use crate::toolchain::Target;
use crate::web;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const TOOLS: &[(&str, &str)] = &[("lintian", "lintian"), ("binutils", "strip"), ("git", "git")];
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];

/// The packages of one version, in one directory.
pub(crate) struct Release {
    dir: PathBuf,
    /// A `shoal` that runs on this machine.
    native: PathBuf,
    version: String,
    /// The time of the last commit, in Unix seconds. All files get it, so that the same input gives
    /// the same bytes.
    time: String,
}

/// Packs the `given` binaries, of which one must run on this machine. If none is given, it builds
/// the binary for this machine.
pub(crate) fn package(given: &[&str]) -> Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "packages can only be built on Debian: try `cargo xtask install`"
    );
    let origin = Origin::from_environment()?;
    let mut files: Vec<PathBuf> = given.iter().map(PathBuf::from).collect();
    if files.is_empty() {
        web::build()?;
        files.push(binaries::build(native_target()?, binaries::Profile::Dist)?);
    }
    let mut found: Vec<(Target, PathBuf)> = Vec::new();
    for file in files {
        let target = target_of(&file)?;
        let is_new = found.iter().all(|(other, _)| *other != target);
        ensure!(
            is_new,
            "`{}` is a second binary for {}; specify only one per platform",
            file.display(),
            target.triple()
        );
        if let Some(origin) = &origin {
            origin.require_in(&file)?;
        }
        found.push((target, file));
    }
    let native = found.iter().find(|(target, _)| target.is_native());
    let (_, native) = native.context("one of the binaries must be for this machine")?;
    let release = Release::new(&target_dir()?.join("package"), native)?;
    let mut archives = Vec::new();
    for (target, file) in &found {
        archives.push(release.pack(*target, file)?);
    }
    match origin {
        Some(origin) => origin.write_installers(&release.dir, &release.version, &archives)?,
        None => println!(
            "\nskipped install.sh and the Homebrew formula, because SHOAL_RELEASE_URL is not set"
        ),
    }
    release.write_checksums()
}

impl Release {
    /// Starts a release in `dir`, which it empties. The version is that of the binary `native`.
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
        let target = native_target()?;
        self.pack(target, &self.native)?;
        Ok(self.deb_path(architecture(target)))
    }

    /// Makes the archive, and for Linux the .deb. A binary for another machine is stripped already.
    fn pack(&self, target: Target, source: &Path) -> Result<Archive> {
        let stage = self.dir.join("stage");
        let binary = stage.join("usr/bin/shoal");
        if target.is_mac() {
            fs::create_dir_all(stage.join("usr/bin"))?;
        } else {
            run(Command::new(&self.native).args(["install", "--root"]).arg(&stage))?;
        }
        if target.is_native() {
            run(Command::new("strip").arg(&binary))?;
        } else {
            run(Command::new("install").arg(source).arg(&binary))?;
        }
        let archive = self.archive(target, &binary)?;
        if !target.is_mac() {
            let deb = self.deb(architecture(target), &stage)?;
            run(Command::new("lintian").args(["--allow-root", "--fail-on", "error"]).arg(&deb))?;
        }
        fs::remove_dir_all(&stage)?;
        Ok(archive)
    }

    /// Makes the archive with the binary, the licence and the changelog. `shoal install` needs no
    /// other file than the binary.
    fn archive(&self, target: Target, binary: &Path) -> Result<Archive> {
        let name = file_name(&self.version, target);
        let file = format!("{name}.tar.gz");
        let mut tar = Command::new("tar");
        tar.arg("-czf").arg(self.dir.join(&file));
        tar.args(["--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"]);
        tar.arg(format!("--mtime=@{}", self.time)).arg(format!("--transform=s,^,{name}/,"));
        tar.arg("-C").arg(binary.parent().context("the binary has no directory")?).arg("shoal");
        run(tar.arg("-C").arg(root()).args(["LICENSE", "CHANGELOG.md"]))?;
        let line = output(Command::new("sha256sum").current_dir(&self.dir).arg(&file))?;
        let digest = line.split(' ').next().unwrap_or_default().to_owned();
        Ok(Archive { target, file, digest })
    }

    /// Returns the path of the .deb. Its name has the version as Cargo writes it, because GitHub
    /// renames a file with `~` in its name.
    fn deb_path(&self, architecture: &str) -> PathBuf {
        self.dir.join(format!("shoal_{}_{architecture}.deb", self.version))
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
        let deb = self.deb_path(architecture);
        let mut build = Command::new("dpkg-deb");
        build.env("SOURCE_DATE_EPOCH", &self.time).args(["--root-owner-group", "-Zgzip", "-z6"]);
        run(build.arg("--build").arg(stage).arg(&deb))?;
        Ok(deb)
    }

    fn write_checksums(&self) -> Result<()> {
        let line = r#"sums=$(sha256sum -- *); echo "$sums" | tee SHA256SUMS"#;
        run(Command::new("sh").env("LC_ALL", "C").current_dir(&self.dir).args(["-ec", line]))?;
        println!("\nthe packages are in `{}`", self.dir.display());
        Ok(())
    }
}

/// The package's maintainer, from `DEBFULLNAME` and `DEBEMAIL`. The default address is in a
/// reserved domain, and so belongs to nobody.
fn maintainer() -> String {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let name = variable("DEBFULLNAME", "The Shoal authors");
    format!("{name} <{}>", variable("DEBEMAIL", "nobody@shoal.invalid"))
}
