//! The pieces of one image that this node has: both blobs in the image store, and blobs that are
//! still downloading.

use parking_lot::Mutex;
use shoal_image::share::{Inventory, Part};
use shoal_image::{ContentError, ImageStore};
use shoal_model::cluster::node::KeyDigest;
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::{PIECE_BYTES, PieceHash};
use shoal_transport::ca::sha256;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The pieces of one image. The piece store exists as long as a transfer fills it or another node
/// watches it for new pieces.
pub(super) struct PieceStore {
    pub(super) inventory: Inventory,
    /// Every piece in order of arrival, as the position of its blob in the inventory, its index and
    /// its hash.
    pub(super) log: watch::Sender<Vec<(usize, u32, PieceHash)>>,
    /// Cancelled when the transfer has failed.
    pub(super) withdrawn: CancellationToken,
    /// The keys of the nodes that the leader has authorized to download this image.
    pub(super) permitted_keys: Mutex<BTreeSet<KeyDigest>>,
    blobs: Mutex<BTreeMap<usize, Blob>>,
    writing: Mutex<()>,
}

struct Blob {
    body: Body,
    hashes: BTreeMap<u32, PieceHash>,
}

#[derive(Clone)]
enum Body {
    Stored(Arc<File>, u64),
    Arriving(Arc<Part>),
}

impl PieceStore {
    pub(super) fn new(inventory: Inventory, parts: &[Arc<Part>]) -> Arc<Self> {
        let (log, withdrawn, permitted_keys, blobs, writing) = Default::default();
        let piece_store = Self { inventory, log, withdrawn, permitted_keys, blobs, writing };
        for part in parts {
            let blob = Blob { body: Body::Arriving(Arc::clone(part)), hashes: BTreeMap::new() };
            piece_store.blobs.lock().extend(piece_store.position(&part.blob).map(|at| (at, blob)));
        }
        Arc::new(piece_store)
    }

    pub(super) fn position(&self, blob: &Digest) -> Option<usize> {
        self.inventory.blobs.iter().position(|own| own == blob)
    }

    /// Stores a piece, unless it is already here: data that was unpacked or passed on must not
    /// change. Blocks.
    pub(super) fn put(
        &self,
        part: &Part,
        index: u32,
        bytes: &[u8],
        hash: PieceHash,
    ) -> Result<(), ContentError> {
        let Some(at) = self.position(&part.blob) else { return Ok(()) };
        let has =
            |index| self.blobs.lock().get(&at).is_some_and(|it| it.hashes.contains_key(&index));
        let _alone = self.writing.lock();
        if has(index) {
            return Ok(());
        }
        part.write(u64::from(index) * PIECE_BYTES, bytes)?;
        self.note(at, index, hash);
        let gap = (pieces(part.whole())..).find(|index| !has(*index)).unwrap_or_default();
        part.mark_whole(u64::from(gap) * PIECE_BYTES);
        Ok(())
    }

    fn note(&self, at: usize, index: u32, hash: PieceHash) {
        self.blobs.lock().entry(at).and_modify(|blob| blob.hashes.extend([(index, hash)]));
        self.log.send_modify(|log| log.push((at, index, hash)));
    }

    /// Reads the piece with the given hash, returning its current content on disk. Blocks.
    pub(super) fn read(&self, blob: &Digest, index: u32, hash: PieceHash) -> io::Result<Vec<u8>> {
        let body = self.position(blob).and_then(|at| {
            let blobs = self.blobs.lock();
            let blob = blobs.get(&at).filter(|blob| blob.hashes.get(&index) == Some(&hash))?;
            Some(blob.body.clone())
        });
        body.ok_or(io::ErrorKind::NotFound)?.read(index)
    }

    /// Hashes and adds the pieces of those `blobs` that are in the image store. Blocks, but returns
    /// early once the piece store is dropped.
    pub(super) fn hash(
        piece_store: &Weak<Self>,
        store: &ImageStore,
        blobs: &[Digest],
    ) -> io::Result<()> {
        for digest in blobs {
            let Some(own) = piece_store.upgrade() else { break };
            let position = own.position(digest);
            let Some(at) = position.filter(|at| !own.blobs.lock().contains_key(at)) else {
                continue;
            };
            let file = store.open_blob(digest).map_err(io::Error::other)?;
            let bytes = file.metadata()?.len();
            let body = Body::Stored(Arc::new(file), bytes);
            match own.blobs.lock().entry(at) {
                std::collections::btree_map::Entry::Occupied(_) => continue,
                vacant => vacant.or_insert(Blob { body: body.clone(), hashes: BTreeMap::new() }),
            };
            drop(own);
            for index in 0..pieces(bytes) {
                let Some(own) = piece_store.upgrade() else { break };
                own.note(at, index, sha256(&body.read(index)?));
            }
        }
        Ok(())
    }
}

impl Body {
    fn read(&self, index: u32) -> io::Result<Vec<u8>> {
        let (file, bytes) = match self {
            Self::Stored(file, bytes) => (&**file, *bytes),
            Self::Arriving(part) => (part.file(), part.bytes),
        };
        let mut piece = vec![0; piece_bytes(bytes, index)];
        file.read_exact_at(&mut piece, u64::from(index) * PIECE_BYTES).map(|()| piece)
    }
}

/// The number of pieces in a blob.
pub(super) fn pieces(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(PIECE_BYTES)).unwrap_or(u32::MAX)
}

/// The length of one piece of a blob.
pub(super) fn piece_bytes(bytes: u64, index: u32) -> usize {
    bytes.saturating_sub(u64::from(index) * PIECE_BYTES).min(PIECE_BYTES) as usize
}
