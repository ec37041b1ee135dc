//! The providers of OpenID Connect, and who their tokens log in as. See
//! docs/reference/single-sign-on.md.

mod claims;
pub mod login;
pub mod settings;
#[cfg(test)]
mod tests;
