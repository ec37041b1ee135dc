//! The definition of a fuzz target, and helpers that the targets share.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Separates the parts of an input. Unlike a length in front of each part, it survives the
/// insertion of bytes.
const SEPARATOR: &[u8] = b"\n~~~\n";

pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&[u8]),
    /// Inputs that reach deep into the code, for the fuzzer to start from.
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
    /// The fuzzer's dictionary: at least one word, with single spaces between the words.
    pub(crate) words: &'static str,
}

/// Splits an input that [`joined`] has made. There is always at least one part.
pub(super) fn parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(at) = input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        parts.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// The first `N` parts of an input. Missing ones are empty.
pub(super) fn first_parts<const N: usize>(input: &[u8]) -> [&[u8]; N] {
    let parts = parts(input);
    std::array::from_fn(|at| parts.get(at).copied().unwrap_or_default())
}

pub(super) fn joined(parts: &[impl AsRef<[u8]>]) -> Vec<u8> {
    parts.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(SEPARATOR)
}

/// The contents of the files below a directory of the repository whose names end with `suffix`,
/// ordered by path.
pub(super) fn files(directory: &str, suffix: &str) -> Vec<String> {
    // Two packages at different depths compile this file, so the repository's root has to be
    // searched for.
    let mut above = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let root = above.find(|dir| dir.join("rust-toolchain.toml").exists()).expect("the repository");
    let mut waiting = vec![root.join(directory)];
    let mut found = Vec::<PathBuf>::new();
    while let Some(path) = waiting.pop() {
        match std::fs::read_dir(&path) {
            Ok(entries) => waiting.extend(entries.flatten().map(|entry| entry.path())),
            Err(_) => found.extend(path.to_string_lossy().ends_with(suffix).then_some(path)),
        }
    }
    assert!(!found.is_empty(), "no file in `{directory}` ends with `{suffix}`");
    found.sort();
    found.iter().map(|path| std::fs::read_to_string(path).expect("a text file")).collect()
}

/// The last word of each line of such files, read as hexadecimal digits. Comments start with `#`.
pub(super) fn hex_lines(directory: &str, suffix: &str) -> Vec<Vec<u8>> {
    let text = files(directory, suffix).concat();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let words = lines.filter_map(|line| line.split(' ').next_back());
    words.map(|word| hex::decode(word).expect("hexadecimal digits")).collect()
}

/// A text that changes whenever the file or directory does. It includes owner and content, because
/// file times are too coarse to show every change.
pub(super) fn fingerprint(path: &Path) -> String {
    let meta = std::fs::symlink_metadata(path).expect("the input removed a file outside");
    let owner = (meta.mode(), meta.uid(), meta.gid());
    let content = (std::fs::read_dir(path).map(Iterator::count).ok(), std::fs::read(path).ok());
    format!("{:?}", (owner, meta.nlink(), meta.modified().ok(), meta.ctime_nsec(), content))
}
