//! Tests of the image store against the real kernel, real archives and a real registry. They need
//! root, because unpacking sets file owners and creates device nodes.

#![expect(clippy::unwrap_used, reason = "a test that can't go on says where")]

mod archives;
mod crash;
mod dialects;
mod fixture;
mod forgery;
mod hostile;
mod meddler;
mod push;
mod pushes;
mod registry;
mod store;
mod unpacking;
