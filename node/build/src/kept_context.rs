//! Keeps the most recent context archive under each name, so that a remote client sends only what
//! has changed since then.
//!
//! A kept context is an entry of the cache. It is counted, trimmed and pruned like the others.

use crate::cache::{Cache, Record};
use crate::client::Archive;
use crate::error::{BuildError, Result, blocking, failed, invalid};
use crate::files::blame_context;
use crate::key::in_stack;
use crate::workspace::{Scratch, private_dir};
use shoal_delta::{Applied, Base, DeltaError};
use shoal_image::{ChunkReader, Digest, sha256};
use shoal_tree::LAYER_BYTES_MAX;
use shoal_tree::compression::decompressed;
use shoal_tree::disk::{Pace, PacedFile};
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use tokio::io::AsyncReadExt as _;

/// The name of the archive file in the cache entry's directory. The number is the version of the
/// file format.
const BASE_FILE: &str = "context-1";
const RECEIVING: &str = "receive the build context";

/// Returns the fingerprints that a client needs to compute a delta. The result is empty if no
/// context is kept under the name.
pub(crate) async fn fingerprints(
    cache: &Cache,
    stack: Option<&str>,
    name: &str,
) -> Result<Vec<u8>> {
    let path = cache.mount_dir(&key(stack, name)).join(BASE_FILE);
    blocking("read the cached build context", move || Ok(Base::open(&path).fingerprints())).await
}

/// Returns the archive that `delta` describes, and keeps it instead of the previous archive.
pub(crate) async fn receive(
    cache: &Cache,
    scratch: Scratch,
    stack: Option<&str>,
    name: &str,
    delta: Archive,
) -> Result<Archive> {
    let key = key(stack, name);
    let new =
        Record { is_context: true, ..Record::new(stack, &format!("local source for {name}")) };
    // A cache entry is not pruned while a clone of its record exists.
    let _in_use = cache.touch(&key, Some(new)).await;
    let dir = cache.mount_dir(&key);
    let mut delta = ChunkReader::feed(delta);
    // The thread owns the directory, so that it is removed only after the last write.
    let replaced = blocking(RECEIVING, move || {
        let outcome = replace(&dir, &scratch, &mut delta);
        if matches!(outcome, Err(DeltaError::Stale)) {
            // The rest of the delta is read first. Otherwise a client that is still sending would
            // see a broken connection instead of the response that makes it retry.
            io::copy(&mut delta, &mut io::sink())?;
        }
        Ok(outcome)
    });
    let (file, bytes) = replaced.await?.map_err(|err| match err {
        DeltaError::Stale => BuildError::StaleContext,
        DeltaError::Io(err) => failed(RECEIVING)(blame_context(err)),
        DeltaError::Malformed | DeltaError::TooLarge(_) => invalid(err),
    })?;
    cache.measure_mount(&key).await?;
    Ok(Box::new(tokio::fs::File::from_std(file).take(bytes)))
}

/// Applies `delta` to the kept context. Returns a file that starts with the new archive, and the
/// archive's length in bytes.
fn replace(
    dir: &Path,
    scratch: &Scratch,
    delta: &mut ChunkReader,
) -> Result<(File, u64), DeltaError> {
    let kept = dir.join(BASE_FILE);
    let staged = scratch.0.join(BASE_FILE);
    let mut delta = decompressed(delta)?;
    let mut output = BufWriter::new(PacedFile(File::create(&staged)?, Pace::default()));
    let Applied { bytes, is_base } =
        shoal_delta::apply(&Base::open(&kept), &mut delta, &mut output, LAYER_BYTES_MAX)?;
    let file = File::open(&staged)?;
    if is_base {
        private_dir(dir)?;
        std::fs::rename(&staged, &kept)?;
    }
    Ok((file, bytes))
}

/// The cache key of a kept context. It can't collide with the key of a step or a cache mount,
/// because those are digests of JSON.
fn key(stack: Option<&str>, name: &str) -> Digest {
    in_stack(stack, sha256(format!("kept context {name}")))
}
