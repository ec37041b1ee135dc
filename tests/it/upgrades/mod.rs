//! Other versions of Shoal: their data, their processes, and clusters that change their version.

mod other_versions;
mod released_data;
mod under_load;
