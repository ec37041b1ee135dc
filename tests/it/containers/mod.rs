//! Single containers: their flags, limits, files, logs and terminals.

mod copies;
mod flags;
mod limits;
mod log_drivers;
mod recreate;
mod stubborn;
mod terminals;
