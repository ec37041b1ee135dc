//! Writes images as one archive that is both an OCI layout and Docker's own format. Blobs are
//! written as they were received. An image that is requested by the digest from a push is written
//! in its pushed form.

use crate::archive::{DockerEntry, NAME_ANNOTATIONS, blob_name};
use crate::compress::{Codec, compress};
use crate::config::sorted_json;
use crate::content::Content;
use crate::image::Image;
use crate::manifest::{Descriptor, ImageIndex, OCI_INDEX};
use crate::push::packed_form;
use crate::store::{ImageStore, ResolveError};
use crate::variants::{Stored, Variant, Variants};
use bytes::Bytes;
use serde_json::Value;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;
use shoal_tree::disk::READ_BYTES;
use shoal_tree::{Entry, Kind, Sink, tar_stream};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::Arc;
use tokio::sync::mpsc;

/// An image with the names that it is saved under.
struct Saved {
    image: Image,
    names: BTreeSet<Reference>,
    /// The manifests that are written. Docker's `manifest.json` lists only the first.
    variants: Vec<Variant>,
    /// The manifest or index that the image's tags point to.
    top: Stored,
    /// The manifest and the index that a name with a digest may point to.
    originals: Vec<Stored>,
    repacked: Repacked,
}

/// Compressed layers that are not stored, each with the blob and the codec from which it can be
/// recreated.
type Repacked = BTreeMap<Digest, (Digest, Codec)>;

type Archive = mpsc::Receiver<io::Result<Bytes>>;

impl ImageStore {
    /// Returns the images with these names or ids, and an archive of them. A repository without a
    /// tag stands for all of its tags.
    pub fn save(&self, names: &[&str]) -> Result<(Vec<Image>, Archive), ResolveError> {
        self.save_platforms(names, &[])
    }

    /// Like [`Self::save`], with only these platforms if any are named.
    pub fn save_platforms(
        &self,
        names: &[&str],
        platforms: &[Platform],
    ) -> Result<(Vec<Image>, Archive), ResolveError> {
        let index = self.inner.index();
        let mut selection = BTreeMap::<_, BTreeSet<_>>::new();
        for text in names {
            let bare = Reference::parse_name(text)
                .ok()
                .filter(|name| name.tag().is_none() && name.digest().is_none());
            let repository = bare.map(|name| name.repository());
            let tags = index.names.iter().filter(|(name, _)| Some(name.repository()) == repository);
            let mut found: Vec<_> =
                tags.map(|(name, id)| (id.clone(), Some(name.clone()))).collect();
            if found.is_empty() {
                found.push(self.inner.find(text)?);
            }
            for (id, name) in found {
                selection.entry(id).or_default().extend(name);
            }
        }
        self.archive(selection, platforms)
    }

    /// Returns an archive of one image under `names`. The image need not have those names on this
    /// node.
    pub fn save_as(&self, image: &Image, names: &[Reference]) -> Result<Archive, ResolveError> {
        let selection = [(image.id.clone(), names.iter().cloned().collect())];
        self.archive(selection.into(), &[]).map(|(_, archive)| archive)
    }

    /// Returns an archive of several images. `images` maps each image's id to the names that it is
    /// saved under.
    pub fn save_each(
        &self,
        images: BTreeMap<Digest, BTreeSet<Reference>>,
    ) -> Result<Archive, ResolveError> {
        self.archive(images, &[]).map(|(_, archive)| archive)
    }

    fn archive(
        &self,
        selection: BTreeMap<Digest, BTreeSet<Reference>>,
        platforms: &[Platform],
    ) -> Result<(Vec<Image>, Archive), ResolveError> {
        let saved = selection.into_iter().map(|(id, names)| self.saved(&id, names, platforms));
        let saved = saved.collect::<Result<Vec<_>, _>>()?;
        let images = saved.iter().map(|one| one.image.clone()).collect();
        let mut blobs = BTreeSet::new();
        for one in &saved {
            for variant in &one.variants {
                blobs.extend(variant.blobs.iter().cloned());
                // The manifest that a push has sent is not in the store, so `write_lists` writes it
                // instead.
                blobs.extend(one.repacked.is_empty().then(|| variant.digest.clone()));
            }
        }
        let repacked: Repacked = saved.iter().flat_map(|one| one.repacked.clone()).collect();
        let needed = blobs.iter().chain(repacked.values().map(|(plain, _)| plain));
        let hold = self.inner.hold(needed.cloned().collect());
        let content = Arc::clone(&self.inner.content);
        let archive = tar_stream(move |sink| {
            let _hold = hold;
            write_blobs(&content, &blobs, &repacked, sink)?;
            write_lists(&saved, blobs, sink)
        });
        Ok((images, archive))
    }

    fn saved(
        &self,
        id: &Digest,
        names: BTreeSet<Reference>,
        platforms: &[Platform],
    ) -> Result<Saved, ResolveError> {
        let image = self.resolve(&id.to_string())?;
        let name = names.first().map_or(id.short().to_owned(), Reference::familiar);
        let damaged = |_| ResolveError::Damaged { name: name.clone() };
        let all = self.variants(&image).map_err(damaged)?;
        let variants = chosen(&all, &name, platforms)?;
        let first = Stored::read(&self.inner.content, &variants[0].digest).map_err(damaged)?;
        let is_saved =
            |digest: &Value| variants.iter().any(|one| *digest == one.digest.to_string());
        let top = match variants.len() {
            _ if all.list.iter().all(|one| is_saved(&one.digest.to_string().into())) => {
                all.top.clone()
            }
            1 => first.clone(),
            // Entries whose manifests are not saved are removed, because other programs reject an
            // index with missing manifests.
            _ => all.top.edited(&|index| {
                if let Some(Value::Array(entries)) = index.get_mut("manifests") {
                    entries.retain(|entry| is_saved(&entry["digest"]));
                }
            }),
        };
        let originals = vec![first, all.top];
        let repacked = Repacked::new();
        let mut saved = Saved { image, names, variants, top, originals, repacked };
        self.take_pushed_form(&mut saved);
        Ok(saved)
    }

    /// Saves an image in the form in which it was pushed, since only that form matches the digest
    /// in its name.
    fn take_pushed_form(&self, saved: &mut Saved) {
        let [variant] = saved.variants.as_mut_slice() else { return };
        let index = self.inner.index();
        let form = packed_form(&saved.originals[0], variant, &index.packed);
        if form.digest == variant.digest
            || saved.names.iter().all(|name| name.digest() != Some(&form.digest))
        {
            return;
        }
        for blob in variant.blobs.iter_mut().skip(1) {
            if let Some(packed) = index.packed.get(&*blob) {
                let plain = std::mem::replace(blob, packed.digest.clone());
                saved.repacked.insert(packed.digest.clone(), (plain, packed.codec));
            }
        }
        saved.top = form.clone();
        saved.originals = vec![form];
    }
}

/// Returns the manifests for `platforms` with their attestations, or else all manifests that are on
/// this node. Never empty.
fn chosen(
    all: &Variants,
    name: &str,
    platforms: &[Platform],
) -> Result<Vec<Variant>, ResolveError> {
    let wanted = platforms.iter().map(|platform| all.select(name, platform));
    let mut chosen = wanted.collect::<Result<Vec<_>, _>>()?;
    if chosen.is_empty() {
        chosen.push(all.own());
    }
    for variant in all.list.iter().filter(|variant| variant.is_available()) {
        let attests = chosen.iter().any(|one| variant.subject.as_ref() == Some(&one.digest));
        if platforms.is_empty() || attests {
            chosen.push(variant);
        }
    }
    let mut seen = BTreeSet::new();
    Ok(chosen.into_iter().filter(|variant| seen.insert(&variant.digest)).cloned().collect())
}

fn write_blobs(
    content: &Arc<Content>,
    blobs: &BTreeSet<Digest>,
    repacked: &Repacked,
    sink: &mut Sink<'_>,
) -> io::Result<()> {
    for dir in ["blobs", "blobs/sha256"] {
        sink(Entry::new(dir, Kind::Directory, 0o755), &mut io::empty())?;
    }
    for blob in blobs {
        let file = match repacked.get(blob) {
            Some((plain, codec)) => repack(content, plain, *codec, blob)?,
            None => content.open_blob(blob).map_err(io::Error::other)?,
        };
        let entry = Entry {
            size: file.metadata()?.len(),
            ..Entry::new(blob_name(blob), Kind::File, 0o644)
        };
        sink(entry, &mut BufReader::with_capacity(READ_BYTES, file))?;
    }
    Ok(())
}

/// Recreates the compressed bytes that a push sent for the layer `plain`, in an unnamed file.
fn repack(content: &Arc<Content>, plain: &Digest, codec: Codec, sent: &Digest) -> io::Result<File> {
    match compress(content, plain, codec, &|| true).map_err(io::Error::other)? {
        Some(staged) if staged.digest == *sent => File::open(staged.path()),
        _ => Err(io::Error::other(format!(
            "recompressing layer `{plain}` does not reproduce the digest that was pushed: save \
             the image by its tag or id"
        ))),
    }
}

fn write_file(name: &str, mut bytes: &[u8], sink: &mut Sink<'_>) -> io::Result<()> {
    sink(Entry { size: bytes.len() as u64, ..Entry::new(name, Kind::File, 0o644) }, &mut bytes)
}

/// Writes the indexes, and the image lists of both the OCI and the Docker format.
fn write_lists(
    saved: &[Saved],
    mut written: BTreeSet<Digest>,
    sink: &mut Sink<'_>,
) -> io::Result<()> {
    let mut oci = Vec::new();
    let mut docker = Vec::new();
    // The top layer of each tag, by repository.
    let mut repositories = BTreeMap::<String, BTreeMap<&str, Option<&str>>>::new();
    for Saved { names, variants, top, originals, .. } in saved {
        let [full, short] = NAME_ANNOTATIONS;
        let (config, layers) = variants[0].blobs.split_at(1);
        let mut entries = Vec::new();
        let mut tags = Vec::new();
        for name in names {
            if let Some(tag) = name.tag() {
                entries.push((top, vec![(full, name.to_string()), (short, tag.to_owned())]));
                repositories
                    .entry(name.familiar_name())
                    .or_default()
                    .insert(tag, layers.last().map(Digest::hex));
                tags.push(name.familiar());
            } else if let Some(proof) =
                originals.iter().find(|one| name.digest() == Some(&one.digest))
            {
                entries.push((proof, vec![(full, name.to_string())]));
            }
        }
        if entries.is_empty() {
            entries.push((top, Vec::new()));
        }
        for (document, annotations) in entries {
            if written.insert(document.digest.clone()) {
                write_file(&blob_name(&document.digest), &document.bytes, sink)?;
            }
            let annotations = annotations.into_iter().map(|(key, value)| (key.to_owned(), value));
            oci.push(Descriptor { annotations: annotations.collect(), ..document.entry() });
        }
        docker.push(DockerEntry {
            config: blob_name(&config[0]),
            repo_tags: (!tags.is_empty()).then_some(tags),
            layers: Some(layers.iter().map(blob_name).collect()),
        });
    }
    for (name, text) in [
        ("index.json", sorted_json(&ImageIndex::new(OCI_INDEX, oci)).to_string()),
        ("manifest.json", sorted_json(&docker).to_string()),
        ("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#.to_owned()),
        ("repositories", sorted_json(&repositories).to_string()),
    ] {
        write_file(name, text.as_bytes(), sink)?;
    }
    Ok(())
}
