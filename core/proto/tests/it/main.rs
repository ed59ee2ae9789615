//! The bytes of the native protocol: frozen examples, direct encoding, hostile input.

mod direct;
mod golden_bytes;
mod hostile;
