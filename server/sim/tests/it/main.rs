//! Simulated clusters: one test for each rule, and runs by seed.

mod keys;
mod rules;
mod seeds;
mod silence;
