//! Logs of bounded size. A proxy gets a pipe and never the file, so it can't fill the disk or
//! change what it has written.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, PipeWriter, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

const CHUNK_BYTES: usize = 64 << 10;

/// Opens a log for appending.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}

/// Returns a pipe whose output is appended to `path`. When the file reaches `bytes_max`, it is
/// rotated to `path.1`.
pub(crate) fn pipe_to(path: PathBuf, bytes_max: u64) -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;
    std::thread::Builder::new().name("log".into()).spawn(move || copy(reader, &path, bytes_max))?;
    Ok(writer)
}

fn copy(from: impl io::Read, path: &Path, bytes_max: u64) {
    let mut from = BufReader::with_capacity(CHUNK_BYTES, from);
    let mut chunk = Vec::new();
    while let Ok(bytes @ [_, ..]) = from.fill_buf() {
        chunk.clear();
        chunk.extend_from_slice(bytes);
        from.consume(chunk.len());
        // Each log file must end with a complete line.
        if !chunk.ends_with(b"\n") {
            drop((&mut from).take(CHUNK_BYTES as u64).read_until(b'\n', &mut chunk));
        }
        // Lines are dropped if the disk is full, because logging must not block requests.
        drop(append(path, &chunk, bytes_max));
    }
}

/// Appends `chunk` to the log, after rotating the log if it is full. The file is reopened on each
/// call, so that another program may move or delete it.
fn append(path: &Path, chunk: &[u8], bytes_max: u64) -> io::Result<()> {
    if path.metadata().is_ok_and(|file| file.len() >= bytes_max) {
        fs::rename(path, path.with_added_extension("1"))?;
    }
    open(path)?.write_all(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_its_newest_whole_lines_in_two_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        let lines: String = (0..100_000).map(|number| format!("line {number}\n")).collect();
        copy(lines.as_bytes(), &path, 100_000);
        let kept =
            [dir.path().join("access.log.1"), path].map(|it| fs::read_to_string(it).unwrap());
        assert!(kept.iter().all(|text| text.starts_with("line ") && text.len() < 200_000));
        assert!(lines.ends_with(&kept.concat()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
