//! The routes of Docker's Engine API, one module per kind of object.

mod absent;
mod archive;
mod build;
mod buildkit;
mod container_io;
mod container_list;
mod containers;
pub(super) mod events;
mod image_commit;
mod image_push;
pub(super) mod image_transfer;
mod images;
mod logs;
mod networks;
mod nodes;
mod observe;
pub(super) mod secrets;
pub(super) mod services;
mod swarm;
mod system;
mod tasks;
pub(super) mod unlock;
mod usage;
mod volumes;

use crate::edge::table::Route;

pub(super) fn routes() -> Vec<Route> {
    let modules = [
        absent::routes,
        archive::routes,
        build::routes,
        buildkit::routes,
        container_io::routes,
        container_list::routes,
        containers::routes,
        events::routes,
        image_commit::routes,
        image_transfer::routes,
        images::routes,
        logs::routes,
        networks::routes,
        nodes::routes,
        observe::routes,
        secrets::routes,
        services::routes,
        swarm::routes,
        system::routes,
        tasks::routes,
        unlock::routes,
        usage::routes,
        volumes::routes,
    ];
    modules.iter().flat_map(|routes| routes()).collect()
}
