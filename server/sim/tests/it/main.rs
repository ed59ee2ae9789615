//! Simulated clusters: one test for each rule, and runs by seed.

mod rules;
mod seeds;
mod silence;
