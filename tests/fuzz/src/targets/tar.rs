//! Tar archives: reading, writing them again, and unpacking them as a layer and as `cp` does.

use super::target::{Target, fingerprint};
use shoal_tree::unpack::{UnpackLimits, unpack};
use shoal_tree::{Clash, Entry, Extractor, Kind, Root, TarReader, TarWriter, read_archive};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

pub(super) const TARGET: Target = Target {
    name: "tar",
    run,
    seeds,
    words: "../ ./ // host/ outside/ canary .wh. .wh..wh..opq ustar path= linkpath= size= mtime= uid= \
            GNU.sparse.map= GNU.sparse.size= GNU.sparse.offset= GNU.sparse.numbytes= SCHILY.xattr.",
};

const BLOCK_BYTES: usize = 512;
/// Limits on unpacking, so that a compressed archive can't make the fuzz target fill the memory.
const LIMITS: UnpackLimits =
    UnpackLimits { entries_max: 64, file_bytes_max: 1 << 20, total_bytes_max: 64 << 20 };

/// Entries with their data.
type Entries = Vec<(Entry, Vec<u8>)>;

fn run(input: &[u8]) {
    let archive = with_checksums(input);
    let entries = read(&archive);
    if entries.is_empty() {
        return;
    }
    // Prepend a fixed entry, because an archive begins with its first entry's name, which must not
    // look like the magic number of a compression format.
    let again = read(&[written(&[link("first", Kind::Symlink, b"a")]), written(&entries)].concat());
    assert_eq!(summary(&again[1..]), summary(&entries), "writing changed the archive");
    stays_inside(&archive);
}

/// Sets a valid checksum in each block that looks like a tar header, because a fuzzer can't guess
/// checksums.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    let (blocks, _) = archive.as_chunks_mut::<BLOCK_BYTES>();
    for block in blocks.iter_mut().filter(|block| &block[257..262] == b"ustar") {
        block[148..156].fill(b' ');
        let sum: u32 = block.iter().copied().map(u32::from).sum();
        block[148..156].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    }
    archive
}

/// The entries up to the first error.
fn read(mut archive: &[u8]) -> Entries {
    let mut entries = Entries::new();
    drop(read_archive(&mut archive, &mut |entry, data| {
        if entry.size > LIMITS.file_bytes_max || entries.len() as u64 == LIMITS.entries_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut bytes = Vec::new();
        data.read_to_end(&mut bytes)?;
        assert_eq!(bytes.len() as u64, entry.stored_bytes());
        entries.push((entry, bytes));
        Ok(())
    }));
    entries
}

fn written(entries: &[(Entry, Vec<u8>)]) -> Vec<u8> {
    let mut writer = TarWriter(Vec::new());
    for (entry, data) in entries {
        writer.put(entry.clone(), &mut &data[..]).expect("what was read can be written");
    }
    writer.0
}

/// Returns the entries without the details that the writer changes: it rounds times, and ends a
/// directory's name with a slash.
fn summary(entries: &[(Entry, Vec<u8>)]) -> Vec<(String, &[u8])> {
    let line = |entry: &Entry| {
        let path = entry.path.strip_suffix(b"/").unwrap_or(&entry.path).to_vec();
        format!("{:?}", Entry { path, mtime: (0, 0), ..entry.clone() })
    };
    entries.iter().map(|(entry, data)| (line(entry), &data[..])).collect()
}

/// Unpacks beside the directory `outside`, which an archive could reach as `../outside`, or by the
/// absolute link `host`.
fn stays_inside(archive: &[u8]) {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let [outside, layer, copy] = ["outside", "layer", "copy"].map(|name| scratch.path().join(name));
    [&outside, &layer, &copy].iter().for_each(|dir| std::fs::create_dir(dir).expect("mkdir"));
    std::fs::write(outside.join("canary"), "alive").expect("a file");
    let watched = [scratch.path(), &outside, &outside.join("canary")];
    let before = watched.map(fingerprint);

    let host = link("host", Kind::Symlink, outside.as_os_str().as_bytes());
    let archive = [&written(&[host]), archive].concat();
    drop(unpack(&mut TarReader::new(&archive[..]), &layer, &LIMITS));
    let root = Root::open(&copy).expect("a directory");
    let clash = [Clash::Refuse, Clash::Replace, Clash::KeepLinks][archive.len() % 3];
    let mut extractor = Extractor::new(&root, Path::new("/"), clash);
    for (entry, data) in read(&archive) {
        drop(extractor.put(entry, &mut &data[..]));
    }
    drop(extractor.finish());

    assert_eq!(watched.map(fingerprint), before, "the archive wrote outside of its root");
    shoal_tree::remove_tree(scratch.path()).expect("what was unpacked can be removed");
}

fn link(path: &str, kind: Kind, target: &[u8]) -> (Entry, Vec<u8>) {
    (Entry { link: target.to_vec(), ..Entry::new(path, kind, 0o777) }, Vec::new())
}

fn seeds() -> Vec<Vec<u8>> {
    let file =
        |path: &str| (Entry { size: 2, ..Entry::new(path, Kind::File, 0o644) }, b"hi".into());
    let empty = |path: &str, kind| (Entry::new(path, kind, 0o755), Vec::new());
    let mut sparse = file("sparse");
    let mut marked = file(&"long/".repeat(30)[..149]);
    (sparse.0.size, sparse.0.sparse) = (9_000, Some(vec![(10, 1), (5_000, 1)]));
    marked.0.xattrs.push((b"user.a".into(), b"b".into()));
    let up = link("up", Kind::Symlink, b"../outside");
    let archives = [
        vec![empty("./", Kind::Directory), empty("a/", Kind::Directory), file("a/b"), file("a")],
        vec![file("a"), link("b", Kind::HardLink, b"a"), link("c", Kind::HardLink, b"lower")],
        vec![file("../outside/canary")],
        vec![file("host/canary"), link("a", Kind::HardLink, b"host/canary")],
        vec![up.clone(), file("up/new"), empty("up/", Kind::Directory)],
        vec![up, file("up/.wh.canary"), file("up/.wh..wh..opq")],
        vec![link("a", Kind::Symlink, b"../outside/canary"), empty("a", Kind::Fifo), file("a")],
        vec![empty("c", Kind::CharDevice), empty("b", Kind::BlockDevice)],
        vec![sparse, marked],
    ];
    let mut seeds: Vec<_> = archives.iter().map(|entries| written(entries)).collect();
    // GNU's long names and sparse files, which the writer never makes.
    for (kind, entries) in [(b'L', [file("a"), file("b")]), (b'S', [file("a"), file("b")])] {
        let mut archive = written(&entries);
        archive[156] = kind;
        archive[257..265].copy_from_slice(b"ustar  \0");
        // One piece at offset 0 with 2 bytes, in a file of 7.
        (archive[386], archive[398], archive[483]) = (b'0', b'2', b'7');
        seeds.push(archive);
    }
    seeds
}
