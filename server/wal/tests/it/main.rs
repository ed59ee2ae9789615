//! The write-ahead log through its public interface, on a simulated disk and a real one.

mod common;
mod crash;
mod damage;
mod log;
mod read;
mod shortage;
