//! Tests of the key space through its public functions.

mod import;
mod limits;
mod model;
mod support;
mod users;
