//! Tests of whole passes. Without root they leave out owners, devices and privileged attributes.

use super::attributes::Attributes;
use super::remote::{Answer, Begin};
use super::step::{HashFunction, PIECE_BYTES_MAX, Step};
use super::wire::Wire;
use super::{Limits, Local, Pass, Receiver, Sender, Summary, files};
use crate::names::path_of;
use crate::root::Root;
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use nix::sys::stat::{Mode, SFlag, mknod};
use nix::sys::statfs::{XFS_SUPER_MAGIC, fstatfs};
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

const PIECE: u64 = PIECE_BYTES_MAX as u64;
const ACL: &str =
    "0200000001000700ffffffff02000500e803000004000500ffffffff10000500ffffffff20000000ffffffff";
const XATTRS: [(&str, &str); 5] = [
    ("user.a", "00ff"),
    ("trusted.overlay.opaque", "79"),
    ("security.capability", "0100000200040000000000000000000000000000"),
    ("system.posix_acl_access", ACL),
    ("system.posix_acl_default", ACL),
];

/// A source with two copies: one local, and one over a stream.
struct Site {
    dir: tempfile::TempDir,
    from: PathBuf,
    local: Local,
    sender: Sender,
    receiver: Receiver,
}

impl Site {
    fn new() -> Self {
        Self::inside(&std::env::temp_dir())
    }

    /// Creates the directories on a tmpfs, because each pass syncs, which is slow on a disk that
    /// other tests use.
    fn in_memory() -> Self {
        Self::inside(Path::new("/dev/shm"))
    }

    fn inside(parent: &Path) -> Self {
        let dir = tempfile::tempdir_in(parent).unwrap();
        let [from, near, far, outside] =
            ["from", "near", "far", "outside"].map(|name| dir.path().join(name));
        [&from, &near, &far, &outside].iter().for_each(|dir| fs::create_dir(dir).unwrap());
        fs::write(outside.join("canary"), "secret").unwrap();
        let local = Local::scratch(from.clone(), near);
        let sender = Sender::new(from.clone());
        Self { dir, from, local, sender, receiver: Receiver::new(far) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs a pass for both copies, and returns the summary of the pass over the stream.
    fn pass(&mut self, pass: Pass) -> Summary {
        let limits = Limits::default();
        self.local.pass(pass, &limits).unwrap();
        let (mut near, mut far) = UnixStream::pair().unwrap();
        let sender = &mut self.sender;
        let receiver = &mut self.receiver;
        let limits = &limits;
        std::thread::scope(move |scope| {
            scope.spawn(move || assert_eq!(receiver.pass(&mut far, limits).unwrap(), pass));
            sender.pass(&mut near, pass, limits).unwrap()
        })
    }

    #[track_caller]
    fn finish(&mut self) -> Summary {
        let summary = self.pass(Pass::Last);
        let original = witness(&self.from);
        assert_eq!(witness(&self.path("near")), original);
        assert_eq!(witness(&self.path("far")), original);
        summary
    }

    /// Runs early passes until one has no file to examine.
    fn settle(&mut self) {
        let start = Instant::now();
        while self.pass(Pass::Early).changed_entries > 0 {
            assert!(start.elapsed() < Duration::from_secs(60), "no pass trusts this file system");
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    /// Feeds `steps` to the receiver, as a sender would. Every chunk consists of zeros.
    fn receive(&mut self, steps: &[Step]) -> io::Result<Pass> {
        let mut said = io::Cursor::new(Vec::new());
        let mut wire = Wire::new(&mut said, true);
        wire.send(
            &Begin { pass: Pass::Last, id: [1; 16], previous: None, knows_blake3: false },
            &[],
        )?;
        for step in steps {
            let length =
                if let Step::Piece { length, is_sent: true, .. } = step { *length } else { 0 };
            wire.send(step, &vec![0; length as usize])?;
        }
        wire.flush()?;
        self.receiver.pass(&mut Replay(said.get_ref()), &Limits::default())
    }
}

struct Replay<'a>(&'a [u8]);

impl Read for Replay<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Replay<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn random_trees_arrive_through_random_changes_and_restarts() {
    for seed in 1..=24 {
        let mut site = if seed > 2 { Site::in_memory() } else { Site::new() };
        let mut random = Random(seed);
        for round in 0..6 {
            (0..30).for_each(|_| drop(random.change(&site.from)));
            if round == 3 {
                // Make random changes to the destination, so that its content is unknown, as after
                // a crash.
                (0..20).for_each(|_| drop(random.change(&site.path("far"))));
                site.receiver = Receiver::new(site.path("far"));
            }
            site.finish();
        }
    }
}

#[test]
fn a_peer_that_knows_only_sha256_sends_and_receives() {
    let mut site = Site::new();
    fs::write(site.from.join("file"), [0; 3]).unwrap();
    let top = Attributes::of(&Root::open(&site.from).unwrap().top().unwrap()).unwrap();
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let mut older = Wire::new(&mut far, false);
    older.send(&Answer::Listing, &[]).unwrap();
    older.send(&Step::Leave(top), &[]).unwrap();
    older.send(&Answer::Synced, &[]).unwrap();
    older.flush().unwrap();
    site.sender.pass(&mut near, Pass::Last, &Limits::default()).unwrap();

    older.receive::<Begin>().unwrap();
    let steps = [(); 4].map(|()| older.receive_step(&mut Vec::new()).unwrap());
    let digest = HashFunction::Sha256.digest(0, &[0; 3]);
    assert_eq!(steps[1], Step::Piece { offset: 0, length: 3, digest, is_sent: true });
    site.receive(&steps).unwrap();
    assert_eq!(witness(&site.path("far")), witness(&site.from));
}

#[test]
fn the_last_pass_reads_only_changed_files_and_believes_no_modification_time() {
    let mut site = Site::new();
    let content: Vec<u8> = (0..20 * PIECE).map(|at| (at % 251) as u8).collect();
    for name in ["cold", "hot", "linked"] {
        fs::write(site.from.join(name), &content).unwrap();
    }
    fs::hard_link(site.from.join("linked"), site.from.join("twin")).unwrap();
    site.settle();
    let hot = File::options().write(true).open(site.from.join("hot")).unwrap();
    let modified = hot.metadata().unwrap().modified().unwrap();
    hot.write_all_at(b"new", 7 * PIECE + 1).unwrap();
    hot.set_modified(modified).unwrap();
    let expected =
        Summary { entries: 4, changed_entries: 1, read_bytes: 20 * PIECE, sent_bytes: PIECE };
    assert_eq!(site.finish(), expected);

    // A new sender gets the destination's listing, and so sends no content again.
    site.sender = Sender::new(site.from.clone());
    assert_eq!(site.finish().sent_bytes, 0);
}

#[test]
fn a_write_through_a_page_that_was_dirty_already_arrives() {
    for (mut site, has_stamps) in [(Site::new(), true), (Site::in_memory(), false)] {
        let file = File::create_new(site.from.join("mapped")).unwrap();
        file.set_len(4_096).unwrap();
        let length = 4_096.try_into().unwrap();
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the mapping is new, and the file is as long as the mapping.
        let page = unsafe { mmap(None, length, access, MapFlags::MAP_SHARED, &file, 0) }.unwrap();
        // SAFETY: the page is mapped for writing.
        let write = |value: u8| unsafe { page.cast::<u8>().write_volatile(value) };
        write(1);
        // Wait until the file's `Stamp` is old enough to be trusted. An early pass before then
        // would sync the mapped page to the disk.
        let stamp = super::known::Stamp::of(&nix::sys::stat::fstat(&file).unwrap());
        while !stamp.is_settled(SystemTime::now()) {
            std::thread::sleep(Duration::from_millis(50));
        }
        let limits = Limits::default();
        site.local.pass(Pass::Early, &limits).unwrap();
        let changed = site.local.pass(Pass::Early, &limits).unwrap().changed_entries;
        assert_eq!(changed == 0, has_stamps);
        write(2);
        site.finish();
        // SAFETY: nothing uses the mapping any more.
        unsafe { munmap(page, 4_096) }.unwrap();
    }
}

#[test]
fn a_task_that_swaps_links_gets_nothing_from_outside() {
    let mut site = Site::in_memory();
    let from = site.from.clone();
    let outside = site.path("outside");
    fs::create_dir(from.join("dir")).unwrap();
    ["dir/canary", "file"].iter().for_each(|name| fs::write(from.join(name), "own").unwrap());
    symlink(&outside, from.join("dir.other")).unwrap();
    symlink(outside.join("canary"), from.join("file.other")).unwrap();
    nix::unistd::mkfifo(&from.join("pipe"), Mode::S_IRWXU).unwrap();
    let is_over = AtomicBool::new(false);
    let start = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let dir = File::open(&from).unwrap();
            let flags = nix::fcntl::RenameFlags::RENAME_EXCHANGE;
            // The time limit ends this thread if an assertion below fails.
            while !is_over.load(Ordering::Relaxed) && start.elapsed() < Duration::from_secs(30) {
                for (one, other) in [("dir", "dir.other"), ("file", "file.other"), ("file", "pipe")]
                {
                    nix::fcntl::renameat2(&dir, one, &dir, other, flags).unwrap();
                }
            }
        });
        for _ in 0..200 {
            site.pass(Pass::Early);
            for copy in ["near", "far"] {
                assert!(
                    witness(&site.path(copy)).values().all(|(_, content)| content != b"secret")
                );
            }
        }
        is_over.store(true, Ordering::Relaxed);
    });
    site.finish();
}

#[test]
fn a_hostile_sender_is_refused_and_reaches_nothing_outside() {
    let uid = nix::unistd::geteuid().as_raw();
    let gid = nix::unistd::getegid().as_raw();
    let own = |mode| Attributes { mode, uid, gid, ..Attributes::default() };
    let open = |name: &str| Step::Open { name: name.into(), is_new: false };
    let link = |first: &str| Step::Link { name: "z".into(), first: first.into() };
    let piece = |offset, length: u32, is_sent| Step::Piece {
        offset,
        length,
        digest: HashFunction::Sha256.digest(offset, &vec![0; length as usize]),
        is_sent,
    };
    let special = |name: &str, mode, target: &str| Step::Special {
        name: name.into(),
        device: 0,
        target: target.into(),
        attributes: own(mode),
    };
    let up = || special("a", libc::S_IFLNK, "../outside");
    let wrong = Step::Piece {
        offset: 0,
        length: 1,
        digest: HashFunction::Sha256.digest(0, b"x"),
        is_sent: true,
    };
    let label = Attributes { xattrs: vec![("security.selinux".into(), vec![1])], ..own(0o700) };
    let cases = [
        vec![open("../outside/canary")],
        vec![open("/etc/passwd")],
        vec![Step::Enter("..".into())],
        vec![Step::Enter(Vec::new())],
        vec![up(), Step::Enter("a".into())],
        vec![up(), link("a/canary")],
        vec![link("../outside/canary")],
        vec![Step::Keep("missing".into())],
        vec![special("a", libc::S_IFREG, "")],
        vec![piece(0, 1, true)],
        vec![open("a"), wrong],
        vec![open("a"), piece(0, 1, false)],
        vec![open("a"), piece(0, PIECE as u32 + 1, true)],
        vec![open("a"), piece(0, PIECE as u32 + 1, false)],
        vec![open("a"), piece(u64::MAX, 1, true)],
        vec![open("a"), piece(9, 1, true), piece(0, 1, true)],
        vec![open("a"), piece(9, 1, true), Step::Close { size: 1, attributes: own(0o600) }],
        vec![open("a"), open("b")],
        vec![open("a"), Step::Leave(own(0o700))],
        vec![Step::Leave(label)],
        vec![Step::Enter("d".into()); files::DEPTH_MAX + 1],
    ];
    for steps in cases {
        let mut site = Site::in_memory();
        let before = witness(&site.path("outside"));
        // Append a valid final step, so that only the test case's own steps can cause the error.
        let error =
            site.receive(&[steps.clone(), vec![Step::Leave(own(0o700))]].concat()).unwrap_err();
        assert_ne!(error.kind(), ErrorKind::UnexpectedEof, "{steps:?}");
        assert_eq!(witness(&site.path("outside")), before, "{steps:?}");
    }

    // A symlink from an earlier pass must be replaced by the new file, and not written through.
    let mut site = Site::in_memory();
    let before = witness(&site.path("outside"));
    site.receive(&[special("a", libc::S_IFLNK, "../outside/canary"), Step::Leave(own(0o700))])
        .unwrap();
    let close = Step::Close { size: 1, attributes: own(0o666) };
    site.receive(&[open("a"), piece(0, 1, true), close, Step::Leave(own(0o700))]).unwrap();
    assert_eq!(witness(&site.path("outside")), before);
    let error = site.receiver.pass(&mut Replay(&[0xff; 8]), &Limits::default()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidData);
}

#[test]
fn a_pass_ends_at_its_limits_and_the_next_one_repairs_the_copy() {
    let mut site = Site::in_memory();
    fs::write(site.from.join("file"), "content").unwrap();
    let cancelled = Limits::default();
    cancelled.cancel.cancel();
    for (limits, kind) in [
        (cancelled, ErrorKind::Other),
        (Limits { deadline: Some(Instant::now()), ..Limits::default() }, ErrorKind::TimedOut),
        (Limits { free_bytes_min: u64::MAX, ..Limits::default() }, ErrorKind::StorageFull),
    ] {
        assert_eq!(site.local.pass(Pass::Early, &limits).unwrap_err().kind(), kind);
    }
    let deepest = (0..files::DEPTH_MAX).fold(site.from.clone(), |path, _| path.join("d"));
    fs::create_dir_all(&deepest).unwrap();
    site.finish();
    fs::create_dir(deepest.join("d")).unwrap();
    let error = site.local.pass(Pass::Early, &Limits::default()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
}

#[test]
fn a_mount_is_never_entered() {
    let top = Root::open(Path::new("/")).unwrap().top().unwrap();
    assert_eq!(files::child(&top, b"proc").unwrap_err().kind(), ErrorKind::Unsupported);
}

#[test]
fn a_huge_file_of_holes_costs_nothing() {
    let mut site = Site::new();
    let file = File::create(site.from.join("sparse")).unwrap();
    file.write_all_at(b"middle", 1 << 39).unwrap();
    file.set_len(1 << 40).unwrap();
    assert!(site.pass(Pass::Last).read_bytes <= 2 << 20);
    for copy in ["near/sparse", "far/sparse"] {
        let copy = File::open(site.path(copy)).unwrap();
        let mut middle = [0; 6];
        copy.read_exact_at(&mut middle, 1 << 39).unwrap();
        let meta = copy.metadata().unwrap();
        assert_eq!((&middle, meta.len(), meta.blocks() <= 4_096), (b"middle", 1 << 40, true));
    }
}

/// Takes a snapshot of every file below `root` for comparison. It uses plain path operations, and
/// shares no code with the mirror.
fn witness(root: &Path) -> BTreeMap<PathBuf, (String, Vec<u8>)> {
    let mut found = BTreeMap::new();
    let mut waiting = vec![PathBuf::new()];
    let mut first_names = BTreeMap::new();
    while let Some(name) = waiting.pop() {
        let path = root.join(&name);
        let meta = fs::symlink_metadata(&path).unwrap();
        let mut content = Vec::new();
        let mut holes = Vec::new();
        if meta.is_dir() {
            let start = waiting.len();
            waiting
                .extend(fs::read_dir(&path).unwrap().map(|it| name.join(it.unwrap().file_name())));
            waiting[start..].sort();
        } else if meta.is_file() {
            let file = File::open(&path).unwrap();
            let is_data =
                |at| nix::unistd::lseek(&file, at, nix::unistd::Whence::SeekData) == Ok(at);
            holes.extend((0..meta.len().cast_signed()).step_by(4_096).filter(|at| !is_data(*at)));
            // Don't compare holes on XFS, which reports preallocated space as data once it has been
            // read.
            if fstatfs(&file).unwrap().filesystem_type() == XFS_SUPER_MAGIC {
                holes.clear();
            }
            content = fs::read(&path).unwrap();
        } else if meta.is_symlink() {
            content = fs::read_link(&path).unwrap().as_os_str().as_bytes().to_vec();
        }
        let xattrs = XATTRS.map(|(name, _)| {
            let path = c_string(&path);
            let name = c_string(Path::new(name));
            let mut value = [0_u8; 64];
            // SAFETY: both are C strings, and the buffer has the length passed to the kernel.
            let length = unsafe {
                libc::lgetxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), 64)
            };
            usize::try_from(length).ok().map(|length| value[..length].to_vec())
        });
        let first = first_names.entry(meta.ino()).or_insert_with(|| name.clone());
        let owner =
            (meta.mode(), meta.uid(), meta.gid(), meta.rdev(), meta.mtime(), meta.mtime_nsec());
        let line = format!("{:?}", (owner, first, xattrs, holes));
        found.insert(name, (line, content));
    }
    found
}

fn c_string(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).unwrap()
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    /// Returns a random path. It uses few names, so that changes often hit the same file. All
    /// symlinks in the tree are dangling.
    fn path(&mut self, root: &Path) -> PathBuf {
        let names: [&[u8]; 4] = [b"a", b"b", b"c\n", b"\xff"];
        let mut path = root.to_owned();
        while path == root || (path.is_dir() && self.below(4) > 0) {
            path.push(path_of(names[self.below(4) as usize]));
        }
        path
    }

    /// Makes one random change. It often fails, because the change does not suit the file at the
    /// chosen path.
    fn change(&mut self, root: &Path) -> io::Result<()> {
        let path = self.path(root);
        let other = self.path(root);
        let any = if self.below(8) == 0 { root } else { &path };
        let file = || match fs::symlink_metadata(&path) {
            Ok(meta) if !meta.is_file() => Err(io::Error::from(ErrorKind::InvalidInput)),
            _ => File::options().write(true).create(true).truncate(false).open(&path),
        };
        match self.below(17) {
            0..=2 => fs::create_dir(&path),
            3..=5 => {
                let data = vec![self.below(3) as u8; self.below(2 * PIECE) as usize];
                file()?.write_all_at(&data, self.below(6 * PIECE))
            }
            6 => file()?.set_len(self.below(4 * PIECE)),
            7 => crate::remove_tree(&path),
            8 => fs::rename(&path, other),
            9 | 10 => fs::hard_link(&path, other),
            11 => symlink(format!("nowhere/{}", self.below(3)), &path),
            12 => {
                let kind =
                    [SFlag::S_IFIFO, SFlag::S_IFSOCK, SFlag::S_IFCHR][self.below(3) as usize];
                Ok(mknod(&path, kind, Mode::S_IRWXU, self.below(300))?)
            }
            13 => lchown(any, Some(self.below(3) as u32), Some(self.below(3) as u32)),
            14 => fs::set_permissions(
                any,
                fs::Permissions::from_mode(self.below(0o10_000) as u32 | 0o700),
            ),
            _ => {
                let (name, hex) = XATTRS[self.below(5) as usize];
                let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
                let value: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
                let path = c_string(any);
                let name = c_string(Path::new(name));
                // SAFETY: both are C strings, and `value` is readable for its length.
                unsafe {
                    libc::lsetxattr(
                        path.as_ptr(),
                        name.as_ptr(),
                        value.as_ptr().cast(),
                        value.len(),
                        0,
                    )
                };
                Ok(())
            }
        }
    }
}
