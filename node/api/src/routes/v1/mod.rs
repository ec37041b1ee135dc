//! Shoal's own routes, below `/shoal/v1`. They may use parts of `docker`, which never uses them.

mod access_port;
mod alerts;
mod allowances;
mod audit;
mod binds;
mod build_contexts;
mod build_plans;
mod certificates;
mod cluster_backup;
mod cluster_volumes;
mod dns_records;
mod drain;
mod events;
mod failed_requests;
mod from_docker;
mod gather;
mod identities;
mod ingress;
mod ingress_nodes;
mod merged_logs;
mod nodes;
mod one_offs;
mod peers;
mod placement;
mod project_files;
mod provider_logins;
mod providers;
mod reach;
mod recovery;
mod registries;
mod resources;
mod restores;
mod rollouts;
mod secrets;
mod shoal;
mod stack_watch;
mod stacks;
mod status;
mod variables;
mod watch;

use crate::edge::table::Route;

pub(super) fn routes() -> Vec<Route> {
    let modules = [
        access_port::routes,
        alerts::routes,
        allowances::routes,
        audit::routes,
        build_contexts::routes,
        build_plans::routes,
        certificates::routes,
        cluster_backup::routes,
        cluster_volumes::routes,
        dns_records::routes,
        ingress_nodes::routes,
        events::routes,
        failed_requests::routes,
        from_docker::routes,
        identities::routes,
        ingress::routes,
        merged_logs::routes,
        nodes::routes,
        one_offs::routes,
        placement::routes,
        project_files::routes,
        provider_logins::routes,
        providers::routes,
        reach::routes,
        recovery::routes,
        registries::routes,
        resources::routes,
        restores::routes,
        rollouts::routes,
        secrets::routes,
        shoal::routes,
        stack_watch::routes,
        stacks::routes,
        variables::routes,
        status::routes,
        watch::routes,
    ];
    modules.iter().flat_map(|routes| routes()).collect()
}
