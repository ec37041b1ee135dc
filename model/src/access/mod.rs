//! Who may log in, and what each may do.

pub mod oidc;
