//! Odd archives that Go's `archive/tar` reads. Each expectation is what that reader finds.

use crate::fixture::Tar;
use shoal_tree::{Entry, read_archive};
use std::io;
use tar::EntryType;

#[test]
fn an_archive_may_end_anywhere_after_the_data_of_a_file() {
    let tar = Tar::new().file("f", b"data").finish();
    for end in [516, 517, 1023, 1024, 1536] {
        assert_eq!(read(&tar[..end]).unwrap()[0].1, b"data", "{end}");
    }
    for end in [100, 512, 515, 1025] {
        assert!(read(&tar[..end]).is_err(), "{end}");
    }
}

#[test]
fn numbers_have_many_forms() {
    assert_eq!(patched(&[(108, b"\x00\x00 17 \x00\x00")]).uid, 0o17);
    assert_eq!(patched(&[(108, b"\xff\xff\xff\xff\xff\xff\xff\xfe")]).uid, u32::MAX - 1);
    assert_eq!(patched(&[(100, &[0xff; 8])]).mode, 0o7777);
    assert_eq!(patched(&[(156, b"3"), (329, b"\x80\0\0\0\0\0\0\x05")]).device, (5, 0));
    assert_eq!(with_pax(&[("uid", b"+7"), ("gid", b""), ("mtime", b""), ("size", b"")]).uid, 7);

    let mut tar = Tar::new().file("é", b"").finish();
    sign(&mut tar, |byte| byte.cast_signed().into());
    assert_eq!(read(&tar).unwrap()[0].0.path, "é".as_bytes());
}

#[test]
fn names_have_many_forms() {
    assert_eq!(patched(&[(257, b"ustar\0\0\0"), (345, b"dir")]).path, b"dir/f");
    assert_eq!(patched(&[(345, b"dir")]).path, b"dir/f");
    assert_eq!(patched(&[(345, b"00000000001\0")]).path, b"f");
    let star = patched(&[(257, b"ustar\x0000"), (345, &[b'1'; 140]), (508, b"tar\0")]);
    assert_eq!(star.path.len(), 133);
    assert_eq!(with_pax(&[("path", b"")]).path, b"f");
    assert_eq!(with_pax(&[("GNU.sparse.major", b"9"), ("GNU.sparse.name", b"x")]).path, b"f");

    let long = Tar::header(EntryType::GNULongName, 0);
    let tar = Tar::new().pax(&[("path", b"pax")]).raw(long, "", "", b"long\0rest");
    assert_eq!(read(&tar.file("f", b"").finish()).unwrap()[0].0.path, b"long");
    let tar = Tar::new().file("dir/", b"data").file("next", b"").finish();
    assert_eq!(read(&tar).unwrap()[1].0.path, b"next");
}

fn read(mut tar: &[u8]) -> io::Result<Vec<(Entry, Vec<u8>)>> {
    let mut entries = Vec::new();
    read_archive(&mut tar, &mut |entry, data| {
        let mut bytes = Vec::new();
        data.read_to_end(&mut bytes).map(|_| entries.push((entry, bytes)))
    })?;
    Ok(entries)
}

/// Parses a GNU tar entry for the empty file `f`, after overwriting its header at each of these
/// offsets with the given bytes.
fn patched(patches: &[(usize, &[u8])]) -> Entry {
    let mut tar = Tar::new().file("f", b"").finish();
    for (at, bytes) in patches {
        tar[*at..][..bytes.len()].copy_from_slice(bytes);
    }
    sign(&mut tar, i32::from);
    read(&tar).unwrap().remove(0).0
}

fn with_pax(records: &[(&str, &[u8])]) -> Entry {
    read(&Tar::new().pax(records).file("f", b"").finish()).unwrap().remove(0).0
}

/// Writes the checksum of the first header.
fn sign(tar: &mut [u8], value: fn(u8) -> i32) {
    tar[148..156].fill(b' ');
    let sum: i32 = tar[..512].iter().copied().map(value).sum();
    tar[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
}
