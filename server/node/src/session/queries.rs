//! [`Queries`]: runs queries to recipes on a thread of their own, with the stack that a component
//! needs.
//!
//! A query is a read that a component answers from a view. Fuel bounds each run, and the limit of
//! unanswered reads per connection bounds the queue. Not here: barriers and views (`reads.rs`), the
//! engine.

use std::{io, sync::Arc};

use quorate_common::error::RequestError;
use quorate_model::{Answer, Code, Query, Refusal};
use quorate_seam::{Worker, WorkerKind};
use quorate_tree::{Subject, View, recipe::Recipes};

use crate::recipes::engine::STACK_BYTES;

/// The result of a query: an answer or a refusal of the state, or an operational error of this
/// node.
pub type QueryResult = Result<Result<Answer, Refusal>, RequestError>;

struct Job {
    view: View,
    subject: Subject,
    query: Query,
    reply: Box<dyn FnOnce(QueryResult) + Send>,
}

/// Passes queries to the thread. Cheap to clone.
#[derive(Clone)]
pub struct Queries(Arc<Worker<Job>>);

impl std::fmt::Debug for Queries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Queries")
    }
}

impl Queries {
    /// Starts the thread.
    ///
    /// Errors: the system can't start one.
    pub fn spawn(kind: &WorkerKind, recipes: Arc<dyn Recipes>) -> io::Result<Self> {
        let worker = Worker::spawn(kind, "query", STACK_BYTES, move |jobs: &mut Vec<Job>| {
            for Job { view, subject, query, reply } in jobs.drain(..) {
                let result = match view.run_query(&*recipes, &subject, &query) {
                    Ok(result) => Ok(result.map(Answer::Queried)),
                    Err(fault) => Err(RequestError::new(Code::Overloaded, fault.to_string())),
                };
                reply(result);
            }
        })?;
        Ok(Self(Arc::new(worker)))
    }

    /// Runs a query; `reply` is called with its result on that thread.
    pub fn submit(
        &self,
        view: View,
        subject: Subject,
        query: Query,
        reply: impl FnOnce(QueryResult) + Send + 'static,
    ) {
        // Fails only while the node closes, and closing notifies the connection.
        let _ = self.0.send(Job { view, subject, query, reply: Box::new(reply) });
    }
}
