//! The keys of a volume that are Shoal's own, such as `x-backup` and `x-copies`.

use crate::error::Result;
use crate::fields::Fields;
use crate::node::Node;
use shoal_wire::docker::volume_policy::{SettingError, Settings, SnapshotPolicy, VolumePolicy};

/// Reads the settings from the keys of a volume.
pub(crate) fn policy(fields: &mut Fields<'_>) -> VolumePolicy {
    let mut policy = VolumePolicy::default();
    for (key, group, main) in [("x-backup", "backup", "to"), ("x-copies", "copies", "count")] {
        if let Some(node) = fields.take(key) {
            let set = |key: &str, text: &str| policy.set(&format!("{group}.{key}"), text);
            node.reported(each_setting(node, main, set));
        }
    }
    for (key, switch) in [("x-apart", "apart"), ("x-one-writer", "one-writer")] {
        if let Some(node) = fields.take(key) {
            let set = |text: &str| policy.set(switch, text).map_err(|why| node.error(why));
            node.reported(node.text().and_then(set));
        }
    }
    policy.snapshots = fields.with("x-snapshots", snapshots);
    policy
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
    each_setting(node, main, |key, text| settings.set(key, text))?;
    Ok(settings)
}

fn each_setting(
    node: &Node,
    main: &'static str,
    mut set: impl FnMut(&str, &str) -> std::result::Result<(), SettingError>,
) -> Result<()> {
    let mut set = |key: &str, value: &Node| {
        set(&key.replace('_', "-"), value.text()?).map_err(|why| value.error(why))
    };
    if node.as_text().is_some() {
        return set(main, node);
    }
    // Unlike elsewhere, a null value or a key that begins with `x-` is an error here, because
    // ignoring either could silently drop a protection.
    for (key, value) in node.entries()? {
        value.reported(set(key, value));
    }
    Fields::of(node)?.required(main, node).map(drop)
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
