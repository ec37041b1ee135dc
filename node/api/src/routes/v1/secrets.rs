//! Updates the data of a secret or a config, which Docker's own route does not allow.

use crate::caller::Permission::Write;
use crate::edge::table::Route;
use crate::edge::v1::v1_raw;
use crate::routes::docker::secrets::update;
use shoal_wire::v1::cluster::{UPDATE_CONFIG, UPDATE_SECRET};

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1_raw(&UPDATE_SECRET, Write.deployer(), update),
        v1_raw(&UPDATE_CONFIG, Write.deployer(), update),
    ]
}
