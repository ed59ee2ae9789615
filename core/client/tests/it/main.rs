//! The client against a fake server: its transport and its recipes.

mod fake;
mod recipes;
mod transport;
