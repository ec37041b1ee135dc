//! Identities and credentials in a store of their own.
