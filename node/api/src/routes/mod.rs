//! The endpoints, one module per kind of object.

mod absent;
mod archive;
mod build;
mod buildkit;
mod container_io;
mod container_list;
mod containers;
mod follow;
mod image_commit;
mod image_push;
mod image_transfer;
mod images;
mod log_lines;
mod logs;
mod networks;
mod nodes;
mod observe;
mod reach;
mod recovery;
mod rollouts;
mod secrets;
mod services;
mod shoal;
mod stacks;
mod swarm;
mod system;
mod tasks;
mod usage;
mod volumes;
mod watch;

use crate::edge::caller::Permission::Read;
use crate::edge::openapi;
use crate::edge::table::Route;
use crate::edge::v1::v1;
use shoal_wire::v1::cluster::OPENAPI;

/// The route table: every route with its permission. docs/reference/permissions.md is generated from it.
pub(crate) fn table() -> Vec<Route> {
    let modules = [
        absent::routes,
        archive::routes,
        build::routes,
        buildkit::routes,
        container_io::routes,
        container_list::routes,
        containers::routes,
        image_commit::routes,
        image_push::routes,
        image_transfer::routes,
        images::routes,
        logs::routes,
        networks::routes,
        nodes::routes,
        observe::routes,
        reach::routes,
        recovery::routes,
        rollouts::routes,
        secrets::routes,
        services::routes,
        shoal::routes,
        stacks::routes,
        swarm::routes,
        system::routes,
        tasks::routes,
        usage::routes,
        volumes::routes,
        watch::routes,
    ];
    let document = v1(&OPENAPI, Read, |_, _| async { Ok(openapi_document()) });
    modules.iter().flat_map(|routes| routes()).chain([document]).collect()
}

/// The OpenAPI document of `/shoal/v1`.
pub fn openapi_document() -> serde_json::Value {
    openapi::document(&table())
}

/// The rows of a Markdown table that has every route with its permission.
pub fn permission_rows() -> String {
    openapi::permissions(&table())
}
