//! The tables of `system df`, and rows of volumes.

use super::human::{self, precise_size};
use super::list::{self, Column, ListStyle};
use super::{containers, images, template};
use crate::error::Result;
use crate::local_time;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_wire::docker::usage::{CacheRecord, DiskUsage};
use shoal_wire::docker::volume::Volume;

const SUMMARY: &[Column] = &[
    ("TYPE", "Type"),
    ("TOTAL", "TotalCount"),
    ("ACTIVE", "Active"),
    ("SIZE", "Size"),
    ("RECLAIMABLE", "Reclaimable"),
];
const IMAGES: &[Column] =
    &[("SHARED SIZE", "SharedSize"), ("UNIQUE SIZE", "UniqueSize"), ("CONTAINERS", "Containers")];
const CONTAINERS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("LOCAL VOLUMES", "LocalVolumes"),
    ("SIZE", "Size"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("NAMES", "Names"),
];
const VOLUMES: &[Column] = &[("VOLUME NAME", "Name"), ("LINKS", "Links"), ("SIZE", "Size")];
const CACHE: &[Column] = &[
    ("CACHE ID", "ID"),
    ("CACHE TYPE", "CacheType"),
    ("SIZE", "Size"),
    ("CREATED", "CreatedSince"),
    ("LAST USED", "LastUsedSince"),
    ("USAGE", "UsageCount"),
    ("SHARED", "Shared"),
];

const SUMMARY_RAW: &str = "type: {{.Type}}\ntotal: {{.TotalCount}}\nactive: {{.Active}}\nsize: {{.Size}}\n\
    reclaimable: {{.Reclaimable}}\n";
/// The template that `--format raw` stands for.
pub(crate) const VOLUME_RAW: &str = "name: {{.Name}}\ndriver: {{.Driver}}\n";
const CACHE_RAW: &str = "build_cache_id: {{.ID}}\nparent_id: \nbuild_cache_type: {{.CacheType}}\n\
    description: {{.Description}}\ncreated_at: {{.CreatedAt}}\ncreated_since: {{.CreatedSince}}\n\
    last_used_at: {{.LastUsedAt}}\nlast_used_since: {{.LastUsedSince}}\nusage_count: {{.UsageCount}}\n\
    in_use: {{.InUse}}\nshared: {{.Shared}}\n";

/// Returns, for each object, whether it is in use, and the bytes that it does not share with
/// others.
fn measure<T>(objects: &Option<Vec<T>>, one: fn(&T) -> (bool, i64)) -> Vec<(bool, i64)> {
    objects.iter().flatten().map(one).collect()
}

pub(crate) fn summary(usage: &DiskUsage, format: Option<&str>) -> Result<String> {
    let images = measure(&usage.images, |it| (it.containers > 0, it.size - it.shared_size.max(0)));
    let containers = measure(&usage.containers, |it| {
        (matches!(it.state.as_str(), "running" | "paused" | "restarting"), it.size_rw.unwrap_or(0))
    });
    let volumes = measure(&usage.volumes, |it| {
        it.usage_data.as_ref().map_or((false, 0), |data| (data.ref_count > 0, data.size.max(0)))
    });
    // Use the daemon's figure for reclaimable space, because only the daemon knows which layers
    // belong to unused images alone.
    let free_layers = usage.image_usage.as_ref().map(|totals| totals.reclaimable);
    let kinds = [
        ("Images", images, usage.layers_size, free_layers),
        ("Containers", containers, None, None),
        ("Local Volumes", volumes, None, None),
        ("Build Cache", measure(&usage.build_cache, |it| (it.in_use, it.size)), None, None),
    ];
    let rows = list::rows(kinds.into_iter().map(|(title, all, total, free)| {
        let all = all.into_iter();
        let total: i64 = total.unwrap_or_else(|| all.clone().map(|(_, size)| size).sum());
        let unused = all.clone().filter(|(used, _)| !used);
        let free: i64 = free.unwrap_or_else(|| unused.map(|(_, size)| size).sum());
        let share = (free * 100).checked_div(total).map(|share| format!(" ({share}%)"));
        json!({
            "Type": title,
            "TotalCount": all.len().to_string(),
            "Active": all.filter(|(used, _)| *used).count().to_string(),
            "Size": precise_size(total),
            "Reclaimable": precise_size(free) + &share.unwrap_or_default(),
        })
    }));
    list::render(&rows, SUMMARY, &[], &ListStyle { format, quiet: None }.with_raw(SUMMARY_RAW))
}

pub(crate) fn details(usage: &DiskUsage, format: Option<&str>, now: Timestamp) -> Result<String> {
    let format = format.filter(|format| *format != "table");
    let whole = format.is_some();
    let images = list::rows(
        usage
            .images
            .iter()
            .flatten()
            .flat_map(|one| images::rows(one, now, whole).into_iter().take(1)),
    );
    let containers = list::rows(usage.containers.iter().flatten().map(|one| {
        let mut row = containers::row(one, now, whole, true);
        row["Size"] = human::size(one.size_rw.unwrap_or(0)).into();
        row
    }));
    let volumes = list::rows(usage.volumes.iter().flatten().map(volume_row));
    let cache =
        list::rows(usage.build_cache.iter().flatten().map(|one| cache_row(one, now, whole)));
    if format == Some("raw") {
        let raw = |kind: &str, rows: &[list::Row], template: &str| {
            list::lines(rows, &format!("type: {kind}\n{template}"))
        };
        return Ok([
            raw("Image", &images, &images::raw_format(false, true))?,
            raw("Container", &containers, &containers::raw_format(false, true))?,
            raw("Volume", &volumes, VOLUME_RAW)?,
            raw("Build Cache", &cache, CACHE_RAW)?,
        ]
        .concat());
    }
    if let Some(format) = format {
        let value = json!({"Images": images, "Containers": containers, "Volumes": volumes, "BuildCache": cache});
        return Ok(template::Format::parse(format)?.render(&value)? + "\n");
    }
    Ok(format!(
        "Images space usage:\n\n{}\nContainers space usage:\n\n{}\nLocal Volumes space usage:\n\n{}\n\
         Build cache usage: {}\n\n{}",
        list::table(&images, &[images::COLUMNS, IMAGES].concat()),
        list::table(&containers, CONTAINERS),
        list::table(&volumes, VOLUMES),
        precise_size(usage.build_cache.iter().flatten().map(|one| one.size).sum()),
        list::table(&cache, CACHE),
    ))
}

pub(crate) fn volume_row(volume: &Volume) -> Value {
    let usage = volume.usage_data.as_ref();
    json!({
        "Driver": volume.driver,
        "Name": volume.name,
        "Mountpoint": volume.mountpoint,
        "Scope": volume.scope,
        "Labels": volume.labels,
        "Links": usage.map_or("N/A".to_owned(), |it| it.ref_count.to_string()),
        "Size": precise_size(usage.map_or(-1, |it| it.size)),
        // These fields apply only to Docker's CSI volumes.
        "Group": "N/A",
        "Availability": "N/A",
        "Status": "N/A",
    })
}

fn cache_row(record: &CacheRecord, now: Timestamp, whole: bool) -> Value {
    let id = record.id.as_str();
    let time = human::parse;
    let ago = |field: &str| time(field).map(|at| human::since(at, now) + " ago");
    json!({
        "ID": if whole { id.to_owned() } else { human::short_id(id) },
        "Description": images::one_line(&record.description, true),
        "CreatedAt": time(&record.created_at).map(local_time::absolute),
        "LastUsedAt": time(&record.last_used_at).map(local_time::absolute),
        "InUse": record.in_use,
        "CacheType": record.kind,
        "Size": human::size(record.size),
        "CreatedSince": ago(&record.created_at),
        "LastUsedSince": ago(&record.last_used_at),
        "UsageCount": record.usage_count,
        "Shared": record.shared,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_format_has_dockers_keys() {
        let usage = json!({
            "Images": [{"Id": "sha256:ab", "RepoTags": ["web:1"]}],
            "Volumes": [{"Name": "data", "Driver": "local"}],
        });
        let usage = serde_json::from_value(usage).unwrap();
        let short = summary(&usage, Some("raw")).unwrap();
        assert!(short.contains("\n\ntype: Local Volumes\ntotal: 1\nactive: 0\n"), "{short}");
        let long = details(&usage, Some("raw"), Timestamp(0)).unwrap();
        let image = "type: Image\nrepository: web\ntag: 1\ndigest: <none>\nimage_id: sha256:ab\n";
        assert!(long.starts_with(image), "{long}");
        assert!(long.ends_with("\n\ntype: Volume\nname: data\ndriver: local\n\n"), "{long}");
    }
}
