//! The records on disk. All calls block.
//!
//! Each route has a file `DAY-HASH.jsonl` for each day, with one record and its checksum on each
//! line. A file that grows too large is downsampled, which affects no other route and no other day.

use crate::day::BLOCK_BYTES;
use crate::lane::{checked, with_checksum};
use shoal_atomic_file::{Durability, state};
use shoal_model::route::failed_requests::{
    ANSWER_RECORDS_MAX, FailedRequest, KEEP, ReadFailedRequests, thin,
};
use shoal_model::{ServiceId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const DAY_S: i64 = 24 * 3_600;
/// A file that exceeds this size loses half of its records. This size corresponds to about 3,000
/// records.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of records appended to one file at a time, so that a flood of failures does not
/// keep the disk busy.
const APPENDED_RECORDS_MAX: usize = 100;
/// The maximum number of records that wait to be written to disk, or that a query holds in memory.
const HELD_RECORDS_MAX: usize = 4_096;

/// The routes that have the option `hide-paths`, each as its service and its `HOST[/PATH]`.
pub type HidingRoutes = BTreeSet<(ServiceId, String)>;

pub(super) struct Files {
    dir: PathBuf,
    bytes_max: u64,
    /// The records that could not be written yet. They are kept, because requests are likely to
    /// fail just when the disk is full.
    unwritten: Vec<FailedRequest>,
    /// How many bytes may be appended before the size of the files is measured again.
    space_bytes: u64,
    pruned_day: Option<i64>,
    hiding: HidingRoutes,
}

struct DayFile {
    day: i64,
    route_hash: u32,
    bytes: u64,
    path: PathBuf,
}

impl Files {
    pub(super) const fn new(dir: PathBuf, bytes_max: u64) -> Self {
        Self {
            dir,
            bytes_max,
            unwritten: Vec::new(),
            space_bytes: 0,
            pruned_day: None,
            hiding: BTreeSet::new(),
        }
    }

    pub(super) const fn hiding(&self) -> &HidingRoutes {
        &self.hiding
    }

    /// Erases the request paths from the stored records of these routes, and makes [`Self::add`]
    /// omit them from new records. A file that can't be rewritten, for example on a full disk, is
    /// removed.
    pub(super) fn hide_paths(&mut self, hiding: HidingRoutes) {
        let new = hiding.difference(&self.hiding).map(|(id, route)| route_hash(*id, route));
        let new: BTreeSet<u32> = new.collect();
        self.hiding = hiding;
        if new.is_empty() {
            return;
        }
        for DayFile { path, .. } in self.list().iter().filter(|it| new.contains(&it.route_hash)) {
            if let Err(err) = self.erase_paths(path).or_else(|_| fs::remove_file(path)) {
                tracing::warn!(%err, path = %path.display(), "failed to erase URL paths from the \
                     history of failed requests");
            }
        }
    }

    /// Whether [`Self::add`] has something to do even without new records.
    pub(super) fn has_work(&self, now: Timestamp) -> bool {
        !self.unwritten.is_empty() || self.pruned_day != Some(day_of(now))
    }

    /// Adds records. Size limits are enforced here, because the records come from an
    /// internet-facing process.
    pub(super) fn add(&mut self, taken: Vec<FailedRequest>, now: Timestamp) {
        let mut is_failing = !self.unwritten.is_empty();
        let mut records = std::mem::take(&mut self.unwritten);
        records.extend(taken.into_iter().take(HELD_RECORDS_MAX).map(FailedRequest::checked));
        let mut by_file = BTreeMap::<PathBuf, Vec<FailedRequest>>::new();
        for mut record in thin(records, HELD_RECORDS_MAX) {
            // The path is checked again here, because the request may have begun before
            // `hide-paths` was set on its route.
            self.drop_hidden_path(&mut record);
            let hash = route_hash(record.service_id, &record.route);
            let name = format!("{}-{hash:08x}.jsonl", day_of(record.at.min(now)));
            by_file.entry(self.dir.join(name)).or_default().push(record);
        }
        for (path, records) in by_file {
            let records = thin(records, APPENDED_RECORDS_MAX);
            if let Err(err) = self.append(&path, &records) {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%err, "failed to write the history of failed requests to disk; \
                         keeping it in memory");
                }
                self.unwritten.extend(records);
            }
        }
        let is_new_day = self.pruned_day.replace(day_of(now)) != Some(day_of(now));
        if (is_new_day || self.space_bytes == 0)
            && let Err(err) = self.prune(now)
        {
            tracing::debug!(%err, "failed to prune the history of failed requests");
        }
    }

    /// The records that match `query`. Those that can't be read are left out.
    pub(super) fn read(&self, query: &ReadFailedRequests, now: Timestamp) -> Vec<FailedRequest> {
        let wants = |record: &FailedRequest| now.since(record.at) <= KEEP && query.wants(record);
        // Read one day earlier too, because a request may have begun on the day before it failed.
        let first_day = query.since.map_or(0, |since| day_of(since) - 1);
        let days = first_day..=query.until.map_or(i64::MAX, day_of);
        let mut found = Vec::from_iter(self.unwritten.iter().filter(|it| wants(it)).cloned());
        for file in self.list().iter().filter(|file| days.contains(&file.day)) {
            found.extend(records(&file.path).unwrap_or_default().into_iter().filter(wants));
            found = thin(found, HELD_RECORDS_MAX);
        }
        thin(found, ANSWER_RECORDS_MAX)
    }

    /// Removes the record's path if its route has `hide-paths`. Returns whether the record has
    /// changed.
    fn drop_hidden_path(&self, record: &mut FailedRequest) -> bool {
        self.hiding.contains(&(record.service_id, record.route.clone()))
            && record.path.take().is_some()
    }

    fn erase_paths(&self, file: &Path) -> io::Result<()> {
        let mut records = records(file)?;
        let mut has_changed = false;
        for record in &mut records {
            has_changed |= self.drop_hidden_path(record);
        }
        if has_changed {
            shoal_atomic_file::replace(file, &lines(&records)?, 0o600, Durability::Cached)?;
        }
        Ok(())
    }

    fn append(&mut self, path: &Path, records: &[FailedRequest]) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        if path.metadata().is_ok_and(|file| file.len() > FILE_BYTES_MAX) {
            halve(path)?;
        }
        let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
        let length = file.metadata()?.len();
        let lines = lines(records)?;
        self.space_bytes = self.space_bytes.saturating_sub(BLOCK_BYTES.max(lines.len() as u64));
        // A partial write is truncated, or its records would be counted twice after the next
        // attempt.
        file.write_all(&lines).or_else(|err| file.set_len(length).and(Err(err)))
    }

    /// Removes the files that are older than a week. Then, as long as the remaining files exceed
    /// the total size limit, drops records of the route that uses the most space.
    fn prune(&mut self, now: Timestamp) -> io::Result<()> {
        let first_day = day_of(now) - KEEP.as_secs().cast_signed() / DAY_S;
        let mut routes = BTreeMap::<u32, Vec<DayFile>>::new();
        for file in self.list() {
            if file.day < first_day {
                fs::remove_file(&file.path)?;
            } else {
                routes.entry(file.route_hash).or_default().push(file);
            }
        }
        let size = |files: &[DayFile]| files.iter().map(|file| file.bytes).sum::<u64>();
        let mut bytes: u64 = routes.values().map(|files| size(files)).sum();
        while bytes > self.bytes_max
            && let Some(files) = routes.values_mut().max_by_key(|files| size(files))
            && let Some(file) = files.iter_mut().max_by_key(|file| (file.bytes, -file.day))
        {
            let mut left = halve(&file.path)?.max(BLOCK_BYTES);
            if left >= file.bytes {
                fs::remove_file(&file.path)?;
                left = 0;
            }
            bytes -= file.bytes - left;
            file.bytes = left;
        }
        self.space_bytes = self.bytes_max.saturating_sub(bytes);
        Ok(())
    }

    fn list(&self) -> Vec<DayFile> {
        let described = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let (day, hash) = name.to_str()?.strip_suffix(".jsonl")?.split_once('-')?;
            Some(DayFile {
                day: day.parse().ok()?,
                route_hash: u32::from_str_radix(hash, 16).ok()?,
                bytes: entry.metadata().ok()?.len().max(BLOCK_BYTES),
                path: entry.path(),
            })
        };
        fs::read_dir(&self.dir).into_iter().flatten().flatten().filter_map(described).collect()
    }
}

fn route_hash(service_id: ServiceId, route: &str) -> u32 {
    state::checksum(format!("{service_id}{route}").as_bytes())
}

fn day_of(time: Timestamp) -> i64 {
    time.seconds().max(0) / DAY_S
}

/// Drops half of a file's records, and returns the file's new size.
fn halve(path: &Path) -> io::Result<u64> {
    let records = records(path)?;
    let half = records.len() / 2;
    let lines = lines(&thin(records, half))?;
    shoal_atomic_file::replace(path, &lines, 0o600, Durability::Cached)?;
    Ok(lines.len() as u64)
}

fn lines(records: &[FailedRequest]) -> io::Result<Vec<u8>> {
    // This newline terminates a partial line left by a crash.
    let mut lines = vec![b'\n'];
    for record in records {
        lines.extend(with_checksum((serde_json::to_string(record)? + "\n").as_bytes()));
    }
    Ok(lines)
}

/// The records of a file, without those on damaged lines.
fn records(path: &Path) -> io::Result<Vec<FailedRequest>> {
    let mut records = Vec::new();
    for line in BufReader::new(File::open(path)?.take(2 * FILE_BYTES_MAX)).split(b'\n') {
        let mut line = line?;
        line.push(b'\n');
        records.extend(
            checked(&line).and_then(|it| serde_json::from_slice::<FailedRequest>(&it).ok()),
        );
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::route::failed_requests::total;

    const BYTES_MAX: u64 = 64 << 10;

    #[test]
    fn a_flood_stays_within_the_bound_and_pushes_out_no_other_route_or_day() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Files::new(dir.path().to_owned(), BYTES_MAX);
        let rare = [record("a.test", 10), record("b.test", 11)];
        let mut files = open();
        files.add(rare.to_vec(), noon(11));
        for _ in 0..10 {
            files.add(vec![record("a.test", 11); 150], noon(11));
            assert!(files.list().iter().map(|file| file.bytes).sum::<u64>() <= BYTES_MAX);
        }
        let kept = all(&open(), 11);
        assert_eq!(total(&kept), 1_502);
        assert!(rare.iter().all(|record| kept.contains(record)));
    }

    #[test]
    fn a_record_goes_after_a_week() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::new(dir.path().to_owned(), BYTES_MAX);
        files.add(vec![record("a.test", 10)], noon(10));
        for (day, count) in [(17, 1), (18, 0)] {
            assert!(files.has_work(noon(day)));
            files.add(Vec::new(), noon(day));
            assert_eq!((all(&files, day).len(), files.list().len()), (count, count));
        }
    }

    #[test]
    fn what_the_disk_refuses_is_shown_and_written_later() {
        let dir = tempfile::tempdir().unwrap();
        let blocked = dir.path().join("records");
        fs::write(&blocked, "").unwrap();
        let mut files = Files::new(blocked.clone(), BYTES_MAX);
        files.add(vec![record("a.test", 10)], noon(10));
        assert_eq!(all(&files, 10), [record("a.test", 10)]);
        fs::remove_file(&blocked).unwrap();
        files.add(Vec::new(), noon(10));
        assert!(!files.has_work(noon(10)));
        assert_eq!(all(&files, 10), [record("a.test", 10)]);
    }

    #[test]
    fn damage_costs_only_its_own_line() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::new(dir.path().to_owned(), BYTES_MAX);
        files.add(vec![record("a.test", 10); 3], noon(10));
        let path = files.list().remove(0).path;
        let changed = fs::read_to_string(&path).unwrap().replacen("a.test", "c.test", 1);
        fs::write(&path, &changed[..changed.len() - 30]).unwrap();
        files.add(vec![record("a.test", 10)], noon(10));
        assert_eq!(all(&files, 10), vec![record("a.test", 10); 2]);
    }

    #[test]
    fn a_route_that_hides_its_paths_keeps_its_records_without_them() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::new(dir.path().to_owned(), BYTES_MAX);
        let with_path =
            |route, day| FailedRequest { path: Some("/x".into()), ..record(route, day) };
        files.add(vec![with_path("b.test", 9), with_path("a.test", 10)], noon(10));
        files.hide_paths([(FailedRequest::default().service_id, "a.test".to_owned())].into());
        files.add(vec![with_path("a.test", 11)], noon(11));
        let kept = all(&files, 11);
        for expected in [with_path("b.test", 9), record("a.test", 10), record("a.test", 11)] {
            assert!(kept.contains(&expected), "{kept:?}");
        }
    }

    fn noon(day: i64) -> Timestamp {
        Timestamp::from_seconds(day * DAY_S + DAY_S / 2)
    }

    fn record(route: &str, day: i64) -> FailedRequest {
        FailedRequest { route: route.to_owned(), at: noon(day), ..FailedRequest::default() }
    }

    fn all(files: &Files, day: i64) -> Vec<FailedRequest> {
        files.read(&ReadFailedRequests::default(), noon(day))
    }
}
