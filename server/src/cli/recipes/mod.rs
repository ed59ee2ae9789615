//! The commands of `recipe`: writing, signing, installing and replaying recipes.
//!
//! Not here: the commands that use recipes, such as `lock` (`quorate_cli::recipes`). They are
//! exported here, too.

pub mod author;
mod bench;
pub mod recipe;
pub mod replay;
mod script;
pub mod shadow;
pub mod sign;
mod simulate;

pub use quorate_cli::recipes::{
    Instance, Session, barrier, call, counter, elect, group, keeper, lock, queue, semaphore,
};

/// Commands of `recipe`. Those for authors need no cluster.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum RecipeCommands {
    /// Commands for authors, which work on files.
    #[command(flatten)]
    Author(author::Commands),
    /// Commands for the components and instances of a cluster.
    #[command(flatten)]
    Cluster(recipe::Commands),
    /// Commands for keys and signatures.
    #[command(flatten)]
    Signing(sign::Commands),
    /// Commands for recordings.
    #[command(flatten)]
    Recordings(replay::Commands),
}
