//! The tables of `system df`, and rows of volumes.

use super::human::{self, precise_size};
use super::list::{self, Column, ListStyle};
use super::{containers, images, template};
use crate::error::Result;
use crate::json::{items, number, text};
use crate::local_time;
use serde::Deserialize as _;
use serde_json::{Value, json};
use shoal_model::Timestamp;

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

/// Whether an object is in use, and the bytes that only it takes.
type Measure = fn(&Value) -> (bool, i64);

pub(crate) fn summary(usage: &Value, format: Option<&str>) -> Result<String> {
    let kinds: [(&str, &str, Measure); 4] = [
        ("Images", "Images", |one| {
            (
                number(&one["Containers"]) > 0,
                number(&one["Size"]) - number(&one["SharedSize"]).max(0),
            )
        }),
        ("Containers", "Containers", |one| {
            (
                matches!(text(&one["State"]), "running" | "paused" | "restarting"),
                number(&one["SizeRw"]),
            )
        }),
        ("Local Volumes", "Volumes", |one| {
            (number(&one["UsageData"]["RefCount"]) > 0, number(&one["UsageData"]["Size"]).max(0))
        }),
        ("Build Cache", "BuildCache", |one| (one["InUse"] == true, number(&one["Size"]))),
    ];
    let rows = list::rows(kinds.into_iter().map(|(title, field, measure)| {
        let all = items(&usage[field]).iter().map(measure);
        let free: i64 = all.clone().filter(|(used, _)| !used).map(|(_, size)| size).sum();
        let (total, free) = match field {
            // Only the daemon knows which layers are shared by unused images alone.
            "Images" => (
                number(&usage["LayersSize"]),
                usage["ImageUsage"]["Reclaimable"].as_i64().unwrap_or(free),
            ),
            _ => (all.clone().map(|(_, size)| size).sum(), free),
        };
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

pub(crate) fn details(usage: &Value, format: Option<&str>, now: Timestamp) -> Result<String> {
    let format = format.filter(|format| *format != "table");
    let (whole, all) = (format.is_some(), |field: &str| items(&usage[field]).iter());
    let images =
        list::rows(all("Images").flat_map(|one| images::rows(one, now, whole).into_iter().take(1)));
    let containers = list::rows(all("Containers").map(|one| {
        let mut row =
            containers::Summary::deserialize(one).unwrap_or_default().row(now, whole, true);
        row["Size"] = human::size(number(&one["SizeRw"])).into();
        row
    }));
    let volumes = list::rows(all("Volumes").map(volume_row));
    let cache = list::rows(all("BuildCache").map(|one| cache_row(one, now, whole)));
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
        precise_size(all("BuildCache").map(|one| number(&one["Size"])).sum()),
        list::table(&cache, CACHE),
    ))
}

pub(crate) fn volume_row(volume: &Value) -> Value {
    let usage = &volume["UsageData"];
    json!({
        "Driver": volume["Driver"],
        "Name": volume["Name"],
        "Mountpoint": volume["Mountpoint"],
        "Scope": volume["Scope"],
        "Labels": volume["Labels"],
        "Links": usage["RefCount"].as_i64().map_or("N/A".to_owned(), |count| count.to_string()),
        "Size": precise_size(usage["Size"].as_i64().unwrap_or(-1)),
        // Only Docker's CSI volumes have these.
        "Group": "N/A",
        "Availability": "N/A",
        "Status": "N/A",
    })
}

fn cache_row(record: &Value, now: Timestamp, whole: bool) -> Value {
    let (id, time) = (text(&record["ID"]), |field: &str| human::parse(text(&record[field])));
    let ago = |field: &str| time(field).map(|at| human::since(at, now) + " ago");
    json!({
        "ID": if whole { id.to_owned() } else { human::short_id(id) },
        "Description": images::one_line(&record["Description"], true),
        "CreatedAt": time("CreatedAt").map(local_time::absolute),
        "LastUsedAt": time("LastUsedAt").map(local_time::absolute),
        "InUse": record["InUse"],
        "CacheType": record["Type"],
        "Size": human::size(number(&record["Size"])),
        "CreatedSince": ago("CreatedAt"),
        "LastUsedSince": ago("LastUsedAt"),
        "UsageCount": record["UsageCount"],
        "Shared": record["Shared"],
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
        let short = summary(&usage, Some("raw")).unwrap();
        assert!(short.contains("\n\ntype: Local Volumes\ntotal: 1\nactive: 0\n"), "{short}");
        let long = details(&usage, Some("raw"), Timestamp(0)).unwrap();
        let image = "type: Image\nrepository: web\ntag: 1\ndigest: <none>\nimage_id: sha256:ab\n";
        assert!(long.starts_with(image), "{long}");
        assert!(long.ends_with("\n\ntype: Volume\nname: data\ndriver: local\n\n"), "{long}");
    }
}
