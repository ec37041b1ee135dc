//! The keys `x-backup`, `x-copies`, `x-snapshots` and `x-shared` of a volume.

use crate::error::Result;
use crate::fields::Fields;
use crate::node::Node;
use shoal_wire::docker::volume_policy::{
    BackupPolicy, CopyPolicy, Settings, SnapshotPolicy, VolumePolicy,
};

/// Reads these keys from those of a volume.
pub(crate) fn policy(fields: &mut Fields<'_>) -> VolumePolicy {
    let backup = fields.with("x-backup", |node| settings::<BackupPolicy>(node, "to"));
    let copies = fields.with("x-copies", |node| settings::<CopyPolicy>(node, "count"));
    let snapshots = fields.with("x-snapshots", snapshots);
    VolumePolicy {
        backup,
        copies: copies.filter(|it| it.count > 0),
        snapshots,
        ..VolumePolicy::default()
    }
}

/// Reads `true`, `false`, a size, or a mapping with the size.
fn snapshots(node: &Node) -> Result<SnapshotPolicy> {
    let enabled = match node.as_text() {
        Some("true" | "on") => true,
        Some("false" | "off") => false,
        _ => return settings(node, "size"),
    };
    Ok(SnapshotPolicy { enabled: Some(enabled), size_bytes: 0 })
}

/// Reads a mapping, or a single value that stands for its `main` key.
pub(crate) fn settings<T: Settings>(node: &Node, main: &'static str) -> Result<T> {
    let mut settings = T::default();
    let mut set = |key: &str, value: &Node| {
        settings.set(&key.replace('_', "-"), value.text()?).map_err(|why| value.error(why))
    };
    if node.as_text().is_some() {
        set(main, node)?;
    } else {
        // Unlike elsewhere, a null is an error and so is a key that begins with `x-`: neither may drop a protection.
        for (key, value) in node.entries()? {
            value.reported(set(key, value));
        }
        Fields::of(node)?.required(main, node)?;
    }
    Ok(settings)
}

/// The value of the label that marks a volume as shared.
pub(crate) fn shared(node: &Node) -> Result<Option<&'static str>> {
    match node.text()? {
        "false" => Ok(None),
        "true" | "one-writer" => Ok(Some("one-writer")),
        "many-writers" => Ok(Some("many-writers")),
        _ => Err(node.expected("true, one-writer or many-writers")),
    }
}
