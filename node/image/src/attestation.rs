//! In-toto statements about an image, in the manifests of Docker's attestation storage.

use crate::config::sorted_json;
use crate::content::ContentError;
use crate::manifest::{
    Descriptor, DescriptorPlatform, OCI_CONFIG, OCI_MANIFEST, RootFs, descriptor, synthesise,
};
use crate::store::{Hold, Inner};
use crate::variants::{SUBJECT_ANNOTATION, Variant};
use serde::Serialize;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use std::io::Read as _;
use std::sync::Arc;

/// The size limit of an in-toto statement, which is read into memory to be rewritten.
const STATEMENT_BYTES_MAX: u64 = 64 << 20;

/// A build's statement about one platform of its result.
#[derive(Debug, Clone)]
pub struct Attestation {
    /// The statement's file name when the build exports files. `None` if the statement is only
    /// attached to images.
    pub file: Option<String>,
    /// The image's names, as package URLs.
    pub names: Vec<String>,
    /// The URL of the predicate's type.
    pub kind: &'static str,
    /// The predicate, as JSON.
    pub predicate: String,
}

impl Attestation {
    /// Returns the in-toto statement for these subjects, each a name with its SHA-256.
    pub fn statement(&self, subjects: &[(String, Digest)]) -> String {
        let subjects = subjects
            .iter()
            .map(|(name, digest)| Subject { name, digest: SubjectDigest { sha256: digest.hex() } });
        let subjects = sorted_json(&subjects.collect::<Vec<_>>());
        format!(
            r#"{{"_type":"https://in-toto.io/Statement/v1","predicateType":"{}","subject":{subjects},"predicate":{}}}"#,
            self.kind, self.predicate
        )
    }
}

#[derive(Serialize)]
struct Subject<'a> {
    name: &'a str,
    digest: SubjectDigest<'a>,
}

#[derive(Serialize)]
struct SubjectDigest<'a> {
    sha256: &'a str,
}

/// The configuration of an attestation manifest, which only lists the statements.
#[derive(Serialize)]
struct Config<'a> {
    #[serde(flatten)]
    platform: &'a DescriptorPlatform,
    config: serde_json::Map<String, serde_json::Value>,
    rootfs: RootFs,
}

/// The blobs of the attestation manifest for `subject`, and its entry for the index.
pub(crate) fn documents(all: &[Attestation], subject: &Digest) -> (Vec<String>, Descriptor) {
    let mut blobs = Vec::new();
    let mut add = |kind: &str, text: String| {
        let entry = descriptor(kind, sha256(&text), text.len() as u64);
        blobs.push(text);
        entry
    };
    let mut layers = Vec::new();
    for one in all {
        let names = if one.names.is_empty() { vec!["_".to_owned()] } else { one.names.clone() };
        let subjects: Vec<_> = names.into_iter().map(|name| (name, subject.clone())).collect();
        let mut layer = add("application/vnd.in-toto+json", one.statement(&subjects));
        layer.annotations.insert("in-toto.io/predicate-type".to_owned(), one.kind.to_owned());
        layers.push(layer);
    }
    let [os, architecture] = ["unknown"; 2].map(str::to_owned);
    let platform = DescriptorPlatform { os, architecture, variant: None, os_version: None };
    let rootfs = RootFs::of(layers.iter().map(|layer| layer.digest.clone()));
    let config = Config { platform: &platform, config: serde_json::Map::new(), rootfs };
    let config = add(OCI_CONFIG, sorted_json(&config).to_string());
    let manifest = synthesise((&config.digest, config.size), layers);
    let mut entry = add(OCI_MANIFEST, sorted_json(&manifest).to_string());
    entry.platform = Some(platform);
    entry.annotations.extend([
        ("vnd.docker.reference.type".to_owned(), "attestation-manifest".to_owned()),
        (SUBJECT_ANNOTATION.to_owned(), subject.to_string()),
    ]);
    (blobs, entry)
}

/// Stores a copy of an attestation manifest, updated for its subject's new digest. Only digests
/// change, so all sizes stay the same. Blocks.
pub(crate) fn restate(
    inner: &Arc<Inner>,
    mut variant: Variant,
    subject: Digest,
) -> Result<(Variant, Vec<Hold>), ContentError> {
    let content = &inner.content;
    let mut holds = Vec::new();
    let mut swaps = Vec::from_iter(variant.subject.replace(subject.clone()).zip(Some(subject)));
    // The statements are rewritten first and the manifest last, because the configuration contains
    // the statements' digests, and the manifest contains the digests of the statements and the
    // configuration.
    for blob in variant.blobs.iter_mut().rev().chain([&mut variant.digest]) {
        let old = blob.clone();
        let mut text = String::new();
        let read = content.open_blob(&old)?.take(STATEMENT_BYTES_MAX).read_to_string(&mut text);
        read.map_err(|err| ContentError::io("read", content.blob_path(&old), err))?;
        let found = sha256(&text);
        if found != old {
            return Err(ContentError::WrongDigest { expected: old, found });
        }
        for (from, to) in &swaps {
            text = text.replace(from.hex(), to.hex());
        }
        holds.push(inner.hold(vec![sha256(&text)]));
        *blob = content.put_document(text.as_bytes())?;
        swaps.push((old, blob.clone()));
    }
    Ok((variant, holds))
}
