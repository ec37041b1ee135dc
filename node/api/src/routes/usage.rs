//! Disk usage: `system df`, and the sizes of containers.

use crate::convert::{container_out, image_out, local_out};
use crate::edge::caller::Permission::ReadSensitive;
use crate::edge::table::{Route, get};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Filters, Params};
use crate::state::Api;
use crate::version::ApiVersion;
use axum::extract::State;
use axum::response::IntoResponse;
use serde_json::{Value, json};
use shoal_engine::{ContainerInfo, ListFilter, tree_bytes};
use std::collections::BTreeMap;

pub(super) fn routes() -> Vec<Route> {
    vec![get("/system/df", ReadSensitive, disk_usage)]
}

/// The objects of one kind.
#[derive(Default)]
struct Usage {
    items: Vec<Value>,
    active: usize,
    bytes: u64,
    reclaimable_bytes: u64,
}

impl Usage {
    fn add_item(&mut self, item: Value, is_active: bool) {
        self.items.push(item);
        self.active += usize::from(is_active);
    }

    fn add_bytes(&mut self, bytes: u64, is_active: bool) {
        self.bytes = self.bytes.saturating_add(bytes);
        if !is_active {
            self.reclaimable_bytes = self.reclaimable_bytes.saturating_add(bytes);
        }
    }
}

async fn disk_usage(State(api): State<Api>, params: Params) -> ApiResult {
    let version = params.version;
    let verbose = version.since(52) && params.flag("verbose");
    let mut kinds = params.all("type");
    if kinds.is_empty() {
        kinds = vec!["image", "container", "volume", "build-cache"];
    }
    kinds.sort_unstable();
    kinds.dedup();
    let all = api.engine.list(ListFilter { all: true, ..ListFilter::default() }).await?;
    let mut out = json!({});
    for kind in kinds {
        let (list, summary, usage) = match kind {
            "image" => ("Images", "ImageUsage", images(&api, &all, version)),
            "container" => ("Containers", "ContainerUsage", containers(&api, &all, version).await?),
            "volume" => ("Volumes", "VolumeUsage", volumes(&api).await?),
            "build-cache" => ("BuildCache", "BuildCacheUsage", build_cache(&api).await?),
            other => return Err(ApiError::bad_request(format!("unknown object type: {other}"))),
        };
        // Shoal's client speaks an older version, whose lists don't tell which images share a layer.
        if version.since(52) || params.flag("totals") {
            out[summary] = json!({
                "TotalCount": usage.items.len(),
                "ActiveCount": usage.active,
                "TotalSize": usage.bytes,
                "Reclaimable": usage.reclaimable_bytes,
            });
        }
        if !verbose {
            if kind == "image" {
                out["LayersSize"] = usage.bytes.into();
            }
            out[list] = usage.items.into();
        } else if !usage.items.is_empty() {
            out[summary]["Items"] = usage.items.into();
        }
    }
    Ok(Json(out).into_response())
}

/// A layer counts once, however many images have it.
fn images(api: &Api, containers: &[ContainerInfo], version: ApiVersion) -> Usage {
    let images = api.engine.image_list();
    let users = |id: String| containers.iter().filter(|info| info.image_id == id).count();
    let mut layers = BTreeMap::new();
    for image in &images {
        let is_used = users(image.id.to_string()) > 0;
        for layer in image.layers.iter() {
            let (_, is_active) =
                layers.entry(&layer.chain_id).or_insert((layer.unpacked_bytes, false));
            *is_active |= is_used;
        }
    }
    let mut usage = Usage::default();
    for image in &images {
        let users = users(image.id.to_string());
        let mut row = image_out::summary(image, users, version);
        row["SharedSize"] = super::images::shared_bytes(image, &images).into();
        usage.add_item(row, users > 0);
    }
    for (bytes, is_active) in layers.into_values() {
        usage.add_bytes(bytes, is_active);
    }
    usage
}

async fn containers(api: &Api, all: &[ContainerInfo], version: ApiVersion) -> ApiResult<Usage> {
    let (mut usage, now) = (Usage::default(), crate::time::now());
    for info in all {
        let mut row = container_out::summary(info, now, version);
        let is_active = info.state.status.is_active();
        usage.add_bytes(put_size(api, &mut row, info).await?, is_active);
        usage.add_item(row, is_active);
    }
    Ok(usage)
}

async fn build_cache(api: &Api) -> ApiResult<Usage> {
    let mut usage = Usage::default();
    for entry in api.builder.usage().await? {
        usage.add_bytes(entry.bytes, entry.in_use || entry.shared);
        usage.add_item(super::build::cache_row(&entry), entry.in_use);
    }
    Ok(usage)
}

async fn volumes(api: &Api) -> ApiResult<Usage> {
    let mut usage = Usage::default();
    for volume in api.engine.volume_list(Filters::new()).await? {
        let (mut row, users) = (local_out::volume(&volume), volume.used_by.len());
        row["UsageData"] = json!({ "Size": -1, "RefCount": users });
        // A mounted device takes no space here, and may be a server that does not answer.
        if !volume.options.contains_key("device") {
            let bytes = tree_bytes(volume.mountpoint).await?;
            row["UsageData"]["Size"] = bytes.into();
            usage.add_bytes(bytes, users > 0);
        }
        usage.add_item(row, users > 0);
    }
    Ok(usage)
}

/// Adds the size of the container's own writes, which it returns, and the total including its image.
pub(super) async fn put_size(api: &Api, out: &mut Value, info: &ContainerInfo) -> ApiResult<u64> {
    let size = tree_bytes(info.upper_dir.clone()).await?;
    out["SizeRw"] = json!(size);
    // An image may be gone whose container is still there.
    let image = api.engine.image_inspect(&info.image_id);
    out["SizeRootFs"] = json!(size + image.map_or(0, |image| image.size));
    Ok(size)
}
