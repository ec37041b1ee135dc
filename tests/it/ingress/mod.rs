//! How clients reach a cluster: routes, certificates, DNS records and floating IPs.

mod certificates;
mod dns_records;
mod floating;
mod https;
mod proxy_process;
mod routes;
