//! Conditions. They refer to their subjects loosely: the leader ends those of an object that is
//! gone.

use crate::rules::Rules;
use crate::table::Indexed;
use shoal_model::monitoring::condition::Condition;

impl Indexed for Condition {}

impl Rules for Condition {}
