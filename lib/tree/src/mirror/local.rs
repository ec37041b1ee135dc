//! Copy passes between two directories on this machine. Bytes are compared directly, which is
//! faster than hashing them.

use super::known::Directory;
use super::pass::{Limits, Pass, Summary};
use super::reader::{self, Target};
use super::step::{Digest, HashFunction, Step};
use super::writer::Writer;
use std::fs::File;
use std::io;
use std::path::PathBuf;

/// A copy on this machine. It shares blocks with its source where the file system has reflinks.
#[derive(Debug)]
pub struct Local {
    from: PathBuf,
    to: PathBuf,
    is_durable: bool,
    known: Directory,
}

impl Local {
    /// `from` and `to` are existing directories, and their paths are trusted. Each pass ends with a
    /// sync.
    pub fn new(from: PathBuf, to: PathBuf) -> Self {
        Self { from, to, is_durable: true, known: Directory::new() }
    }

    /// Creates a copy that need not survive a power failure, and so is never synced.
    pub fn scratch(from: PathBuf, to: PathBuf) -> Self {
        Self { is_durable: false, ..Self::new(from, to) }
    }

    /// Brings the copy up to date. The first pass, and one after an error, copy every file.
    pub fn pass(&mut self, pass: Pass, limits: &Limits) -> io::Result<Summary> {
        let known = std::mem::take(&mut self.known);
        let mut writer = Writer::new(&self.to, self.is_durable, limits)?;
        let (known, summary) = reader::read(&self.from, known, &mut writer, pass, limits)?;
        self.known = known;
        Ok(summary)
    }
}

impl Target for Writer<'_> {
    fn step(&mut self, step: Step) -> io::Result<()> {
        Writer::step(self, step, &[], HashFunction::Blake3)
    }

    fn piece(
        &mut self,
        offset: u64,
        data: &[u8],
        _: &[Digest],
    ) -> io::Result<(bool, Option<Digest>)> {
        Ok((self.repair(offset, data)?, None))
    }

    fn share(&mut self, source: &File, size: u64) -> io::Result<bool> {
        Writer::share(self, source, size)
    }
}
