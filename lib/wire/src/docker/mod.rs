//! Docker's Engine API.
