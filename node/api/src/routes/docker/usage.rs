//! Disk usage: `system df`, and the sizes of containers.

use crate::caller::Permission::ReadSensitive;
use crate::convert::{container_out, image_out, local_out};
use crate::edge::table::{Route, get};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Filters, Params};
use crate::state::Api;
use crate::version::ApiVersion;
use axum::extract::State;
use axum::response::IntoResponse;
use shoal_engine::{ContainerInfo, ListFilter, tree_bytes};
use shoal_wire::docker::container::ContainerSummary;
use shoal_wire::docker::image::ImageSummary;
use shoal_wire::docker::usage::{CacheRecord, DiskUsage, Usage};
use shoal_wire::docker::volume::{Volume, VolumeUsage};
use std::collections::BTreeMap;

pub(super) fn routes() -> Vec<Route> {
    vec![get("/system/df", ReadSensitive.admin(), disk_usage)]
}

/// Adds one object to the usage totals.
fn add<T: Default>(usage: &mut Usage<T>, item: T, is_active: bool) {
    usage.items.push(item);
    usage.total_count += 1;
    usage.active_count += usize::from(is_active);
}

fn add_bytes<T: Default>(usage: &mut Usage<T>, bytes: u64, is_active: bool) {
    usage.total_size = usage.total_size.saturating_add_unsigned(bytes);
    if !is_active {
        usage.reclaimable = usage.reclaimable.saturating_add_unsigned(bytes);
    }
}

/// Splits the usage of one kind of object into its list and its totals. Each is `None` unless the
/// request asks for it.
fn split<T: Default>(mut usage: Usage<T>, params: &Params) -> (Option<Vec<T>>, Option<Usage<T>>) {
    let is_new = params.version.since(52);
    let list = (!(is_new && params.flag("verbose"))).then(|| std::mem::take(&mut usage.items));
    // Shoal's client speaks an API version before 1.52, whose lists don't tell which images share a
    // layer, so it asks for the totals with `totals`.
    (list, (is_new || params.flag("totals")).then_some(usage))
}

async fn disk_usage(State(api): State<Api>, params: Params) -> ApiResult {
    let version = params.version;
    let mut kinds = params.all("type");
    if kinds.is_empty() {
        kinds = vec!["image", "container", "volume", "build-cache"];
    }
    kinds.sort_unstable();
    kinds.dedup();
    let all = api.engine()?.list(ListFilter { all: true, ..ListFilter::default() }).await?;
    let mut out = DiskUsage::default();
    for kind in kinds {
        match kind {
            "image" => {
                let usage = images(&api, &all, version);
                let bytes = usage.total_size;
                (out.images, out.image_usage) = split(usage, &params);
                out.layers_size = out.images.is_some().then_some(bytes);
            }
            "container" => {
                (out.containers, out.container_usage) =
                    split(containers(&api, &all, version).await?, &params);
            }
            "volume" => (out.volumes, out.volume_usage) = split(volumes(&api).await?, &params),
            "build-cache" => {
                (out.build_cache, out.build_cache_usage) = split(build_cache(&api).await?, &params);
            }
            other => return Err(ApiError::bad_request(format!("unknown object type: {other}"))),
        }
    }
    Ok(Json(out).into_response())
}

/// Returns the disk usage of images. A layer is counted once, however many images share it.
fn images(api: &Api, containers: &[ContainerInfo], version: ApiVersion) -> Usage<ImageSummary> {
    let images = api.engine_unchecked().image_list();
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
        row.shared_size = super::images::shared_bytes(image, &images).cast_signed();
        add(&mut usage, row, users > 0);
    }
    for (bytes, is_active) in layers.into_values() {
        add_bytes(&mut usage, bytes, is_active);
    }
    usage
}

async fn containers(
    api: &Api,
    all: &[ContainerInfo],
    version: ApiVersion,
) -> ApiResult<Usage<ContainerSummary>> {
    let mut usage = Usage::default();
    let now = crate::time::now();
    for info in all {
        let mut row = container_out::summary(info, now, version);
        let is_active = info.state.status.is_active();
        let sizes = sizes(api, info).await?;
        (row.size_rw, row.size_root_fs) = Some(sizes).unzip();
        add_bytes(&mut usage, sizes.0.cast_unsigned(), is_active);
        add(&mut usage, row, is_active);
    }
    Ok(usage)
}

async fn build_cache(api: &Api) -> ApiResult<Usage<CacheRecord>> {
    let mut usage = Usage::default();
    for entry in api.builder.usage().await? {
        add_bytes(&mut usage, entry.bytes, entry.in_use || entry.shared);
        add(&mut usage, super::build::cache_row(&entry), entry.in_use);
    }
    Ok(usage)
}

async fn volumes(api: &Api) -> ApiResult<Usage<Volume>> {
    let mut usage = Usage::default();
    for volume in api.engine()?.volume_list(Filters::new()).await? {
        let mut row = local_out::volume(&volume);
        let users = volume.used_by.len();
        let data = row.usage_data.insert(VolumeUsage { size: -1, ref_count: users as i64 });
        // A volume on a mounted device is not measured: it takes no space here, and the device may
        // be a server that does not answer.
        if !volume.is_elsewhere() {
            let bytes = tree_bytes(volume.mountpoint).await?;
            data.size = bytes.cast_signed();
            add_bytes(&mut usage, bytes, users > 0);
        }
        add(&mut usage, row, users > 0);
    }
    Ok(usage)
}

/// The bytes of the container's own writes, and the total including its image.
pub(super) async fn sizes(api: &Api, info: &ContainerInfo) -> ApiResult<(i64, i64)> {
    let own = tree_bytes(info.upper_dir.clone()).await?;
    // The image counts as 0 bytes if it is missing, because a container may outlive its image.
    let image = api.engine()?.image_inspect(&info.image_id).map_or(0, |image| image.size);
    Ok((own.cast_signed(), own.saturating_add(image).cast_signed()))
}
