//! Tracks the requests in progress, in memory and in a file, so that the next daemon can record
//! them after a crash.
//!
//! Most requests finish immediately. Tracking them here instead of in a journal means that each of
//! them needs only a single journal record.

use super::record::{Record, line};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

const FILE_NAME: &str = "open.jsonl";
/// The file of open requests is rewritten once it has this many more lines than there are open
/// requests.
const SPARE_LINES_MAX: usize = 1_024;

/// The requests in progress, and their file. Each line of the file is a request's number with its
/// newest record, or with `null` once the request has ended.
pub(super) struct OpenRequests {
    directory: PathBuf,
    /// The open requests by number, each with the time at which it began.
    requests: BTreeMap<u64, (Instant, Record)>,
    /// The file and its number of lines. It is `None` initially, and after a failure.
    file: Option<(File, usize)>,
}

impl OpenRequests {
    /// Opens the file, and also returns the requests that the previous daemon left unfinished.
    pub(super) fn recover(directory: &Path) -> (Self, Vec<Record>) {
        let bytes = fs::read(directory.join(FILE_NAME)).unwrap_or_default();
        let lines = bytes.split(|byte| *byte == b'\n');
        let newest: BTreeMap<u64, Option<Record>> = lines
            .filter_map(|line| serde_json::from_slice::<(u64, Option<Record>)>(line).ok())
            .collect();
        let open = Self { directory: directory.to_owned(), requests: BTreeMap::new(), file: None };
        (open, newest.into_values().flatten().collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Records a new request, or updates an open one.
    pub(super) fn note(&mut self, number: u64, mut record: Record) -> io::Result<()> {
        let known = self.requests.get(&number);
        let since = known.map_or_else(Instant::now, |(since, _)| *since);
        record.begun = record.begun.or(known.and_then(|(_, before)| before.begun));
        let line = line(&(number, &record));
        self.requests.insert(number, (since, record));
        self.append(&line)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Record> {
        self.requests.get(&number).map(|(_, record)| record)
    }

    pub(super) fn close(&mut self, number: u64) -> io::Result<()> {
        self.requests.remove(&number);
        self.append(&line(&(number, None::<Record>)))
    }

    /// Returns the requests that began before `limit`, and whose start has not been written to a
    /// journal yet.
    pub(super) fn untold(&self, limit: Instant) -> Vec<(u64, Record)> {
        let all = self.requests.iter();
        let untold = all.filter(|(_, (since, record))| *since <= limit && record.begun.is_none());
        untold.map(|(number, (_, record))| (*number, record.clone())).collect()
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |(file, _)| file.sync_data())
    }

    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        match self.file.take() {
            Some((mut file, lines)) if lines < 2 * self.requests.len() + SPARE_LINES_MAX => {
                file.write_all(line)?;
                self.file = Some((file, lines + 1));
                Ok(())
            }
            _ => self.rewrite(),
        }
    }

    /// Rewrites the file so that it contains only the open requests.
    pub(super) fn rewrite(&mut self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let lines = self.requests.iter().flat_map(|(number, (_, record))| line(&(number, record)));
        let (path, next) = (self.directory.join(FILE_NAME), self.directory.join("open.next"));
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
        file.write_all(&lines.collect::<Vec<_>>())?;
        fs::rename(next, path)?;
        self.file = Some((file, self.requests.len()));
        Ok(())
    }
}
