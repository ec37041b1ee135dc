//! Writes images and what happens to them.

use crate::time::{NEVER, rfc3339, unix_seconds};
use crate::version::ApiVersion;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use serde_json::{Value, json};
use shoal_image::{Distribution, Image, Progress, Removed, Variants};
use shoal_model::Timestamp;

/// The fields of a container's configuration that an image has too.
pub(crate) const SETTINGS: [&str; 13] = [
    "User",
    "ExposedPorts",
    "Env",
    "Cmd",
    "Healthcheck",
    "ArgsEscaped",
    "Volumes",
    "WorkingDir",
    "Entrypoint",
    "OnBuild",
    "Labels",
    "StopSignal",
    "Shell",
];

/// Writes one row of `GET /images/json`.
pub(crate) fn summary(image: &Image, containers: usize, version: ApiVersion) -> Value {
    let mut out = json!({
        "Id": image.id.to_string(),
        "ParentId": parent(image),
        "RepoTags": image.repo_tags,
        "RepoDigests": image.repo_digests,
        "Created": unix_seconds(image.created),
        "Size": image.size,
        "SharedSize": -1,
        "Labels": image.json["config"]["Labels"],
        "Containers": containers,
    });
    if version.before(44) {
        out["VirtualSize"] = image.size.into();
    }
    if version.before(43) && image.repo_tags.is_empty() && image.repo_digests.is_empty() {
        out["RepoTags"] = json!(["<none>:<none>"]);
        out["RepoDigests"] = json!(["<none>@<none>"]);
    }
    out
}

fn parent(image: &Image) -> String {
    image.parent.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Labels of an image.
pub(crate) fn labels(image: &Image) -> std::collections::BTreeMap<String, String> {
    image
        .config
        .config()
        .as_ref()
        .and_then(|config| config.labels().clone())
        .unwrap_or_default()
        .into_iter()
        .collect()
}

/// Writes `GET /images/{name}/json`.
pub(crate) fn inspect(image: &Image, version: ApiVersion) -> Value {
    let (stored, history) = (&image.json, image.history());
    let layers: Value = image.layers.iter().map(|layer| layer.diff_id.to_string()).collect();
    let mut out = json!({
        "Id": image.id.to_string(),
        "RepoTags": image.repo_tags,
        "RepoDigests": image.repo_digests,
        "Config": config(&stored["config"], version),
        "Architecture": stored["architecture"],
        "Os": stored["os"],
        "Size": image.size,
        "GraphDriver": { "Name": "overlay2", "Data": null },
        "RootFS": { "Type": "layers", "Layers": layers },
        "Metadata": { "LastTagTime": image.tagged.map_or_else(|| NEVER.to_owned(), rfc3339) },
    });
    // With the version from which a field is left out when it is empty.
    for (key, value, omitted_since) in [
        ("Parent", parent(image).as_str(), 52),
        ("Comment", history.last().map_or("", |line| text(&line["comment"])), 52),
        ("DockerVersion", text(&stored["docker_version"]), 52),
        ("Author", text(&stored["author"]), 52),
        ("Variant", text(&stored["variant"]), 0),
        ("OsVersion", text(&stored["os.version"]), 0),
    ] {
        if !value.is_empty() || version.before(omitted_since) {
            out[key] = value.into();
        }
    }
    if let Some(created) = stored["created"].as_str().or(version.before(44).then_some(NEVER)) {
        out["Created"] = created.into();
    }
    if version.before(44) {
        out["VirtualSize"] = image.size.into();
    }
    if version.before(45) {
        out["Container"] = text(&stored["container"]).into();
        // Compose 1 looks here for the volumes that it must carry over to a new container.
        out["ContainerConfig"] =
            config(stored.get("container_config").unwrap_or(&stored["config"]), version);
    }
    out
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether Go's encoder would keep a value in a field marked `omitempty`.
pub(crate) fn is_set(value: &Value) -> bool {
    ![Value::Null, json!(""), json!(false), json!([]), json!({})].contains(value)
}

fn config(stored: &Value, version: ApiVersion) -> Value {
    let mut out = json!({});
    for (keys, empty, omitted_since) in [
        (&["Hostname", "Domainname", "Image"][..], json!(""), 50),
        (
            &["AttachStdin", "AttachStdout", "AttachStderr", "Tty", "OpenStdin", "StdinOnce"],
            json!(false),
            50,
        ),
        (&["User", "WorkingDir"], json!(""), 52),
        (&["Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "Volumes"], Value::Null, 52),
    ] {
        if version.before(omitted_since) {
            keys.iter().for_each(|key| out[key] = empty.clone());
        }
    }
    for key in SETTINGS.into_iter().filter(|key| is_set(&stored[key])) {
        out[key] = stored[key].clone();
    }
    out
}

/// Writes `GET /images/{name}/history`: newest first. `line` is the image, followed by its ancestors.
pub(crate) fn history(line: &[Image]) -> Value {
    let Some(image) = line.first() else { return json!([]) };
    let (mut layers, mut rows) = (image.layers.iter(), Vec::new());
    for entry in image.history() {
        let layer = if entry["empty_layer"] == true { None } else { layers.next() };
        rows.push(json!({
            "Id": "<missing>",
            "Created": Timestamp::from_rfc3339(text(&entry["created"])).map_or(0, unix_seconds),
            "CreatedBy": text(&entry["created_by"]),
            "Tags": null,
            "Size": layer.map_or(0, |layer| layer.unpacked_bytes),
            "Comment": text(&entry["comment"]),
        }));
    }
    for image in line.iter().rev() {
        if let Some(row) = image.history().len().checked_sub(1).and_then(|last| rows.get_mut(last))
        {
            row["Id"] = image.id.to_string().into();
            row["Tags"] = json!((!image.repo_tags.is_empty()).then_some(&image.repo_tags));
        }
    }
    rows.into_iter().rev().collect()
}

/// Writes the result of a removal.
pub(crate) fn removed(removed: &[Removed]) -> Value {
    removed
        .iter()
        .map(|step| match step {
            Removed::Untagged(name) => json!({ "Untagged": name }),
            Removed::Deleted(id) => json!({ "Deleted": id.to_string() }),
        })
        .collect()
}

/// Adds what `manifests=1` asks for. `containers` are the ids of those that use the image.
pub(crate) fn add_manifests(out: &mut Value, image: &Image, all: &Variants, containers: &[String]) {
    let rows = all.list.iter().map(|variant| {
        let is_own = variant.digest == image.manifest;
        let (unpacked, containers) = if is_own { (image.size, containers) } else { (0, &[][..]) };
        let mut row = json!({
            "ID": variant.digest.to_string(),
            "Descriptor": variant.descriptor,
            "Available": variant.is_available(),
            "Size": { "Content": variant.content_bytes, "Total": variant.content_bytes + unpacked },
            "Kind": "unknown",
        });
        let platform = &variant.descriptor["platform"];
        if let Some(subject) = &variant.subject {
            row["Kind"] = "attestation".into();
            row["AttestationData"] = json!({ "For": subject.to_string() });
        } else if platform.is_object() {
            row["Kind"] = "image".into();
            row["ImageData"] =
                json!({ "Platform": platform, "Size": { "Unpacked": unpacked }, "Containers": containers });
        }
        row
    });
    out["Manifests"] = rows.collect();
    out["Descriptor"] = all.descriptor();
}

pub(crate) fn progress_lines(
    mut events: tokio::sync::mpsc::Receiver<Progress>,
) -> BoxStream<'static, Value> {
    stream::poll_fn(move |cx| events.poll_recv(cx)).map(|event| progress(&event)).boxed()
}

/// Writes one line of the progress of a pull, a push or a load.
pub(crate) fn progress(event: &Progress) -> Value {
    match event {
        Progress::Status { id, message } if id.is_empty() => json!({ "status": message }),
        Progress::Status { id, message } => json!({ "status": message, "id": id }),
        Progress::Layer { id, state } => {
            let detail = match state.counts() {
                Some((current, total)) => json!({ "current": current, "total": total }),
                None => json!({}),
            };
            let mut out = json!({ "status": state.status(), "progressDetail": detail, "id": id });
            if let Some((current, total)) = state.counts() {
                out["progress"] = json!(bar(current, total));
            }
            out
        }
    }
}

/// The bar that Docker's daemon draws for clients without a terminal.
fn bar(current: u64, total: u64) -> String {
    const WIDTH: u64 = 50;
    let done = current.saturating_mul(WIDTH).checked_div(total).unwrap_or(0).min(WIDTH) as usize;
    let rest = WIDTH as usize - done;
    format!("[{}>{}] {} / {}", "=".repeat(done), " ".repeat(rest), bytes(current), bytes(total))
}

fn bytes(count: u64) -> String {
    let mut value = count as f64;
    for unit in ["B", "kB", "MB", "GB"] {
        if value < 1000.0 {
            return format!("{value:.4}").trim_end_matches('0').trim_end_matches('.').to_owned()
                + unit;
        }
        value /= 1000.0;
    }
    format!("{value:.3}TB")
}

/// A registry's information about a name.
pub(crate) fn distribution(found: &Distribution) -> Value {
    let platforms = found.platforms.iter();
    let platforms = platforms
        .map(|platform| json!({ "architecture": platform.architecture, "os": platform.os }));
    json!({
        "Descriptor": {
            "mediaType": found.media_type,
            "digest": found.digest.to_string(),
            "size": found.size,
        },
        "Platforms": platforms.collect::<Vec<_>>(),
    })
}
