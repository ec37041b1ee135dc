//! The command line, the dashboard, and third-party clients.

mod dashboard;
mod docker;
mod far_client;
mod from_source;
mod interrupts;
mod portable;
mod scenes;
mod tutorial;
mod ui_server;
