//! The proxy as clients and tasks see it: the example `serve` in a process of its own, on loopback.
//!
//! Clients and tasks read and write raw bytes, so that they can send what no library would, and see
//! exactly what arrives. The tests in the modules `ci` and `long` need third-party programs.
#![expect(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod clients;
mod differential;
mod floods;
mod frames;
mod grpc;
mod links;
mod logins;
mod options;
mod process;
mod readiness;
mod records;
mod route_options;
mod site;
mod slow;
mod smuggling;
mod spelling;
mod streams;
mod traefik;
mod traefik_labels;
mod uploads;
mod versions;
mod wire;
