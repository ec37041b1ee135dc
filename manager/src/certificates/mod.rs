//! The leader gets and renews the certificates of routes.

mod settings;

pub(crate) use settings::{check_settings, issuers_write};
