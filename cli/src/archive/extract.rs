//! Unpacks what `cp` gets from a container. The archive is a stranger's, and the user is often root.
//!
//! Nothing is written outside the one name that the user asked for. No symbolic link is followed, whether it is from the
//! archive or was there before, and no existing file is written to: it is replaced. Devices are never made.

use crate::error::{CliError, Result};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::sys::stat::{Mode, fchmod, futimens, mkdirat};
use nix::sys::time::TimeSpec;
use nix::unistd::{UnlinkatFlags, fchownat, linkat, mkfifoat, symlinkat, unlinkat};
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};
use tar::{EntryType, Header};

/// Where an archive goes.
pub(crate) struct Extraction {
    /// An existing directory.
    pub(crate) dir: PathBuf,
    /// The name at the top of every entry; empty if the archive holds the content of a directory.
    pub(crate) from: PathBuf,
    /// What that name becomes in `dir`.
    pub(crate) to: PathBuf,
    /// Keep owners. Without them set-id bits go too: they would lend out the user's own identity.
    pub(crate) owners: bool,
}

type Entry<'a, 'r> = tar::Entry<'a, &'r mut dyn Read>;

impl Extraction {
    pub(crate) fn run(&self, input: &mut dyn Read) -> Result<()> {
        let unreadable = || CliError::io("read the archive");
        let (mut files, mut dirs) = (HashSet::new(), Vec::new());
        for entry in tar::Archive::new(input).entries().map_err(unreadable())? {
            let mut entry = entry.map_err(unreadable())?;
            let path = entry.path().and_then(|path| self.place(&path)).map_err(unreadable())?;
            let failed = CliError::io(format!("write {:?}", self.dir.join(&path)));
            match entry.header().entry_type() {
                // The user's own directory keeps its mode.
                EntryType::Directory if path.as_os_str().is_empty() => {}
                EntryType::Directory => {
                    self.open_dir(&path).map_err(failed)?;
                    dirs.push((path, entry.header().clone()));
                }
                EntryType::Char | EntryType::Block => {
                    eprintln!("WARNING: skipped the device {path:?}")
                }
                _ => {
                    self.replace(&path, &mut entry, &files).map_err(failed)?;
                    files.insert(path);
                }
            }
        }
        // Last, since a directory may be read-only, and its entries change its time.
        dirs.iter().rev().try_for_each(|(path, header)| {
            let set = self.open_dir(path).and_then(|dir| self.set_attributes(&dir.into(), header));
            set.map_err(CliError::io(format!("write {:?}", self.dir.join(path))))
        })
    }

    /// The path of an entry below `dir`.
    fn place(&self, path: &Path) -> io::Result<PathBuf> {
        let names = path
            .components()
            .filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        match names.collect::<PathBuf>().strip_prefix(&self.from) {
            Ok(rest) if !rest.iter().any(|name| name == "..") => {
                Ok(self.to.iter().chain(rest).collect())
            }
            _ => Err(io::Error::other(format!("{path:?} is outside of what was asked for"))),
        }
    }

    /// Opens a directory below `dir` step by step, and makes what is missing.
    fn open_dir(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let mut dir = nix::fcntl::open(&self.dir, flags | OFlag::O_PATH, Mode::empty())?;
        for name in path {
            match mkdirat(&dir, name, Mode::S_IRWXU) {
                Ok(()) | Err(Errno::EEXIST) => {}
                Err(errno) => return Err(errno.into()),
            }
            dir = openat(&dir, name, flags | OFlag::O_NOFOLLOW, Mode::empty())?;
        }
        Ok(dir)
    }

    fn parent_and_name<'a>(&self, path: &'a Path) -> io::Result<(OwnedFd, &'a Path)> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EISDIR)?;
        Ok((self.open_dir(parent)?, name.as_ref()))
    }

    /// Makes the entry under another name first, so that a broken transfer leaves the old file whole.
    fn replace(&self, path: &Path, entry: &mut Entry, files: &HashSet<PathBuf>) -> io::Result<()> {
        let (dir, name) = self.parent_and_name(path)?;
        let partial = format!(".shoal-partial-{}", std::process::id());
        let made = self.make(&dir, &partial, entry, files);
        made.and_then(|()| Ok(renameat(&dir, partial.as_str(), &dir, name)?)).inspect_err(|_| {
            // The first error is the one to report.
            unlinkat(&dir, partial.as_str(), UnlinkatFlags::NoRemoveDir).unwrap_or_default();
        })
    }

    fn make(
        &self,
        dir: &OwnedFd,
        name: &str,
        entry: &mut Entry,
        files: &HashSet<PathBuf>,
    ) -> io::Result<()> {
        let header = entry.header().clone();
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        match header.entry_type() {
            EntryType::Regular | EntryType::Continuous => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                let mut file = File::from(openat(dir, name, flags, Mode::S_IRUSR)?);
                if io::copy(entry, &mut file)? != entry.size() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                return self.set_attributes(&file, &header);
            }
            EntryType::Link => {
                let target = files.get(&self.place(&target)?).ok_or(Errno::ENOENT)?;
                let (from, first) = self.parent_and_name(target)?;
                return Ok(linkat(&from, first, dir, name, AtFlags::empty())?);
            }
            EntryType::Symlink => symlinkat(&target, dir, name)?,
            EntryType::Fifo => {
                mkfifoat(dir, name, Mode::from_bits_truncate(header.mode()? & 0o777))?
            }
            other => {
                return Err(io::Error::other(format!(
                    "entries of type {other:?} are not supported"
                )));
            }
        }
        if self.owners {
            let (uid, gid) = owner(&header)?;
            fchownat(dir, name, Some(uid.into()), Some(gid.into()), AtFlags::AT_SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }

    fn set_attributes(&self, file: &File, header: &Header) -> io::Result<()> {
        if self.owners {
            let (uid, gid) = owner(header)?;
            std::os::unix::fs::fchown(file, Some(uid), Some(gid))?;
        }
        let kept = if self.owners { 0o7777 } else { 0o1777 };
        fchmod(file, Mode::from_bits_truncate(header.mode()? & kept))?;
        let time = TimeSpec::new(header.mtime()?.try_into().unwrap_or_default(), 0);
        Ok(futimens(file, &time, &time)?)
    }
}

fn owner(header: &Header) -> io::Result<(u32, u32)> {
    let id = |number: u64| u32::try_from(number).map_err(io::Error::other);
    Ok((id(header.uid()?)?, id(header.gid()?)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use EntryType::{Char, Directory, Link, Regular, Symlink};
    use std::os::unix::fs::MetadataExt;

    /// Copies `a` to `out`, beside a file that must stay as it is. Returns the mode of `out/x`, if it was made.
    fn extract(entries: &[(EntryType, &str, &str)]) -> Result<Option<u32>> {
        let dir = tempfile::tempdir().unwrap();
        let victim = dir.path().join("victim");
        std::fs::write(&victim, "mine").unwrap();
        let state = || {
            let (file, dir) = (victim.metadata().unwrap(), dir.path().metadata().unwrap());
            (file.len(), file.mode(), file.nlink(), dir.mode())
        };
        let before = state();
        let mut archive = tar::Builder::new(Vec::new());
        for (kind, name, target) in entries {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(target).unwrap();
            header.set_entry_type(*kind);
            header.set_mode(0o6777);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, io::empty()).unwrap();
        }
        let extraction = Extraction {
            dir: dir.path().into(),
            from: "a".into(),
            to: "out".into(),
            owners: false,
        };
        let outcome = extraction.run(&mut archive.into_inner().unwrap().as_slice());
        assert_eq!(state(), before, "{entries:?}");
        outcome.map(|()| dir.path().join("out/x").symlink_metadata().ok().map(|x| x.mode()))
    }

    #[test]
    fn hostile_archives_stay_inside_their_name() {
        let attacks: [&[_]; 8] = [
            &[(Regular, "victim", "")],
            &[(Regular, "a/../victim", "")],
            &[(Symlink, "a", "."), (Regular, "a/victim", "")],
            &[(Symlink, "a/x", ".."), (Regular, "a/x/victim", "")],
            &[(Symlink, "a/x", ".."), (Directory, "a/x", "")],
            &[(Directory, "a/x", ""), (Symlink, "a/x", "..")],
            &[(Link, "a/x", "victim")],
            &[(Symlink, "a/up", ".."), (Link, "a/x", "a/up/victim")],
        ];
        for entries in attacks {
            assert!(extract(entries).is_err(), "{entries:?}");
        }
    }

    #[test]
    fn links_are_replaced_and_privileges_dropped() {
        let through_link = [(Symlink, "a/x", "../victim"), (Regular, "a/x", "")];
        assert_eq!(extract(&through_link).unwrap(), Some(libc::S_IFREG | 0o777));
        assert_eq!(extract(&[(Char, "a/x", "")]).unwrap(), None);
    }
}
