//! Sends a build context to a remote daemon as a delta against the previous one, which that daemon
//! has cached.

use super::build_parts::query;
use crate::args::build::BuildArgs;
use crate::client::{Chunks, Client};
use crate::error::{CliError, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use hyper::body::Bytes;
use shoal_delta::Encoder;
use shoal_model::image::hash::sha256;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::image::KEPT_CONTEXT;
use std::path::Path;

/// Size limit for the fingerprints that are read from the daemon. A daemon stores at most half this
/// much.
const FINGERPRINTS_BYTES_MAX: usize = 16 << 20;

/// How much of the context is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Upload {
    Changes,
    Everything,
}

/// The daemon's cached copy of a build context.
pub(super) struct KeptContext {
    /// The value of the parameter `delta` of the build.
    pub(super) name: String,
    fingerprints: Vec<u8>,
}

impl KeptContext {
    /// Asks the daemon for its cached copy of the context. Returns `None` if the plain archive must
    /// be sent, because the daemon is on this machine or caches no contexts.
    pub(super) async fn ask(client: &Client, args: &BuildArgs, upload: Upload) -> Option<Self> {
        if client.dialer.is_local() {
            return None;
        }
        let name = name(args)?;
        // Sending only the changes may need a second attempt. A Dockerfile from standard input
        // can't be read twice, so such a build sends its whole context.
        let is_repeatable = args.file.as_deref() != Some("-");
        let call = client.v1(&KEPT_CONTEXT, &[name.as_str()]).query(&query(args));
        let mut answer = call.raw().chunks().await.ok()?;
        let mut fingerprints = Vec::new();
        while upload == Upload::Changes
            && is_repeatable
            && let Some(piece) = answer.try_next().await.ok()?
        {
            fingerprints.extend_from_slice(&piece);
            if fingerprints.len() > FINGERPRINTS_BYTES_MAX {
                return None;
            }
        }
        Some(Self { name, fingerprints })
    }

    /// Returns the delta between `tar` and the cached archive. If `tar` fails, the delta stream is
    /// aborted.
    pub(super) fn delta(&self, tar: Chunks) -> Chunks {
        let start = Some((Encoder::new(&self.fingerprints), tar));
        let pieces = stream::unfold(start, |state| async move {
            let (mut encoder, mut tar) = state?;
            Some(match tar.next().await {
                Some(Ok(piece)) => (Ok(Bytes::from(encoder.push(&piece))), Some((encoder, tar))),
                Some(Err(err)) => (Err(err), None),
                None => (Ok(Bytes::from(encoder.finish())), None),
            })
        });
        pieces.try_filter(|piece| future::ready(!piece.is_empty())).boxed()
    }
}

/// Runs a build, sending only the changes to its context. If the daemon's cached copy was replaced
/// or pruned meanwhile, retries with the full context. The daemon reports that case before it
/// builds anything.
pub(super) async fn with_changes_first<T>(
    mut build: impl AsyncFnMut(Upload) -> Result<T>,
) -> Result<T> {
    match build(Upload::Changes).await {
        Err(CliError::Daemon { code: ErrorCode::Conflict, .. }) => build(Upload::Everything).await,
        outcome => outcome,
    }
}

/// Returns the name under which the daemon caches the context. All builds of one directory share a
/// name, unless a Dockerfile has its own ignore file.
fn name(args: &BuildArgs) -> Option<String> {
    let dir = Path::new(&args.context).canonicalize().ok()?;
    let rules = args.file.as_ref().map(|file| Path::new(file).with_added_extension("dockerignore"));
    let rules = rules.and_then(|path| path.canonicalize().ok()).unwrap_or_default();
    let digest = sha256(format!("{}\0{}", dir.display(), rules.display()));
    Some(format!("{}-{}", dir.file_name().unwrap_or_default().display(), digest.short()))
}
