//! Packs the files of one bind mount, and uploads them to the cluster.

use super::scan::Scan;
use crate::checkout::Checkout;
use crate::client::Client;
use crate::error::{CliError, Result};
use futures_util::{StreamExt as _, future, stream};
use hyper::body::Bytes;
use shoal_compose::{BoundPath, PathSource};
use shoal_model::image::hash::sha256;
use shoal_model::storage::uploaded_mount::{CONTENT, READ_ONLY_MARK, repository, repository_of};
use shoal_tree::local::Node;
use shoal_tree::{Entry, TarWriter, TreeNode as _, join, path_of};
use shoal_wire::docker::image::ImageInspect;
use shoal_wire::v1::stack::{FilesQuery, StackBasis, UPLOAD_FILES};
use std::collections::BTreeMap;
use std::io::{self, BufReader};

/// Maximum number of concurrent path uploads.
pub(super) const AT_ONCE_MAX: usize = 8;
/// How many digits of the archive's hash appear in its image's tag.
const TAG_DIGITS: usize = 20;
const PIECE_BYTES: usize = 256 << 10;

/// The layer hashes of the images on the manager that contain a stack's uploaded files. Any
/// deployer can choose a tag, so only the layer hashes prove what an image contains.
pub(crate) struct StoredFiles(BTreeMap<String, Vec<String>>);

impl StoredFiles {
    pub(crate) async fn of(client: &Client, basis: &StackBasis) -> Self {
        let mut layers = BTreeMap::new();
        for some in basis.path_sources.chunks(AT_ONCE_MAX) {
            let mut asked = Vec::new();
            for image in some.iter().filter(|source| repository_of(source).is_some()) {
                asked.push(async move {
                    let call = client.get(&["images", image.as_str(), "json"]);
                    let found: ImageInspect = call.json().await.ok()?;
                    Some((image.clone(), found.root_fs.layers))
                });
            }
            layers.extend(future::join_all(asked).await.into_iter().flatten());
        }
        Self(layers)
    }
}

#[derive(Clone)]
pub(super) struct Parcel {
    /// The name of the image that contains the files. It includes a digest if the stack already has
    /// these files.
    pub(super) image: String,
    /// Whether the manager already has that image, with the archive as its only layer.
    is_stored: bool,
    query: FilesQuery,
    archive: Bytes,
}

impl Parcel {
    /// Reads the files into an archive right away, so that they can't change between the plan and
    /// the upload.
    pub(super) fn pack(
        stack: &str,
        path: &BoundPath,
        scan: &Scan,
        checkout: &Checkout,
        (before, stored): (Option<&PathSource>, &StoredFiles),
    ) -> Result<Self> {
        let archive = archive(scan, checkout).map_err(CliError::file("pack", &scan.real))?;
        let hash = sha256(&archive);
        let mark = if path.is_writable { "" } else { READ_ONLY_MARK };
        let tag = format!("{}{mark}", &hash.hex()[..TAG_DIGITS]);
        let name = format!("{}:{tag}", repository(stack, &path.name));
        let (image, is_stored) = match before {
            Some(PathSource::Files(pinned)) if pinned.starts_with(&format!("{name}@")) => {
                match stored.0.get(pinned) {
                    Some(layers) if *layers == [hash.to_string()] => (pinned.clone(), true),
                    Some(_) => (name, false),
                    // The upload will return the real digest.
                    None => (pinned.clone(), false),
                }
            }
            _ => (name, false),
        };
        Ok(Self {
            image,
            is_stored,
            query: FilesQuery { path: path.name.clone(), tag },
            archive: archive.into(),
        })
    }

    /// Whether the name of `source` contains the hash of these files. If so, the user who named it
    /// already knows their content.
    pub(super) fn is_known_to(&self, source: &PathSource) -> bool {
        let start = format!(":{}", &self.query.tag[..TAG_DIGITS]);
        matches!(source, PathSource::Files(image) if image.contains(&start))
    }

    /// Sends the files unless the manager has them, and returns their image with its digest.
    pub(super) async fn send(&self, client: &Client, stack: &str) -> Result<String> {
        if self.is_stored {
            return Ok(self.image.clone());
        }
        let pieces = self.archive.chunks(PIECE_BYTES);
        let pieces: Vec<io::Result<Bytes>> =
            pieces.map(|piece| Ok(self.archive.slice_ref(piece))).collect();
        let call = client.v1(&UPLOAD_FILES, &[stack]).query(&self.query);
        Ok(call.with(|call| call.archive(stream::iter(pieces).boxed())).send().await?.image)
    }
}

/// Packs the scanned files. The archive contains only names, modes and content, so every checkout
/// of a commit produces the same bytes.
fn archive(scan: &Scan, checkout: &Checkout) -> io::Result<Vec<u8>> {
    if let Some(err) = &scan.failure {
        return Err(io::Error::new(err.kind(), err.to_string()));
    }
    let mut bytes = Vec::new();
    let mut tar = TarWriter(&mut bytes);
    Node::at(&scan.real)?.walk(&mut |path, node| {
        if !scan.entries.contains(path) {
            return Ok(false);
        }
        let (Entry { kind, mode, link, size, .. }, file) = node.entry(path)?;
        let mode = checkout.mode(&scan.real.join(path_of(path)), kind, mode & 0o1777);
        let entry = Entry { link, size, ..Entry::new(join(CONTENT.as_bytes(), path), kind, mode) };
        match file {
            Some(mut file) => {
                // Searching for sparse holes has moved the file position.
                io::Seek::rewind(&mut file)?;
                tar.put(entry, &mut BufReader::new(file))?;
            }
            None => tar.put(entry, &mut io::empty())?,
        }
        Ok(true)
    })?;
    tar.finish()?;
    Ok(bytes)
}
