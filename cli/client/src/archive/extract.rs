//! Unpacks the archive that `cp` receives from a container. The archive is untrusted, and the user
//! is often root.
//!
//! Nothing is written outside the destination that the user asked for. Symbolic links are never
//! followed, whether they come from the archive or already existed. An existing file is replaced,
//! never written to. Devices are never created. The engine's extractor is unsuitable because it
//! follows links inside its root, and here the root contains the user's files.

use crate::error::{CliError, Result};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::sys::stat::{Mode, fchmod, fstatat, futimens, mkdirat};
use nix::sys::time::TimeSpec;
use nix::unistd::{UnlinkatFlags, fchownat, linkat, symlinkat, unlinkat};
use shoal_tree::{Entry, Kind, path_of, read_archive};
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

/// Memory limit for the entries that are tracked until the extraction ends: enough for a few
/// million files.
const REMEMBERED_BYTES_MAX: usize = 1 << 30;

/// The flag for opening a directory that the user may not be allowed to list.
#[cfg(target_os = "linux")]
const SEARCH_ONLY: OFlag = OFlag::O_PATH;
#[cfg(not(target_os = "linux"))]
const SEARCH_ONLY: OFlag = OFlag::O_RDONLY;

/// The destination and options for extracting an archive.
pub(crate) struct Extraction {
    /// An existing directory.
    pub(crate) dir: PathBuf,
    /// The first path component of every entry; empty if the archive contains a directory's
    /// content.
    pub(crate) from: PathBuf,
    /// The name that replaces `from` in `dir`.
    pub(crate) to: PathBuf,
    /// Preserve file owners. Otherwise the set-id bits are cleared too, because the files would run
    /// as the user who extracted them.
    pub(crate) owners: bool,
}

impl Extraction {
    pub(crate) fn run(&self, input: &mut dyn BufRead) -> Result<()> {
        let mut files = HashSet::new();
        let mut made = MadeFiles::default();
        let mut dirs = Vec::new();
        let mut remembered = 0;
        let read = read_archive(input, &mut |mut entry, data| {
            let path = self.place(path_of(&entry.path))?;
            remembered += size_of::<Entry>() + path.capacity();
            if remembered > REMEMBERED_BYTES_MAX {
                return Err(io::Error::other("the archive has too many entries: copy it in parts"));
            }
            let failed = |err| io::Error::other(format!("cannot write {path:?}: {err}"));
            match entry.kind {
                // Skip the entry for the destination directory itself, so that its mode stays
                // unchanged.
                Kind::Directory if path.as_os_str().is_empty() => {}
                Kind::Directory => {
                    self.open_dir(&path).map_err(failed)?;
                    (entry.path, entry.link, entry.xattrs, entry.sparse) = Default::default();
                    dirs.push((path, entry));
                }
                Kind::CharDevice | Kind::BlockDevice => {
                    eprintln!("WARNING: skipped the device {path:?}")
                }
                // macOS can't create a FIFO relative to an open directory, and creating it by path
                // might follow a symlink.
                Kind::Fifo if cfg!(not(target_os = "linux")) => {
                    eprintln!("WARNING: skipped the pipe {path:?}")
                }
                Kind::File | Kind::HardLink | Kind::Symlink | Kind::Fifo => {
                    let (dir, name) = self.parent_and_name(&path).map_err(failed)?;
                    if !files.contains(&path) && made.has(&dir, name) {
                        eprintln!(
                            "WARNING: {path:?} replaces another file of the archive, because this \
                             file system treats their names as the same"
                        );
                    }
                    replace(&dir, name, |partial| self.make(&dir, partial, &entry, data, &files))
                        .map_err(failed)?;
                    made.add(&dir, name);
                    files.insert(path);
                }
            }
            Ok(())
        });
        // Directories are finalized last, because a directory may be read-only, and creating
        // entries in it changes its mtime.
        let finish = |(path, entry): &(PathBuf, Entry)| {
            self.set_attributes(&self.open_dir(path)?.into(), entry)
        };
        read.and_then(|()| dirs.iter().rev().try_for_each(finish))
            .map_err(CliError::file("copy into", &self.dir))
    }

    /// Maps an archive entry's path to its destination, relative to `dir`. Fails if the entry is
    /// outside the requested path.
    fn place(&self, path: &Path) -> io::Result<PathBuf> {
        let names = path
            .components()
            .filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        match names.collect::<PathBuf>().strip_prefix(&self.from) {
            Ok(rest) if !rest.iter().any(|name| name == "..") => {
                Ok(self.to.iter().chain(rest).collect())
            }
            _ => Err(io::Error::other(format!("{path:?} is outside the requested path"))),
        }
    }

    /// Opens a directory below `dir` one component at a time, and creates missing directories.
    fn open_dir(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let mut dir = nix::fcntl::open(&self.dir, flags | SEARCH_ONLY, Mode::empty())?;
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

    fn make(
        &self,
        dir: &OwnedFd,
        name: &str,
        entry: &Entry,
        data: &mut dyn BufRead,
        files: &HashSet<PathBuf>,
    ) -> io::Result<()> {
        match entry.kind {
            Kind::Symlink => symlinkat(path_of(&entry.link), dir, name)?,
            #[cfg(target_os = "linux")]
            Kind::Fifo => nix::unistd::mkfifoat(dir, name, mode(entry.mode & 0o777))?,
            Kind::HardLink => {
                let target = files.get(&self.place(path_of(&entry.link))?).ok_or(Errno::ENOENT)?;
                let (from, first) = self.parent_and_name(target)?;
                return Ok(linkat(&from, first, dir, name, AtFlags::empty())?);
            }
            _ => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                let mut file = File::from(openat(dir, name, flags, Mode::S_IRUSR)?);
                fill(&mut file, entry, data)?;
                return self.set_attributes(&file, entry);
            }
        }
        if self.owners {
            let uid = Some(entry.uid.into());
            let gid = Some(entry.gid.into());
            fchownat(dir, name, uid, gid, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }

    fn set_attributes(&self, file: &File, entry: &Entry) -> io::Result<()> {
        if self.owners {
            std::os::unix::fs::fchown(file, Some(entry.uid), Some(entry.gid))?;
        }
        let kept = if self.owners { 0o7777 } else { 0o1777 };
        fchmod(file, mode(entry.mode & kept))?;
        let time = TimeSpec::new(entry.mtime.0, entry.mtime.1.into());
        Ok(futimens(file, &time, &time)?)
    }
}

/// Creates the entry under a temporary name first, so that an interrupted transfer leaves the old
/// file intact.
fn replace(
    dir: &OwnedFd,
    name: &Path,
    make: impl FnOnce(&str) -> io::Result<()>,
) -> io::Result<()> {
    let partial = format!(".shoal-partial-{}", std::process::id());
    let made = make(&partial);
    made.and_then(|()| Ok(renameat(dir, partial.as_str(), dir, name)?)).inspect_err(|_| {
        // Ignore a failure of this cleanup, so that the original error is reported.
        unlinkat(dir, partial.as_str(), UnlinkatFlags::NoRemoveDir).unwrap_or_default();
    })
}

/// The inodes of the files that were unpacked. On a Mac, `Makefile` and `makefile` are usually one
/// file.
#[derive(Default)]
struct MadeFiles(HashSet<(libc::dev_t, libc::ino_t)>);

impl MadeFiles {
    fn add(&mut self, dir: &OwnedFd, name: &Path) {
        self.0.extend(inode(dir, name));
    }

    fn has(&self, dir: &OwnedFd, name: &Path) -> bool {
        inode(dir, name).is_some_and(|found| self.0.contains(&found))
    }
}

fn inode(dir: &OwnedFd, name: &Path) -> Option<(libc::dev_t, libc::ino_t)> {
    let stat = fstatat(dir, name, AtFlags::AT_SYMLINK_NOFOLLOW).ok()?;
    Some((stat.st_dev, stat.st_ino))
}

fn mode(bits: u32) -> Mode {
    Mode::from_bits_truncate(bits as libc::mode_t)
}

fn fill(file: &mut File, entry: &Entry, data: &mut dyn BufRead) -> io::Result<()> {
    for &(offset, length) in entry.sparse.as_deref().unwrap_or(&[(0, entry.size)]) {
        file.seek(SeekFrom::Start(offset))?;
        if io::copy(&mut (&mut *data).take(length), file)? != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    file.set_len(entry.size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Kind::{CharDevice, Directory, File, HardLink, Symlink};
    use shoal_tree::TarWriter;
    use std::os::unix::fs::MetadataExt;

    /// Extracts `entries` as if copying `a` to `out`, and checks that a file next to `out` is
    /// unchanged. Returns the mode of `out/x`, if it was created.
    fn extract(entries: &[(Kind, &str, &str)]) -> Result<Option<u32>> {
        let dir = tempfile::tempdir().unwrap();
        let victim = dir.path().join("victim");
        std::fs::write(&victim, "mine").unwrap();
        let state = || {
            let file = victim.metadata().unwrap();
            let dir = dir.path().metadata().unwrap();
            (file.len(), file.mode(), file.nlink(), dir.mode())
        };
        let before = state();
        let mut bytes = Vec::new();
        let mut archive = TarWriter(&mut bytes);
        for &(kind, name, target) in entries {
            let entry = Entry { link: target.into(), ..Entry::new(name, kind, 0o6777) };
            archive.put(entry, &mut io::empty()).unwrap();
        }
        archive.finish().unwrap();
        let extraction = Extraction {
            dir: dir.path().into(),
            from: "a".into(),
            to: "out".into(),
            owners: false,
        };
        let outcome = extraction.run(&mut bytes.as_slice());
        assert_eq!(state(), before, "{entries:?}");
        outcome.map(|()| dir.path().join("out/x").symlink_metadata().ok().map(|x| x.mode()))
    }

    #[test]
    fn hostile_archives_stay_inside_their_name() {
        let attacks: [&[_]; 8] = [
            &[(File, "victim", "")],
            &[(File, "a/../victim", "")],
            &[(Symlink, "a", "."), (File, "a/victim", "")],
            &[(Symlink, "a/x", ".."), (File, "a/x/victim", "")],
            &[(Symlink, "a/x", ".."), (Directory, "a/x", "")],
            &[(Directory, "a/x", ""), (Symlink, "a/x", "..")],
            &[(HardLink, "a/x", "victim")],
            &[(Symlink, "a/up", ".."), (HardLink, "a/x", "a/up/victim")],
        ];
        for entries in attacks {
            assert!(extract(entries).is_err(), "{entries:?}");
        }
    }

    #[test]
    fn a_second_name_of_an_unpacked_file_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let open = OwnedFd::from(std::fs::File::open(dir.path()).unwrap());
        let mut made = MadeFiles::default();
        for name in ["older", "first"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        made.add(&open, Path::new("first"));
        std::fs::hard_link(dir.path().join("first"), dir.path().join("second")).unwrap();
        let known = ["second", "older", "missing"].map(|name| made.has(&open, Path::new(name)));
        assert_eq!(known, [true, false, false]);
    }

    #[test]
    fn links_are_replaced_and_privileges_dropped() {
        let through_link = [(Symlink, "a/x", "../victim"), (File, "a/x", "")];
        assert_eq!(extract(&through_link).unwrap(), Some(0o100_777));
        assert_eq!(extract(&[(CharDevice, "a/x", "")]).unwrap(), None);
    }
}
