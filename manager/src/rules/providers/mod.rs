//! The providers of OpenID Connect, and who their tokens log in as. See docs/reference/single-sign-on.md.

mod claims;
pub(crate) mod login;
pub(crate) mod settings;
#[cfg(test)]
mod tests;
