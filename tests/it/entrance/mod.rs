//! How visitors reach a cluster: routes, certificates, DNS records and floating addresses.

mod certificates;
mod dns_records;
mod floating;
mod https;
mod proxy_process;
mod routes;
