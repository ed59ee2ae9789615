//! Checks and evaluation of flag documents, with flagd's own tests.

mod check;
mod comparisons;
mod flagd;
mod gherkin;
mod limits;
mod providers;
mod random;
mod rollouts;
