//! The names that public items had in 0.1.0. Nothing in this repository uses them.

use crate::{
    FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_INITIAL, FEATURE_LEVEL_PLANNING,
    FEATURE_LEVEL_RELEASE_WHEN_FULL, FEATURE_LEVEL_SIGNED_RECIPES,
};

/// The name of [`FEATURE_LEVEL_INITIAL`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `FEATURE_LEVEL_INITIAL`")]
pub const FEATURE_LEVEL_FIRST: u32 = FEATURE_LEVEL_INITIAL;

/// The name of [`FEATURE_LEVEL_SIGNED_RECIPES`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `FEATURE_LEVEL_SIGNED_RECIPES`")]
pub const FEATURE_LEVEL_SECOND: u32 = FEATURE_LEVEL_SIGNED_RECIPES;

/// The name of [`FEATURE_LEVEL_RELEASE_WHEN_FULL`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `FEATURE_LEVEL_RELEASE_WHEN_FULL`")]
pub const FEATURE_LEVEL_THIRD: u32 = FEATURE_LEVEL_RELEASE_WHEN_FULL;

/// The name of [`FEATURE_LEVEL_PLANNING`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `FEATURE_LEVEL_PLANNING`")]
pub const FEATURE_LEVEL_FOURTH: u32 = FEATURE_LEVEL_PLANNING;

/// The name of [`FEATURE_LEVEL_GRANTS`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `FEATURE_LEVEL_GRANTS`")]
pub const FEATURE_LEVEL_FIFTH: u32 = FEATURE_LEVEL_GRANTS;
