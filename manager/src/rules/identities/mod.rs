//! Making, changing and expiring identities and their credentials. See docs/reference/identities.md.

pub(crate) mod credentials;
pub(crate) mod grants;
pub(crate) mod lifecycle;
#[cfg(test)]
mod tests;
