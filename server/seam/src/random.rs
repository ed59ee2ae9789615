//! Randomness: the operating system's, behind a trait, so that a simulation can repeat it from a
//! seed.
//!
//! Guarantees: `SystemRandom` can be used for secrets. Not here: distributions and shuffles.

use std::fmt::Debug;

/// The server's source of random bits.
pub trait Random: Send + Sync + Debug {
    /// Returns 64 random bits.
    fn next_u64(&self) -> u64;
    /// Fills the whole buffer.
    fn fill(&self, buf: &mut [u8]);
}

/// The operating system's generator.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemRandom;

impl Random for SystemRandom {
    fn next_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// Panics if the system has no working generator: no secret may come from a weaker one.
    fn fill(&self, buf: &mut [u8]) {
        fill(buf);
    }
}

#[cfg(target_os = "linux")]
fn fill(mut buf: &mut [u8]) {
    while !buf.is_empty() {
        match rustix::rand::getrandom(&mut *buf, rustix::rand::GetRandomFlags::empty()) {
            Ok(n) => buf = &mut buf[n..],
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => panic!("the system's random generator failed: {e}"),
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn fill(buf: &mut [u8]) {
    use std::io::Read;
    let filled = std::fs::File::open("/dev/urandom").and_then(|mut f| f.read_exact(buf));
    if let Err(e) = filled {
        panic!("the system's random generator failed: {e}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_random_fills_everything_and_differs() {
        let mut a = [0; 999];
        let mut b = [0; 999];
        SystemRandom.fill(&mut a);
        SystemRandom.fill(&mut b);
        assert_ne!(a, b);
        assert_ne!(a[900..], [0; 99]);
        assert_ne!(SystemRandom.next_u64(), SystemRandom.next_u64());
    }
}
