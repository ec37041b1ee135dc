//! OpenID Connect providers, and the mapping from their tokens to identities. See
//! docs/reference/single-sign-on.md.

mod claims;
pub mod login;
pub mod settings;
#[cfg(test)]
mod tests;
