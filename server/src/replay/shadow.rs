//! Shadow runs: a replay that goes on with the entries of a running cluster, and doesn't stop at
//! the first difference.
//!
//! After a difference the states of the two runs differ, too, and later differences could be mere
//! consequences. So the run with the other component starts again from the cluster's state.
//! Not here: how entries get here (`cli/recipes/shadow.rs`), and what is compared (`replay.rs`).

use std::sync::Arc;

use quorate_model::Zxid;
use quorate_node::recipes::{
    engine::Admitted,
    recording::{Entry, Reader, RecordingError},
};
use quorate_recipe_sim::{Card, Meter};
use quorate_tree::{State, command::Decoder, recipe::Recipes};

use super::{Divergence, Trial, VisibleOutput, apply_entry, instance_names, is_call};

/// Why a shadow run can't begin or go on.
#[derive(Debug, thiserror::Error)]
pub enum ShadowError {
    /// The cluster has no instance with this name.
    #[error("the cluster has no instance {instance}; name one of its instances: {others}")]
    NoInstance {
        /// The name that was asked for.
        instance: String,
        /// The names that exist.
        others: String,
    },
    /// The other component doesn't accept the instance's state.
    #[error("the cluster would refuse to activate it after entry {zxid}: {why}")]
    Refused {
        /// The entry after which it was tried.
        zxid: Zxid,
        /// The failure of the activation.
        why: String,
    },
    /// This build doesn't apply entries as the cluster does, so a comparison proves nothing.
    #[error("{0}; use the program of the cluster's version")]
    OtherBuild(String),
    /// The recording can't be read.
    #[error(transparent)]
    Recording(#[from] RecordingError),
}

/// A copy of a cluster's state, and a second copy in which one instance has another component.
pub struct Shadow<'a> {
    cluster: u128,
    next_index: u64,
    state: State,
    decoder: Decoder,
    trial: Trial<'a>,
    against: &'a Admitted,
    active_meter: Meter,
    shadow_meter: Meter,
    calls: u64,
}

impl std::fmt::Debug for Shadow<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shadow").field("next_index", &self.next_index).finish_non_exhaustive()
    }
}

impl<'a> Shadow<'a> {
    /// Begins at the end of a recording. Like all its methods, this needs a thread with the stack
    /// of apply.
    ///
    /// Errors: any [`ShadowError`].
    pub fn after(
        recording: &[u8],
        instance: &'a str,
        against: &'a Admitted,
        recipes: Arc<dyn Recipes>,
    ) -> Result<Self, ShadowError> {
        let (mut reader, mut state) = Reader::begin(recording)?;
        let mut decoder = Decoder::default();
        while let Some(entry) = reader.entry()? {
            apply_entry(&mut state, &mut decoder, &entry, &*recipes)
                .map_err(ShadowError::OtherBuild)?;
        }

        let head = reader.head();
        check_digest(&state, &head.digest.to_string())?;
        if state.instance(instance).is_none() {
            let others = instance_names(&state);
            return Err(ShadowError::NoInstance { instance: instance.to_owned(), others });
        }

        let shadow_meter = Meter::new(Arc::clone(&recipes), instance);
        Ok(Self {
            cluster: head.cluster,
            next_index: head.first + head.entries,
            trial: fork(&state, instance, against, &shadow_meter)?,
            state,
            decoder,
            against,
            active_meter: Meter::new(recipes, instance),
            shadow_meter,
            calls: 0,
        })
    }

    /// Applies the next entry of the log to both states, and returns the difference in what clients
    /// would see.
    ///
    /// Errors: `OtherBuild`; `Refused` if the other component no longer accepts the state.
    pub fn compare(&mut self, entry: &Entry) -> Result<Option<Divergence>, ShadowError> {
        let instance = self.trial.instance;
        if self.trial.divergence.is_some() {
            self.trial = fork(&self.state, instance, self.against, &self.shadow_meter)?;
        }

        let done = apply_entry(&mut self.state, &mut self.decoder, entry, &self.active_meter);
        self.next_index = entry.index + 1;
        let Some((command, applied)) = done.map_err(ShadowError::OtherBuild)? else {
            self.trial.skip_to(self.state.last_zxid());
            return Ok(None);
        };

        self.calls += u64::from(is_call(&command, instance, &applied));
        let active = self.state.instance(instance);
        self.trial.compare(entry.term, &command, &applied, active.as_ref(), &self.shadow_meter);
        Ok(self.trial.divergence.clone())
    }

    /// Checks that the copy equals the state that a node had after the same entry.
    ///
    /// Errors: `OtherBuild`.
    pub fn check_digest(&self, digest: &str) -> Result<(), ShadowError> {
        check_digest(&self.state, digest)
    }

    /// Returns the id of the cluster.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Returns the index of the entry that [`Shadow::compare`] expects.
    pub fn next_index(&self) -> u64 {
        self.next_index
    }

    /// Returns the zxid of the last entry.
    pub fn last_zxid(&self) -> Zxid {
        self.state.last_zxid()
    }

    /// Returns the number of compared calls of the instance.
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// Returns the costs of the active component, and those of the other one.
    pub fn costs(&self) -> (Card, Card) {
        (self.active_meter.card(), self.shadow_meter.card())
    }
}

/// Returns a copy of the state in which the instance has the other component.
fn fork<'a>(
    state: &State,
    instance: &'a str,
    against: &Admitted,
    recipes: &dyn Recipes,
) -> Result<Trial<'a>, ShadowError> {
    let trial = Trial::new(state, against, instance, recipes);
    match trial.divergence.as_ref().and_then(|divergence| divergence.against.first()) {
        Some(VisibleOutput::Activated(Err(failure))) => {
            Err(ShadowError::Refused { zxid: state.last_zxid(), why: failure.to_string() })
        }
        _ => Ok(trial),
    }
}

fn check_digest(state: &State, digest: &str) -> Result<(), ShadowError> {
    if state.digest().to_string() == digest {
        return Ok(());
    }
    Err(ShadowError::OtherBuild(format!(
        "this build calculates digest {} at {}, the cluster had {digest}",
        state.digest(),
        state.last_zxid()
    )))
}
