//! From flags to the API's objects: pure, with the errors that a user needs.

pub(crate) mod container;
pub(crate) mod endpoint;
pub(crate) mod mode;
pub(crate) mod mount;
pub(crate) mod network;
pub(crate) mod parse;
pub(crate) mod removal;
pub(crate) mod resources;
pub(crate) mod secret;
pub(crate) mod service;
pub(crate) mod settings;
