//! Converts images and the results of image operations to their API form.

use crate::time::{NEVER, rfc3339_or_never, unix_seconds};
use crate::version::ApiVersion;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use serde_json::{Map, Value};
use shoal_image::{Distribution, Image, Progress, Removed, Variants};
use shoal_model::Timestamp;
use shoal_wire::docker::image as wire;
use shoal_wire::docker::progress::{Message, ProgressDetail};
use shoal_wire::go::{self, non_empty};

/// The container configuration fields that also exist in an image's configuration.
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
pub(crate) fn summary(image: &Image, containers: usize, version: ApiVersion) -> wire::ImageSummary {
    let has_labels = image.json["config"]["Labels"].is_object();
    let mut out = wire::ImageSummary {
        id: image.id.to_string(),
        parent_id: parent(image),
        repo_tags: image.repo_tags.clone(),
        repo_digests: image.repo_digests.clone(),
        created: unix_seconds(image.created),
        size: image.size.cast_signed(),
        virtual_size: version.before(44).then_some(image.size.cast_signed()),
        shared_size: -1,
        labels: has_labels.then(|| labels(image)),
        containers: containers as i64,
        ..wire::ImageSummary::default()
    };
    if version.before(43) && image.repo_tags.is_empty() && image.repo_digests.is_empty() {
        out.repo_tags.push("<none>:<none>".into());
        out.repo_digests.push("<none>@<none>".into());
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
pub(crate) fn inspect(image: &Image, version: ApiVersion) -> wire::ImageInspect {
    let stored = &image.json;
    let history = image.history();
    let field = |key: &str| text(&stored[key]).to_owned();
    let optional = |text: String| (version.before(52) || !text.is_empty()).then_some(text);
    let layers = image.layers.iter().map(|layer| layer.diff_id.to_string()).collect();
    let created = stored["created"].as_str().or(version.before(44).then_some(NEVER));
    // Compose 1 looks here for the volumes that it must carry over to a new container.
    let of_container = stored.get("container_config").unwrap_or(&stored["config"]);
    wire::ImageInspect {
        id: image.id.to_string(),
        repo_tags: image.repo_tags.clone(),
        repo_digests: image.repo_digests.clone(),
        parent: optional(parent(image)),
        comment: optional(history.last().map_or("", |line| text(&line["comment"])).into()),
        created: created.map(str::to_owned),
        container: version.before(45).then(|| field("container")),
        container_config: version.before(45).then(|| config(of_container, version)),
        docker_version: optional(field("docker_version")),
        author: optional(field("author")),
        config: config(&stored["config"], version),
        architecture: field("architecture"),
        variant: field("variant"),
        os: field("os"),
        os_version: field("os.version"),
        size: image.size.cast_signed(),
        virtual_size: version.before(44).then_some(image.size.cast_signed()),
        graph_driver: wire::GraphDriver { name: "overlay2".into(), data: None },
        root_fs: wire::RootFs { kind: "layers".into(), layers },
        metadata: wire::ImageMetadata { last_tag_time: rfc3339_or_never(image.tagged) },
        descriptor: None,
        manifests: None,
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether Go's encoder would keep a value in a field marked `omitempty`.
pub(crate) fn is_set(value: &Value) -> bool {
    value.as_object().map_or_else(|| !go::is_zero(value), |object| !object.is_empty())
}

fn config(stored: &Value, version: ApiVersion) -> Map<String, Value> {
    let mut out = Map::new();
    for (keys, empty, omitted_since) in [
        (&["Hostname", "Domainname", "Image"][..], Value::from(""), 50),
        (
            &["AttachStdin", "AttachStdout", "AttachStderr", "Tty", "OpenStdin", "StdinOnce"],
            Value::Bool(false),
            50,
        ),
        (&["User", "WorkingDir"], Value::from(""), 52),
        (&["Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "Volumes"], Value::Null, 52),
    ] {
        if version.before(omitted_since) {
            out.extend(keys.iter().map(|&key| (key.to_owned(), empty.clone())));
        }
    }
    for key in SETTINGS.into_iter().filter(|key| is_set(&stored[key])) {
        out.insert(key.to_owned(), stored[key].clone());
    }
    out
}

/// Writes `GET /images/{name}/history`: newest first. `line` is the image, followed by its
/// ancestors.
pub(crate) fn history(line: &[Image]) -> Vec<wire::HistoryItem> {
    let Some(image) = line.first() else { return Vec::new() };
    let mut layers = image.layers.iter();
    let mut rows = Vec::new();
    for entry in image.history() {
        let layer = if entry["empty_layer"] == true { None } else { layers.next() };
        rows.push(wire::HistoryItem {
            id: "<missing>".into(),
            created: Timestamp::from_rfc3339(text(&entry["created"])).map_or(0, unix_seconds),
            created_by: text(&entry["created_by"]).into(),
            tags: None,
            size: layer.map_or(0, |layer| layer.unpacked_bytes.cast_signed()),
            comment: text(&entry["comment"]).into(),
        });
    }
    for image in line.iter().rev() {
        if let Some(row) = image.history().len().checked_sub(1).and_then(|last| rows.get_mut(last))
        {
            (row.id, row.tags) = (image.id.to_string(), non_empty(image.repo_tags.clone()));
        }
    }
    rows.into_iter().rev().collect()
}

/// Writes the result of a removal.
pub(crate) fn removed(removed: &[Removed]) -> Vec<wire::Removed> {
    let write = |step: &Removed| match step {
        Removed::Untagged(name) => wire::Removed::Untagged(name.clone()),
        Removed::Deleted(id) => wire::Removed::Deleted(id.to_string()),
    };
    removed.iter().map(write).collect()
}

/// Converts a descriptor that the image store has already parsed and re-serialized, so it is known
/// to be well-formed.
pub(crate) fn descriptor(json: Value) -> wire::Descriptor {
    go::decode(json).map(|it| it.value).unwrap_or_default()
}

/// Builds the manifest list that is returned for `manifests=1`. `containers` are the ids of the
/// containers that use the image.
pub(crate) fn manifests(
    image: &Image,
    all: &Variants,
    containers: &[String],
) -> Vec<wire::Manifest> {
    let rows = all.list.iter().map(|variant| {
        let is_own = variant.digest == image.manifest;
        let (unpacked, containers) = if is_own { (image.size, containers) } else { (0, &[][..]) };
        let unpacked = unpacked.cast_signed();
        let content = variant.content_bytes.cast_signed();
        let mut row = wire::Manifest {
            id: variant.digest.to_string(),
            descriptor: descriptor(variant.descriptor.clone()),
            available: variant.is_available(),
            size: wire::ManifestSize { content, total: content.saturating_add(unpacked) },
            kind: "unknown".into(),
            ..wire::Manifest::default()
        };
        if let Some(subject) = &variant.subject {
            row.kind = "attestation".into();
            row.attestation_data = Some(wire::AttestationData { subject: subject.to_string() });
        } else if let Some(platform) = row.descriptor.platform.clone() {
            let size = wire::UnpackedSize { unpacked };
            let containers = containers.to_vec();
            row.kind = "image".into();
            row.image_data = Some(wire::ImageData { platform, size, containers });
        }
        row
    });
    rows.collect()
}

pub(crate) fn progress_lines(
    mut events: tokio::sync::mpsc::Receiver<Progress>,
) -> BoxStream<'static, Message> {
    stream::poll_fn(move |cx| events.poll_recv(cx)).map(|event| progress(&event)).boxed()
}

/// Writes one line of the progress of a pull, a push or a load.
pub(crate) fn progress(event: &Progress) -> Message {
    match event {
        Progress::Status { id, message } => Message { id: id.clone(), ..Message::status(message) },
        Progress::Layer { id, state } => {
            let counts = state.counts();
            let (current, total) =
                counts.map(|it| (it.0.cast_signed(), it.1.cast_signed())).unzip();
            Message {
                id: id.clone(),
                progress_detail: Some(ProgressDetail { current, total }),
                progress: counts.map(|(current, total)| bar(current, total)).unwrap_or_default(),
                ..Message::status(state.status())
            }
        }
    }
}

/// Renders the text progress bar that Docker's daemon sends for clients without a terminal.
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

/// Converts a registry's information about an image name to its API form.
pub(crate) fn distribution(found: &Distribution) -> wire::DistributionInspect {
    let platforms = found.platforms.iter().map(|platform| wire::Platform {
        architecture: platform.architecture.clone(),
        os: platform.os.clone(),
        ..wire::Platform::default()
    });
    let descriptor = wire::Descriptor {
        media_type: found.media_type.clone(),
        digest: found.digest.to_string(),
        size: found.size.cast_signed(),
        ..wire::Descriptor::default()
    };
    wire::DistributionInspect { descriptor, platforms: platforms.collect() }
}
