//! The state machine through its public interface. The comparison with a model is `tests/model.rs`.

mod determinism;
mod grants;
mod hostile;
mod keys;
mod scripts;
