//! In-toto statements about an image, in the manifests of Docker's attestation storage.

use crate::content::ContentError;
use crate::manifest::{OCI_CONFIG, OCI_MANIFEST, descriptor};
use crate::store::{Hold, Inner};
use crate::variants::{SUBJECT_ANNOTATION, Variant};
use serde_json::{Value, json};
use shoal_model::digest::Digest;
use shoal_model::hash::sha256;
use std::io::Read as _;
use std::sync::Arc;

/// A statement is rewritten in memory.
const STATEMENT_BYTES_MAX: u64 = 64 << 20;

/// A build's statement about one platform of its result.
#[derive(Debug, Clone)]
pub struct Attestation {
    /// Its name among exported files; `None`: only images have it.
    pub file: Option<String>,
    /// The image's names, as package URLs.
    pub names: Vec<String>,
    /// The URL of the predicate's type.
    pub kind: &'static str,
    /// JSON.
    pub predicate: String,
}

impl Attestation {
    /// The statement about these names, each with its SHA-256.
    pub fn statement(&self, subjects: &[(String, Digest)]) -> String {
        let subject = |(name, digest): &(String, Digest)| json!({ "name": name, "digest": { "sha256": digest.hex() } });
        let subjects: Value = subjects.iter().map(subject).collect();
        format!(
            r#"{{"_type":"https://in-toto.io/Statement/v1","predicateType":"{}","subject":{subjects},"predicate":{}}}"#,
            self.kind, self.predicate
        )
    }
}

/// The blobs of the attestation manifest for `subject`, and its entry for the index.
pub(crate) fn documents(all: &[Attestation], subject: &Digest) -> (Vec<String>, Value) {
    let mut blobs = Vec::new();
    let mut add = |kind: &str, text: String| {
        let entry = json!(descriptor(kind, sha256(&text), text.len() as u64));
        blobs.push(text);
        entry
    };
    let mut layers = Vec::new();
    for one in all {
        let names = if one.names.is_empty() { vec!["_".to_owned()] } else { one.names.clone() };
        let subjects: Vec<_> = names.into_iter().map(|name| (name, subject.clone())).collect();
        let mut layer = add("application/vnd.in-toto+json", one.statement(&subjects));
        layer["annotations"] = json!({ "in-toto.io/predicate-type": one.kind });
        layers.push(layer);
    }
    let platform = json!({ "architecture": "unknown", "os": "unknown" });
    let ids: Value = layers.iter().map(|layer| layer["digest"].clone()).collect();
    let mut config = platform.clone();
    config["config"] = json!({});
    config["rootfs"] = json!({ "type": "layers", "diff_ids": ids });
    let config = add(OCI_CONFIG, config.to_string());
    let manifest = json!({ "schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers });
    let mut entry = add(OCI_MANIFEST, manifest.to_string());
    entry["platform"] = platform;
    entry["annotations"]["vnd.docker.reference.type"] = json!("attestation-manifest");
    entry["annotations"][SUBJECT_ANNOTATION] = json!(subject);
    (blobs, entry)
}

/// Stores a copy of an attestation manifest whose subject has another digest now. Only digests change, so all sizes
/// stay. Blocks.
pub(crate) fn restate(
    inner: &Arc<Inner>,
    mut variant: Variant,
    subject: Digest,
) -> Result<(Variant, Vec<Hold>), ContentError> {
    let (content, mut holds) = (&inner.content, Vec::new());
    let mut swaps = Vec::from_iter(variant.subject.replace(subject.clone()).zip(Some(subject)));
    // The configuration names the statements, and the manifest names both.
    for blob in variant.blobs.iter_mut().rev().chain([&mut variant.digest]) {
        let (old, mut text) = (blob.clone(), String::new());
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
