//! Rows of images, of their histories and of search results.

use super::human::{self, short_id};
use super::list::Column;
use crate::local_time;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_model::image::reference::split_tag;
use shoal_wire::docker::image::{HistoryItem, ImageSummary, Manifest, Removed, SearchResult};

pub(crate) const COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("IMAGE ID", "ID"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
];

/// Maximum width of an instruction or a description in a table, as in Docker.
const TEXT_WIDTH: usize = 45;
const NONE: &str = "<none>";

/// The template that `--format raw` stands for.
pub(crate) fn raw_format(quiet: bool, with_digest: bool) -> String {
    if quiet {
        return "image_id: {{.ID}}".to_owned();
    }
    [
        "repository: {{.Repository}}\ntag: {{.Tag}}\n",
        if with_digest { "digest: {{.Digest}}\n" } else { "" },
        "image_id: {{.ID}}\ncreated_at: {{.CreatedAt}}\nvirtual_size: {{.Size}}\n",
    ]
    .concat()
}

/// One row for each name of an image; one without a name if it has none.
pub(crate) fn rows(image: &ImageSummary, now: Timestamp, whole: bool) -> Vec<Value> {
    let created = Timestamp::from_seconds(image.created);
    let digests = image.repo_digests.iter().filter_map(|name| name.split_once('@'));
    let mut names: Vec<_> = image.repo_tags.iter().map(|name| split_tag(name)).collect();
    if names.is_empty() {
        names.push((digests.clone().next().map_or(NONE, |(repository, _)| repository), None));
    }
    let id = image.id.as_str();
    let size = image.size;
    let shared = image.shared_size;
    let containers = image.containers;
    let row = |(repository, tag): (&str, Option<&str>)| {
        let digest = digests.clone().find(|(of, _)| *of == repository);
        json!({
            "Digest": digest.map_or(NONE, |(_, digest)| digest),
            "Repository": repository,
            "Tag": tag.unwrap_or(NONE),
            "ID": if whole { id.to_owned() } else { short_id(id) },
            "CreatedSince": format!("{} ago", human::since(created, now)),
            "CreatedAt": local_time::absolute(created),
            "Size": human::size(size),
            "SharedSize": human::precise_size(shared),
            "UniqueSize": human::precise_size(if shared < 0 { shared } else { size - shared }),
            "Containers": if containers < 0 { "N/A".to_owned() } else { containers.to_string() },
        })
    };
    names.into_iter().map(row).collect()
}

/// Each name with the platforms of its image below it. Images without a tag are shown only with
/// `all`.
pub(crate) fn tree(images: &[ImageSummary], all: bool) -> String {
    let mut named = Vec::new();
    for image in images {
        let tags = &image.repo_tags;
        named.extend(tags.iter().map(|tag| (false, tag.as_str(), image)));
        named.extend((all && tags.is_empty()).then_some((true, "<untagged>", image)));
    }
    named.sort_by_key(|(is_untagged, name, _)| (*is_untagged, *name));
    let line = |name: String, id: &str, [total, content]: [i64; 2], is_used: bool| {
        let used = if is_used { "U" } else { "" };
        vec![name, short_id(id), human::size(total), human::size(content), used.to_owned()]
    };
    let head = ["IMAGE", "ID", "DISK USAGE", "CONTENT SIZE", "EXTRA"];
    let mut lines = vec![head.map(str::to_owned).to_vec()];
    for (_, name, image) in named {
        let manifests = image.manifests.as_deref().unwrap_or_default();
        let sizes = |of: &[Manifest]| {
            [of.iter().map(|one| one.size.total).sum(), of.iter().map(|one| one.size.content).sum()]
        };
        let whole = if manifests.is_empty() { [image.size, 0] } else { sizes(manifests) };
        lines.push(line(name.to_owned(), &image.id, whole, image.containers > 0));
        let platforms = manifests.iter().filter_map(|one| Some((one, one.image_data.as_ref()?)));
        let mut platforms = platforms.peekable();
        while let Some((one, data)) = platforms.next() {
            let branch = if platforms.peek().is_some() { '├' } else { '└' };
            let platform = &data.platform;
            let parts = [&platform.os, &platform.architecture, &platform.variant]
                .map(|it| one_line(it, false));
            let name = format!("{branch}─ {}", parts.join("/").trim_end_matches('/'));
            let is_used = !data.containers.is_empty();
            lines.push(line(name, &one.id, sizes(std::slice::from_ref(one)), is_used));
        }
    }
    super::list::aligned(lines, 0)
}

/// Returns the row for one step of an image's history. If `now` is `None`, sizes and times are
/// exact instead of human-readable.
pub(crate) fn history_row(step: &HistoryItem, now: Option<Timestamp>, whole: bool) -> Value {
    let created = Timestamp::from_seconds(step.created);
    let id = step.id.as_str();
    let size = step.size;
    let at = local_time::rfc3339(created, false);
    let since = match now {
        None => at.clone(),
        Some(_) if created.0 <= 0 => "N/A".to_owned(),
        Some(now) => format!("{} ago", human::since(created, now)),
    };
    json!({
        "ID": if whole { id.to_owned() } else { short_id(id) },
        "CreatedAt": at,
        "CreatedSince": since,
        "CreatedBy": one_line(&step.created_by, whole),
        "Size": if now.is_some() { human::size(size) } else { size.to_string() },
        "Comment": one_line(&step.comment, true),
    })
}

pub(crate) fn search_row(found: &SearchResult, json: bool, whole: bool) -> Value {
    let mark = |on: bool| match on {
        on if json => on.to_string(),
        on => if on { "[OK]" } else { "" }.to_owned(),
    };
    json!({
        "Name": one_line(&found.name, true),
        "Description": one_line(&found.description, whole),
        "StarCount": found.star_count.to_string(),
        "IsOfficial": mark(found.is_official),
        "IsAutomated": mark(found.is_automated),
    })
}

/// Sanitizes untrusted text, which must not control the terminal.
pub(crate) fn one_line(text: &str, whole: bool) -> String {
    let line = text.replace(char::is_control, " ");
    if whole { line } else { human::ellipsis(&line, TEXT_WIDTH) }
}

/// Returns the line for a removed tag or image. `untagged` and `deleted` are the words for these
/// two cases.
pub(crate) fn removal(gone: &Removed, [untagged, deleted]: [&str; 2]) -> String {
    match gone {
        Removed::Untagged(name) => format!("{untagged}: {name}\n"),
        Removed::Deleted(id) => format!("{deleted}: {id}\n"),
    }
}
