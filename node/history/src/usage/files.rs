//! The samples of usage in the files of [`crate::day`]. Everything here blocks.

use super::sample::{Sample, Subject, Values};
use crate::day::{self, Rows};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Total size limit of the files. It fits one day of about 300 containers. With more containers,
/// the oldest hours are deleted early.
const USAGE_BYTES_MAX: u64 = 64 << 20;

/// One sample as it is stored. The last two fields together form a [`Rows`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Frame {
    at_s: u64,
    period_s: u32,
    machine: Values,
    new_subjects: Vec<Arc<Subject>>,
    containers: Vec<(usize, Values)>,
}

/// Appends samples, and removes old ones.
pub(super) struct Writer(day::Writer<Subject>);

impl Writer {
    pub(super) const fn new(dir: PathBuf) -> Self {
        Self(day::Writer::new(dir, USAGE_BYTES_MAX))
    }

    pub(super) fn append(&mut self, sample: &Sample) -> io::Result<()> {
        let Sample { at_s, period_s, machine, .. } = *sample;
        self.0.append(at_s, &sample.containers, |Rows { new_subjects, values }| Frame {
            at_s,
            period_s,
            machine,
            new_subjects,
            containers: values,
        })
    }
}

/// Visits the samples in every file that may contain samples between the two times. Unreadable data
/// is skipped.
pub(super) fn read(dir: &Path, from_s: u64, to_s: u64, visit: &mut dyn FnMut(&Sample)) {
    day::read(dir, (from_s, to_s), |frame: Frame, known: &mut Vec<Arc<Subject>>| {
        let Frame { at_s, period_s, machine, new_subjects, containers } = frame;
        let containers = Rows { new_subjects, values: containers }.resolve(known);
        visit(&Sample { at_s, period_s, machine, containers });
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::day::{BLOCK_BYTES, FILE_BYTES_MAX, files};
    use std::fs;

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
            let mut writer = Writer(day::Writer::new(dir.path().to_owned(), bytes_max));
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
}
