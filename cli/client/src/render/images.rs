//! Rows of images, of their histories and of search results.

use super::human::{self, short_id};
use super::list::Column;
use crate::json::{items, number, text};
use crate::local_time;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_model::reference::split_tag;

pub(crate) const COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("IMAGE ID", "ID"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
];

/// Characters of an instruction or a description in a table, as docker's.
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
pub(crate) fn rows(image: &Value, now: Timestamp, whole: bool) -> Vec<Value> {
    let created = Timestamp::from_seconds(number(&image["Created"]));
    let digests = items(&image["RepoDigests"]).iter().filter_map(|name| text(name).split_once('@'));
    let mut names: Vec<_> =
        items(&image["RepoTags"]).iter().map(|name| split_tag(text(name))).collect();
    if names.is_empty() {
        names.push((digests.clone().next().map_or(NONE, |(repository, _)| repository), None));
    }
    let (id, size, shared) =
        (text(&image["Id"]), number(&image["Size"]), number(&image["SharedSize"]));
    let containers = number(&image["Containers"]);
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

/// Each name with the platforms of its image below it. Images without a tag are shown only with `all`.
pub(crate) fn tree(images: &[Value], all: bool) -> String {
    let mut named = Vec::new();
    for image in images {
        let tags = items(&image["RepoTags"]);
        named.extend(tags.iter().map(|tag| (false, text(tag), image)));
        named.extend((all && tags.is_empty()).then_some((true, "<untagged>", image)));
    }
    named.sort_by_key(|(is_untagged, name, _)| (*is_untagged, *name));
    let line = |name: String, id: &Value, [total, content]: [i64; 2], is_used: bool| {
        let used = if is_used { "U" } else { "" };
        vec![name, short_id(text(id)), human::size(total), human::size(content), used.to_owned()]
    };
    let head = ["IMAGE", "ID", "DISK USAGE", "CONTENT SIZE", "EXTRA"];
    let mut lines = vec![head.map(str::to_owned).to_vec()];
    for (_, name, image) in named {
        let manifests = items(&image["Manifests"]);
        let sizes = |of: &[Value]| {
            ["Total", "Content"].map(|key| of.iter().map(|one| number(&one["Size"][key])).sum())
        };
        let whole =
            if manifests.is_empty() { [number(&image["Size"]), 0] } else { sizes(manifests) };
        lines.push(line(name.to_owned(), &image["Id"], whole, number(&image["Containers"]) > 0));
        let mut platforms = manifests.iter().filter(|one| one["Kind"] == "image").peekable();
        while let Some(one) = platforms.next() {
            let (branch, data) =
                (if platforms.peek().is_some() { '├' } else { '└' }, &one["ImageData"]);
            let parts = ["os", "architecture", "variant"]
                .map(|key| one_line(&data["Platform"][key], false));
            let name = format!("{branch}─ {}", parts.join("/").trim_end_matches('/'));
            let is_used = !items(&data["Containers"]).is_empty();
            lines.push(line(name, &one["ID"], sizes(std::slice::from_ref(one)), is_used));
        }
    }
    super::list::aligned(lines, 0)
}

/// Without `now`, sizes and times are exact.
pub(crate) fn history_row(step: &Value, now: Option<Timestamp>, whole: bool) -> Value {
    let created = Timestamp::from_seconds(number(&step["Created"]));
    let (id, size) = (text(&step["Id"]), number(&step["Size"]));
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
        "CreatedBy": one_line(&step["CreatedBy"], whole),
        "Size": if now.is_some() { human::size(size) } else { size.to_string() },
        "Comment": one_line(&step["Comment"], true),
    })
}

pub(crate) fn search_row(found: &Value, json: bool, whole: bool) -> Value {
    let mark = |field: &str| match found[field] == true {
        on if json => on.to_string(),
        on => if on { "[OK]" } else { "" }.to_owned(),
    };
    json!({
        "Name": one_line(&found["name"], true),
        "Description": one_line(&found["description"], whole),
        "StarCount": number(&found["star_count"]).to_string(),
        "IsOfficial": mark("is_official"),
        "IsAutomated": mark("is_automated"),
    })
}

/// A stranger's text, which must not control the terminal.
pub(crate) fn one_line(value: &Value, whole: bool) -> String {
    let line = text(value).replace(char::is_control, " ");
    if whole { line } else { human::ellipsis(&line, TEXT_WIDTH) }
}

/// The line for a name or an image that was removed, with the words for these two.
pub(crate) fn removal(gone: &Value, [untagged, deleted]: [&str; 2]) -> String {
    match text(&gone["Deleted"]) {
        "" => format!("{untagged}: {}\n", text(&gone["Untagged"])),
        id => format!("{deleted}: {id}\n"),
    }
}
