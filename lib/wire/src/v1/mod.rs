//! `/shoal/v1`: what Docker's API lacks.
