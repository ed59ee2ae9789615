//! [`NativeChanges`] and [`NativeItems`]: streams that Swift reads in batches. An empty batch ends
//! a stream.

use std::sync::Arc;

use quorate_binding::{self as binding, Batches};

use crate::{Cancellation, cancellable, error::Result, values::Change};

/// The changes that a watch reports.
#[derive(uniffi::Object)]
pub struct NativeChanges(pub(crate) Batches<binding::Change>);

#[uniffi::export]
impl NativeChanges {
    /// Waits for a change, and returns it with others that are already available.
    pub async fn next_batch(
        &self,
        max: u32,
        cancellation: Arc<Cancellation>,
    ) -> Result<Vec<Change>> {
        let changes = cancellable(&cancellation, self.0.next_batch(max as usize)).await?;
        Ok(changes.into_iter().map(Change::from).collect())
    }
}

/// A stream of JSON texts.
#[derive(uniffi::Object)]
pub struct NativeItems(pub(crate) Batches<String>);

#[uniffi::export]
impl NativeItems {
    /// Waits for an item, and returns it with others that are already available.
    pub async fn next_batch(
        &self,
        max: u32,
        cancellation: Arc<Cancellation>,
    ) -> Result<Vec<String>> {
        cancellable(&cancellation, self.0.next_batch(max as usize)).await
    }
}
