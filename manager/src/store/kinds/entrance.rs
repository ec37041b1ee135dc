//! The object with the ingress nodes that are in service.

use crate::store::rules::Rules;
use crate::store::table::Indexed;
use shoal_model::entrance::Entrance;

impl Indexed for Entrance {}

impl Rules for Entrance {}
