//! The simulated implementations: a seeded generator, clocks on tokio's time, a disk that loses and
//! tears unsynced data, and a network with latency, partitions and failed hosts.
//!
//! Guarantees: under a current-thread runtime with paused time, the same seed and the same calls
//! give the same run. They use no threads, real time, real files or real sockets.

mod clock;
mod disk;
mod file;
mod mutate;
mod net;
mod pipe;
mod platter;

pub use clock::SimClock;
pub use disk::SimDisk;
pub use mutate::mutated;
pub use net::SimNet;

use parking_lot::Mutex;
use rand_xoshiro::{
    SplitMix64,
    rand_core::{RngCore, SeedableRng},
};

use crate::Random;

/// A seeded generator (splitmix64: Steele, Lea, Flood, "Fast splittable pseudorandom number
/// generators", 2014). Must not be used for secrets.
#[derive(Debug)]
pub struct SimRandom(Mutex<SplitMix64>);

impl SimRandom {
    /// Creates a generator. Equal seeds give equal numbers.
    pub fn new(seed: u64) -> SimRandom {
        SimRandom(Mutex::new(SplitMix64::seed_from_u64(seed)))
    }

    /// Returns a number in `0..n`; 0 if `n` is 0.
    pub fn below(&self, n: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(n)) >> 64) as u64
    }
}

impl Random for SimRandom {
    fn next_u64(&self) -> u64 {
        self.0.lock().next_u64()
    }

    fn fill(&self, buf: &mut [u8]) {
        for chunk in buf.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sim_random_is_splitmix64_and_repeats() {
        // The first outputs of splitmix64 for seed 1234567, as published with the reference
        // implementation.
        let r = SimRandom::new(1_234_567);
        assert_eq!(
            [r.next_u64(), r.next_u64()],
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973]
        );
        let a = SimRandom::new(9);
        let b = SimRandom::new(9);
        assert!((0..1000).all(|_| a.below(7) == b.below(7)));
        assert!((0..1000).all(|_| a.below(3) < 3));
        assert_eq!(a.below(0), 0);
    }
}
