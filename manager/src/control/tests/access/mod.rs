//! What viewers and deployers may do and see.

mod changes;
mod matrix;
mod team;
