//! What viewers and deployers may do and see.

mod changes;
mod later;
mod matrix;
mod team;
