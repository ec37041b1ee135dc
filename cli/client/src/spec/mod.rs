//! Turns flags into the API's objects, with errors that help the user. It does not call the daemon.

pub(crate) mod container;
pub(crate) mod endpoint;
pub(crate) mod mode;
pub(crate) mod mount;
pub(crate) mod network;
pub(crate) mod parse;
pub(crate) mod removal;
pub(crate) mod resources;
mod route;
pub(crate) mod secret;
pub(crate) mod service;
pub(crate) mod settings;
