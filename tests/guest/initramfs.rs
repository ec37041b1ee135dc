//! The guest's initramfs: this program, the modules that it needs to mount the host machine's
//! files, and the plan.

use std::path::{Path, PathBuf};

/// Lists the modules to load, in order.
pub(crate) const MODULES_PATH: &str = "/modules";

const DIRECTORY: u32 = 0o040_755;
const FILE: u32 = 0o100_755;

/// A cpio archive in the form `newc`, the one that the kernel unpacks.
#[derive(Debug, Default)]
pub(crate) struct Archive {
    bytes: Vec<u8>,
    entries: u32,
}

impl Archive {
    pub(crate) fn directory(&mut self, name: &str) {
        self.entry(name, DIRECTORY, &[]);
    }

    pub(crate) fn file(&mut self, name: &str, data: &[u8]) {
        self.entry(name, FILE, data);
    }

    /// The whole archive.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.entry("TRAILER!!!", 0, &[]);
        self.bytes
    }

    fn entry(&mut self, name: &str, mode: u32, data: &[u8]) {
        self.entries += 1;
        let bytes = data.len() as u32;
        let name_bytes = name.len() as u32 + 1;
        // Inode, mode, owner, group, links, time, size, device and its kind twice, length of the
        // name, checksum.
        let fields = [self.entries, mode, 0, 0, 1, 0, bytes, 0, 0, 0, 0, name_bytes, 0];
        self.bytes.extend(b"070701");
        for field in fields {
            self.bytes.extend(format!("{field:08x}").bytes());
        }
        self.bytes.extend(name.bytes());
        self.bytes.push(0);
        self.align();
        self.bytes.extend(data);
        self.align();
    }

    fn align(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }
}

/// Builds the guest's initramfs from the program `init`, the kernel modules and the plan.
pub(crate) fn build(init: &Path, modules: &[PathBuf], plan: &str) -> std::io::Result<Vec<u8>> {
    let mut archive = Archive::default();
    for dir in ["dev", "proc", "sys", "lower", "memory", "root", "module"] {
        archive.directory(dir);
    }
    archive.file("init", &std::fs::read(init)?);
    archive.file(super::plan::PATH.trim_start_matches('/'), plan.as_bytes());
    let mut list = String::new();
    for (number, path) in modules.iter().enumerate() {
        let name = format!("module/{number}");
        archive.file(&name, &std::fs::read(path)?);
        list.push_str(&format!("/{name}\n"));
    }
    archive.file(MODULES_PATH.trim_start_matches('/'), list.as_bytes());
    Ok(archive.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_aligned_and_end_with_the_trailer() {
        let mut archive = Archive::default();
        archive.directory("dev");
        archive.file("init", b"12345");
        let bytes = archive.finish();
        assert_eq!(bytes.len() % 4, 0);
        // 110 bytes of header, then the name with its zero, then the data at a multiple of four.
        assert_eq!(&bytes[..14], b"07070100000001");
        let second = (110 + 4_usize).next_multiple_of(4);
        assert_eq!(&bytes[second + 110..][..5], b"init\0");
        let data = second + (110 + 5_usize).next_multiple_of(4);
        assert_eq!(&bytes[data..][..5], b"12345");
        assert!(bytes[data + 8..].starts_with(b"070701"));
        assert!(bytes.windows(11).any(|name| name == b"TRAILER!!!\0"));
    }
}
