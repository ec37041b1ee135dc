//! Stores one day of samples on disk, and schedules when samples are taken. All functions except
//! [`next_tick`] block.
//!
//! A file is named after the time of its first sample, and holds at most one hour. It is a sequence
//! of frames, each prefixed with its length in four bytes. Nothing is synced, and no file is
//! appended to after a restart or a failed write. Damage can therefore only be at the end of a
//! file, and a reader stops there.

use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_model::codec;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// How long samples are kept.
pub const KEEP_S: u32 = 24 * 3_600;
const FILE_SPAN_S: u64 = 3_600;
pub(crate) const FILE_BYTES_MAX: u64 = 2 << 20;
/// Each file counts as at least this size, one disk block. That bounds the number of files, even if
/// the daemon restarts all day.
pub(crate) const BLOCK_BYTES: u64 = 4_096;

/// Appends samples about subjects of the type `S`, and removes old ones.
pub(crate) struct Writer<S> {
    dir: PathBuf,
    bytes_max: u64,
    open: Option<OpenFile<S>>,
}

struct OpenFile<S> {
    file: File,
    start_s: u64,
    bytes: u64,
    places: BTreeMap<Arc<S>, usize>,
}

/// The values of one frame. Each subject is described only once per file, and later frames refer to
/// it by its index in order of first appearance.
pub(crate) struct Rows<S, V> {
    pub(crate) new_subjects: Vec<Arc<S>>,
    pub(crate) values: Vec<(usize, V)>,
}

impl<S: Ord> Writer<S> {
    /// Creates a writer. If all files together exceed `bytes_max`, the oldest hours are deleted
    /// early.
    pub(crate) const fn new(dir: PathBuf, bytes_max: u64) -> Self {
        Self { dir, bytes_max, open: None }
    }

    /// Writes the frame that `frame` builds from the values. After an error that frame is lost, and
    /// the next frame starts a new file.
    pub(crate) fn append<V: Copy, F: Serialize>(
        &mut self,
        at_s: u64,
        values: &[(Arc<S>, V)],
        frame: impl FnOnce(Rows<S, V>) -> F,
    ) -> io::Result<()> {
        let fits = |open: &OpenFile<S>| {
            let span = open.start_s..open.start_s + FILE_SPAN_S;
            open.bytes < FILE_BYTES_MAX && span.contains(&at_s)
        };
        let mut open = match self.open.take().filter(fits) {
            Some(open) => open,
            None => self.begin(at_s)?,
        };
        let frame = frame(open.rows(values));
        if let Err(err) = open.append(&frame) {
            if open.bytes == 0 {
                // The file is removed, because a full disk would otherwise accumulate an empty file
                // for each period.
                fs::remove_file(self.dir.join(open.start_s.to_string()))?;
            }
            return Err(err);
        }
        self.open = Some(open);
        Ok(())
    }

    fn begin(&self, start_s: u64) -> io::Result<OpenFile<S>> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let mut bytes = FILE_BYTES_MAX;
        for (first_s, path) in files(&self.dir)?.into_iter().rev() {
            bytes += fs::metadata(&path).map_or(0, |file| file.len()).max(BLOCK_BYTES);
            let is_old = first_s.saturating_add(FILE_SPAN_S + u64::from(KEEP_S)) < start_s;
            if is_old || bytes > self.bytes_max {
                fs::remove_file(path)?;
            }
        }
        let file = File::create(self.dir.join(start_s.to_string()))?;
        Ok(OpenFile { file, start_s, bytes: 0, places: BTreeMap::new() })
    }
}

impl<S: Ord> OpenFile<S> {
    fn rows<V: Copy>(&mut self, values: &[(Arc<S>, V)]) -> Rows<S, V> {
        let mut rows = Rows { new_subjects: Vec::new(), values: Vec::new() };
        for (subject, value) in values {
            let next = self.places.len();
            let place = *self.places.entry(Arc::clone(subject)).or_insert(next);
            rows.new_subjects.extend((place == next).then(|| Arc::clone(subject)));
            rows.values.push((place, *value));
        }
        rows
    }

    fn append(&mut self, frame: &impl Serialize) -> io::Result<()> {
        let body = codec::encode(frame).map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.file.write_all(&[&length.to_le_bytes()[..], &body[..]].concat())?;
        self.bytes += u64::from(length) + 4;
        Ok(())
    }
}

impl<S, V> Rows<S, V> {
    /// Returns the values with their subjects. `known` contains the subjects from the file's
    /// earlier frames, and new subjects are added to it.
    pub(crate) fn resolve(self, known: &mut Vec<Arc<S>>) -> Vec<(Arc<S>, V)> {
        known.extend(self.new_subjects);
        let named = |(place, value): (usize, V)| Some((Arc::clone(known.get(place)?), value));
        self.values.into_iter().filter_map(named).collect()
    }
}

/// The files with the times of their first samples, oldest first.
pub(crate) fn files(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let named =
        |entry: fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()));
    let mut files: Vec<_> = fs::read_dir(dir)?.flatten().filter_map(named).collect();
    files.sort();
    Ok(files)
}

/// Visits the frames in the files that may have samples between the two times. Each frame comes
/// with the subjects to pass to [`Rows::resolve`]. Unreadable data is skipped.
pub(crate) fn read<S, F: DeserializeOwned>(
    dir: &Path,
    (from_s, to_s): (u64, u64),
    mut visit: impl FnMut(F, &mut Vec<Arc<S>>),
) {
    for (first_s, path) in files(dir).unwrap_or_default() {
        if first_s > to_s || first_s.saturating_add(FILE_SPAN_S) < from_s {
            continue;
        }
        let mut bytes = Vec::new();
        let read = |file: File| file.take(2 * FILE_BYTES_MAX).read_to_end(&mut bytes);
        if let Err(err) = File::open(&path).and_then(read) {
            tracing::debug!(%err, path = %path.display(), "failed to read a history file");
        }
        let mut known = Vec::new();
        let mut unread = &bytes[..];
        while let Some((length, rest)) = unread.split_first_chunk()
            && let Some((body, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)
            && let Ok(frame) = codec::decode(body)
        {
            visit(frame, &mut known);
            unread = rest;
        }
    }
}

/// Waits until the wall clock reaches the next multiple of the period, and returns that time. All
/// nodes therefore take their samples for a step at the same moment, so that a sum over the nodes
/// does not dip at the latest step.
pub(crate) async fn next_tick(period_s: u64) -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    // The next tick is at least half a period away. A sample taken too soon after a late one, or
    // after the clock was set back, would measure only noise.
    let at_s = ((now + Duration::from_secs(period_s) / 2).as_secs() / period_s + 1) * period_s;
    tokio::time::sleep(Duration::from_secs(at_s).saturating_sub(now)).await;
    at_s
}
