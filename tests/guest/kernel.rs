//! Debian's kernel: downloaded and unpacked, never installed.

use anyhow::{Context, Result, bail};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The package that always depends on the current kernel.
const META_PACKAGE: &str = "linux-image-amd64";
/// The part of a kernel package's name that precedes the release.
const PACKAGE_PREFIX: &str = "linux-image-";

/// An unpacked kernel.
#[derive(Debug)]
pub(crate) struct Kernel {
    pub(crate) release: String,
    root: PathBuf,
}

impl Kernel {
    /// The image to boot.
    pub(crate) fn image(&self) -> PathBuf {
        self.root.join("boot").join(format!("vmlinuz-{}", self.release))
    }

    /// Directory of the modules.
    pub(crate) fn modules(&self) -> PathBuf {
        self.root.join("lib/modules").join(&self.release)
    }

    /// Returns the files of these modules and of all their dependencies, in load order. Built-in
    /// modules have no file.
    pub(crate) fn load_order(&self, names: &[&str]) -> Result<Vec<PathBuf>> {
        let path = self.modules().join("modules.dep");
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("failed to read `{}`", path.display()))?;
        let order = load_order(&text, names);
        Ok(order.iter().map(|file| self.modules().join(file)).collect())
    }
}

/// Finds the current kernel of this machine's Debian release below `dir`, or downloads it there.
pub(crate) fn get(dir: &Path) -> Result<Kernel> {
    let package = current_package()?;
    let release = package.trim_start_matches(PACKAGE_PREFIX).to_owned();
    let root = dir.join(&package);
    if !root.join("complete").exists() {
        println!("guest: downloading `{package}`");
        let part = dir.join(format!("{package}.part"));
        match std::fs::remove_dir_all(&part) {
            Err(err) if err.kind() != std::io::ErrorKind::NotFound => return Err(err.into()),
            _ => std::fs::create_dir_all(&part)?,
        }
        unpack(&package, &release, &part)?;
        std::fs::write(part.join("complete"), "")?;
        std::fs::rename(&part, &root)?;
    }
    Ok(Kernel { release, root })
}

fn current_package() -> Result<String> {
    let printed = output(Command::new("apt-cache").args(["depends", META_PACKAGE]))?;
    let mut words = printed.split_whitespace();
    let found = words.find(|word| word.starts_with(PACKAGE_PREFIX) && *word != META_PACKAGE);
    let found = found.with_context(|| {
        format!("`{META_PACKAGE}` is unknown here: the guest needs Debian's package lists")
    })?;
    Ok(found.to_owned())
}

fn unpack(package: &str, release: &str, dir: &Path) -> Result<()> {
    output(Command::new("apt-get").current_dir(dir).args(["download", "-qq", package]))?;
    let mut files = std::fs::read_dir(dir)?.filter_map(|entry| Some(entry.ok()?.path()));
    let archive = files
        .find(|path| path.extension().is_some_and(|kind| kind == "deb"))
        .with_context(|| format!("apt-get brought no file of `{package}`"))?;
    output(Command::new("dpkg-deb").arg("-x").arg(&archive).arg(dir))?;
    output(Command::new("depmod").arg("-b").arg(dir).arg(release))?;
    std::fs::remove_file(archive)?;
    Ok(())
}

fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("failed to run `{program}`"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`{program}` ended with {}: {}", output.status, stderr.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// `modules.dep` has a line `file: file…` for each module: its dependencies, the last to be loaded
/// first.
fn load_order(dependencies: &str, names: &[&str]) -> Vec<String> {
    let needs: BTreeMap<&str, (&str, &str)> = dependencies
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(file, needs)| (name_of(file), (file, needs)))
        .collect();
    let mut order: Vec<String> = Vec::new();
    for name in names {
        let Some((file, needs)) = needs.get(name) else {
            continue;
        };
        let files = needs.split_whitespace().rev().chain([*file]);
        for file in files {
            if !order.iter().any(|known| known == file) {
                order.push(file.to_owned());
            }
        }
    }
    order
}

/// `kernel/fs/9p/9p.ko` is `9p`.
fn name_of(file: &str) -> &str {
    let name = file.rsplit_once('/').map_or(file, |(_, name)| name);
    name.split_once('.').map_or(name, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_load_after_what_they_need_and_once() {
        let dependencies = "a/virtio.ko: a/ring.ko\na/ring.ko:\nb/9p.ko: c/9pnet.ko c/fs.ko\n\
                            a/pci.ko: a/modern.ko a/virtio.ko a/ring.ko\n";
        let order = load_order(dependencies, &["pci", "builtin", "9p", "virtio"]);
        let expected = [
            "a/ring.ko",
            "a/virtio.ko",
            "a/modern.ko",
            "a/pci.ko",
            "c/fs.ko",
            "c/9pnet.ko",
            "b/9p.ko",
        ];
        assert_eq!(order, expected);
    }
}
