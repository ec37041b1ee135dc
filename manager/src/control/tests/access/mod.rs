//! Tests the permissions of viewers and deployers, and which objects they can see.

mod changes;
mod later;
mod matrix;
mod team;
