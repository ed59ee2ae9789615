//! Checks and evaluation of flag documents, with flagd's own tests.

mod check;
mod flagd;
mod gherkin;
mod limits;
mod random;
