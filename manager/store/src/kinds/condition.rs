//! Conditions. The store does not check that their subjects exist: the leader clears the conditions
//! of a deleted object.

use crate::rules::Rules;
use crate::table::Indexed;
use shoal_model::monitoring::condition::Condition;

impl Indexed for Condition {}

impl Rules for Condition {}
