//! The samples on disk. Everything here blocks.
//!
//! A file is named by the time of its first sample, and holds at most an hour. It is a row of frames, each with its length
//! in four bytes before it. Nothing is synced, and no file is appended to after a restart or a failed write. So damage
//! can only be at the end of a file, and a reader stops there.

use super::sample::{Sample, Subject, Values};
use serde::{Deserialize, Serialize};
use shoal_model::codec;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How long samples are kept.
pub const KEEP_S: u32 = 24 * 3_600;
/// Bytes of all files. That holds a day of about 300 containers; with more, the oldest hours go early.
const USAGE_BYTES_MAX: u64 = 64 << 20;
const FILE_SPAN_S: u64 = 3_600;
const FILE_BYTES_MAX: u64 = 2 << 20;
/// A file takes at least one block, so a daemon that restarts all day can't make more than a bounded number.
const BLOCK_BYTES: u64 = 4_096;

/// One sample. A container is described once in a file, and later frames refer to it by its place in that order.
#[derive(Serialize, Deserialize)]
struct Frame {
    at_s: u64,
    period_s: u32,
    machine: Values,
    new_subjects: Vec<Arc<Subject>>,
    containers: Vec<(usize, Values)>,
}

/// Appends samples, and removes old ones.
pub(super) struct Writer {
    dir: PathBuf,
    bytes_max: u64,
    open: Option<OpenFile>,
}

struct OpenFile {
    file: File,
    start_s: u64,
    bytes: u64,
    subjects: BTreeMap<Arc<Subject>, usize>,
}

impl Writer {
    pub(super) const fn new(dir: PathBuf) -> Self {
        Self { dir, bytes_max: USAGE_BYTES_MAX, open: None }
    }

    /// After an error the sample is lost, and the next one begins a new file.
    pub(super) fn append(&mut self, sample: &Sample) -> io::Result<()> {
        let fits = |open: &OpenFile| {
            let span = open.start_s..open.start_s + FILE_SPAN_S;
            open.bytes < FILE_BYTES_MAX && span.contains(&sample.at_s)
        };
        let mut open = match self.open.take().filter(fits) {
            Some(open) => open,
            None => self.begin(sample.at_s)?,
        };
        if let Err(err) = open.append(sample) {
            if open.bytes == 0 {
                // A full disk must not be left with an empty file for each period.
                fs::remove_file(self.dir.join(open.start_s.to_string()))?;
            }
            return Err(err);
        }
        self.open = Some(open);
        Ok(())
    }

    fn begin(&self, start_s: u64) -> io::Result<OpenFile> {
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
        Ok(OpenFile { file, start_s, bytes: 0, subjects: BTreeMap::new() })
    }
}

impl OpenFile {
    fn append(&mut self, sample: &Sample) -> io::Result<()> {
        let mut new_subjects = Vec::new();
        let mut containers = Vec::new();
        for (subject, values) in &sample.containers {
            let next = self.subjects.len();
            let place = *self.subjects.entry(Arc::clone(subject)).or_insert(next);
            new_subjects.extend((place == next).then(|| Arc::clone(subject)));
            containers.push((place, *values));
        }
        let Sample { at_s, period_s, machine, .. } = *sample;
        let frame = Frame { at_s, period_s, machine, new_subjects, containers };
        let body = codec::encode(&frame).map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.file.write_all(&[&length.to_le_bytes()[..], &body[..]].concat())?;
        self.bytes += u64::from(length) + 4;
        Ok(())
    }
}

/// The files with the times of their first samples, oldest first.
fn files(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let named =
        |entry: fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()));
    let mut files: Vec<_> = fs::read_dir(dir)?.flatten().filter_map(named).collect();
    files.sort();
    Ok(files)
}

/// Visits the samples of the files that may have some between the two times. What can't be read is left out.
pub(super) fn read(dir: &Path, from_s: u64, to_s: u64, visit: &mut dyn FnMut(&Sample)) {
    for (first_s, path) in files(dir).unwrap_or_default() {
        if first_s > to_s || first_s.saturating_add(FILE_SPAN_S) < from_s {
            continue;
        }
        let mut bytes = Vec::new();
        let read = |file: File| file.take(2 * FILE_BYTES_MAX).read_to_end(&mut bytes);
        if let Err(err) = File::open(&path).and_then(read) {
            tracing::debug!(%err, path = %path.display(), "failed to read a history of usage");
        }
        read_frames(&bytes, visit);
    }
}

fn read_frames(mut bytes: &[u8], visit: &mut dyn FnMut(&Sample)) {
    let mut subjects: Vec<Arc<Subject>> = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk()
        && let Some((body, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)
        && let Ok(Frame { at_s, period_s, machine, new_subjects, containers }) = codec::decode(body)
    {
        subjects.extend(new_subjects);
        let named = |(place, values): (usize, _)| Some((Arc::clone(subjects.get(place)?), values));
        let containers = containers.into_iter().filter_map(named).collect();
        visit(&Sample { at_s, period_s, machine, containers });
        bytes = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at_s: u64, names: &[&str]) -> Sample {
        let values = Values { memory_bytes: at_s, ..Values::default() };
        let containers = names.iter().map(|name| (Subject::named(name), values)).collect();
        Sample { at_s, period_s: 10, machine: values, containers }
    }

    fn all(dir: &Path) -> Vec<Sample> {
        let mut found = Vec::new();
        read(dir, 0, u64::MAX, &mut |sample| found.push(sample.clone()));
        found
    }

    #[test]
    fn a_file_that_is_cut_anywhere_keeps_its_whole_samples_and_those_of_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let samples = [sample(10, &["a"]), sample(20, &["b", "a"]), sample(30, &["b"])];
        let mut writer = Writer::new(dir.path().to_owned());
        writer.append(&samples[0]).unwrap();
        let first = fs::read(dir.path().join("10")).unwrap().len();
        writer.append(&samples[1]).unwrap();
        Writer::new(dir.path().to_owned()).append(&samples[2]).unwrap();
        assert_eq!(all(dir.path()), samples);
        let whole = fs::read(dir.path().join("10")).unwrap();
        for length in first..whole.len() {
            fs::write(dir.path().join("10"), &whole[..length]).unwrap();
            assert_eq!(all(dir.path()), [samples[0].clone(), samples[2].clone()]);
        }
        for place in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[place] ^= 0xff;
            fs::write(dir.path().join("10"), damaged).unwrap();
            assert_eq!(all(dir.path()).last(), samples.last());
        }
    }

    #[test]
    fn a_day_is_kept_unless_the_bytes_run_out_first() {
        for (bytes_max, hours_kept) in
            [(USAGE_BYTES_MAX, 26), (FILE_BYTES_MAX + 3 * BLOCK_BYTES, 4)]
        {
            let dir = tempfile::tempdir().unwrap();
            let mut writer = Writer { bytes_max, ..Writer::new(dir.path().to_owned()) };
            (0..50).for_each(|hour| writer.append(&sample(hour * 3_600, &["a"])).unwrap());
            let hours: Vec<_> = all(dir.path()).iter().map(|it| it.at_s / 3_600).collect();
            assert_eq!(hours, Vec::from_iter(50 - hours_kept..50));
        }
    }

    #[test]
    fn a_full_disk_loses_its_samples_and_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/dev/full", dir.path().join("10")).unwrap();
        let mut writer = Writer::new(dir.path().to_owned());
        assert!(writer.append(&sample(10, &["a"])).is_err());
        writer.append(&sample(20, &["a"])).unwrap();
        assert_eq!(files(dir.path()).unwrap().len(), 1);
        assert_eq!(all(dir.path()), [sample(20, &["a"])]);
    }

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("usage", &[message::<Frame>("Frame")]);
    }
}
