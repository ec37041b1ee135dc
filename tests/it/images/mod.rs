//! Images are built, pulled, carried in archives, and spread over the nodes.

mod builds;
mod everyday;
mod faults;
mod platforms;
mod pulls;
mod spreading;
