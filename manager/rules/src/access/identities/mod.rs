//! Creates, updates and expires identities and their credentials. See docs/reference/identities.md.

pub mod credentials;
pub mod grants;
pub mod lifecycle;
#[cfg(test)]
mod tests;
