//! Writes images as one archive that is both an OCI layout and Docker's own format. Blobs stay as they were received.

use crate::archive::{NAME_ANNOTATIONS, blob_name};
use crate::content::{Content, READ_BYTES};
use crate::image::Image;
use crate::manifest::OCI_INDEX;
use crate::store::{ImageStore, ResolveError};
use crate::tree::{Entry, Kind, Sink, tar_stream};
use bytes::Bytes;
use serde_json::{Value, json};
use shoal_model::digest::Digest;
use shoal_model::reference::Reference;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Images by id, with the names that they are saved under.
type Selection = BTreeMap<Digest, (Image, BTreeSet<Reference>)>;
type Archive = mpsc::Receiver<io::Result<Bytes>>;

impl ImageStore {
    /// The images with these names or ids, and their archive. A repository without a tag stands for all of its tags.
    pub fn save(&self, names: &[&str]) -> Result<(Vec<Image>, Archive), ResolveError> {
        let (index, mut selection) = (self.inner.index(), Selection::new());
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
                let image = self.resolve(&id.to_string())?;
                let (_, names) = selection.entry(id).or_insert((image, BTreeSet::new()));
                names.extend(name.filter(|name| name.digest().is_none()));
            }
        }
        let images: Vec<_> = selection.values().map(|(image, _)| image.clone()).collect();
        let mut blobs = BTreeSet::new();
        for image in &images {
            blobs.extend(
                image
                    .layers
                    .iter()
                    .map(|layer| &layer.blob)
                    .chain([&image.id, &image.manifest])
                    .cloned(),
            );
        }
        let (hold, content) =
            (self.inner.hold(blobs.iter().cloned().collect()), Arc::clone(&self.inner.content));
        let archive = tar_stream(move |sink| {
            let _hold = hold;
            write_blobs(&content, &blobs, sink)?;
            write_lists(&content, &selection, sink)
        });
        Ok((images, archive))
    }
}

fn write_blobs(content: &Content, blobs: &BTreeSet<Digest>, sink: &mut Sink<'_>) -> io::Result<()> {
    for dir in ["blobs", "blobs/sha256"] {
        sink(Entry::new(dir, Kind::Directory, 0o755), &mut io::empty())?;
    }
    for blob in blobs {
        let file = content.open_blob(blob).map_err(io::Error::other)?;
        let entry = Entry {
            size: file.metadata()?.len(),
            ..Entry::new(blob_name(blob), Kind::File, 0o644)
        };
        sink(entry, &mut BufReader::with_capacity(READ_BYTES, file))?;
    }
    Ok(())
}

fn write_lists(content: &Content, selection: &Selection, sink: &mut Sink<'_>) -> io::Result<()> {
    let (mut oci, mut docker, mut repositories) = (Vec::new(), Vec::new(), json!({}));
    for (image, names) in selection.values() {
        let bytes = content.read_document(&image.manifest).map_err(io::Error::other)?;
        let manifest: Value = serde_json::from_slice(&bytes)?;
        let media_type = manifest["mediaType"].as_str().unwrap_or(crate::manifest::OCI_MANIFEST);
        let mut descriptor =
            json!({ "mediaType": media_type, "digest": image.manifest, "size": bytes.len() });
        if names.is_empty() {
            oci.push(descriptor.clone());
        }
        for name in names {
            let ([full, short], tag) = (NAME_ANNOTATIONS, name.tag().unwrap_or_default());
            descriptor["annotations"] =
                json!({ full: format!("{}:{tag}", name.repository()), short: tag });
            oci.push(descriptor.clone());
            repositories[name.familiar_name()][tag] =
                image.layers.last().map(|top| top.blob.hex()).into();
        }
        docker.push(json!({
            "Config": blob_name(&image.id),
            "RepoTags": (!names.is_empty()).then(|| names.iter().map(Reference::familiar).collect::<Value>()),
            "Layers": image.layers.iter().map(|layer| blob_name(&layer.blob)).collect::<Value>(),
        }));
    }
    for (name, value) in [
        ("index.json", json!({ "schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": oci })),
        ("manifest.json", docker.into()),
        ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
        ("repositories", repositories),
    ] {
        let text = value.to_string();
        sink(
            Entry { size: text.len() as u64, ..Entry::new(name, Kind::File, 0o644) },
            &mut text.as_bytes(),
        )?;
    }
    Ok(())
}
