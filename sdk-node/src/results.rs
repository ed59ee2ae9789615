//! [`ResultQueue`]: passes results to JavaScript's thread.
//!
//! Every call immediately returns a number. Its result is put into the queue of the environment
//! (the main thread or a worker), which wakes JavaScript once for all available results. Until
//! JavaScript takes the results, they don't refer to any of its objects, so an environment can end
//! at any time.
//!
//! Not here: promises, which `lib/calls.js` stores by these numbers.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use napi::{
    bindgen_prelude::*,
    threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode},
};
use napi_derive::napi;
use quorate_binding::{Call, Canceller, Failure};

/// Wakes JavaScript without keeping its process alive.
type Wake = ThreadsafeFunction<(), (), (), Status, false, true>;

/// A result that can be converted to a JavaScript value, on JavaScript's thread.
pub(crate) trait IntoJs: Send + 'static {
    /// Stores the value at `index` of `results`.
    fn store(self: Box<Self>, env: &Env, results: &mut Array<'_>, index: u32) -> Result<()>;
}

struct Finished {
    id: u32,
    result: std::result::Result<Box<dyn IntoJs>, Failure>,
}

#[derive(Default)]
struct Calls {
    last_id: u32,
    /// The cancellers of all calls that have neither finished nor been cancelled.
    cancellers: HashMap<u32, Canceller>,
    finished: Vec<Finished>,
}

struct Shared {
    calls: Mutex<Calls>,
    wake: Wake,
}

fn cancelled() -> Failure {
    let code = "Cancelled".to_owned();
    let message = "the call was cancelled".to_owned();
    Failure {
        code,
        retry: "unknown",
        subject: String::new(),
        step: None,
        detail: String::new(),
        message,
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finish(&self, id: u32, result: std::result::Result<Box<dyn IntoJs>, Failure>) {
        let mut calls = self.lock();
        // If a result arrives after the call was cancelled, it is dropped, which releases what was
        // granted.
        let (result, late) = match calls.cancellers.remove(&id) {
            Some(_) => (result, None),
            None => (Err(cancelled()), Some(result)),
        };
        let first = calls.finished.is_empty();
        calls.finished.push(Finished { id, result });
        drop(calls);
        drop(late);
        if first {
            // Fails only if the environment has ended. The results are then dropped with the queue.
            self.wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }
}

/// Results that JavaScript hasn't taken yet, and calls that haven't finished.
#[napi]
pub struct ResultQueue(Arc<Shared>);

#[napi]
impl ResultQueue {
    /// Creates a queue. `wake` is called when there are results.
    #[napi(constructor, catch_unwind)]
    pub fn new(wake: Function<'_, (), ()>) -> Result<Self> {
        let wake = wake
            .build_threadsafe_function::<()>()
            .callee_handled::<false>()
            .weak::<true>()
            .build()?;
        Ok(Self(Arc::new(Shared { calls: Mutex::default(), wake })))
    }

    /// Takes all results: three elements for each, which are the call's number, whether it
    /// succeeded, and the value or error.
    #[napi(catch_unwind)]
    pub fn drain<'env>(&self, env: &'env Env) -> Result<Array<'env>> {
        let finished = std::mem::take(&mut self.0.lock().finished);
        let mut results = env.create_array(3 * finished.len() as u32)?;
        for (position, Finished { id, result }) in finished.into_iter().enumerate() {
            let index = 3 * position as u32;
            results.set(index, id)?;
            results.set(index + 1, result.is_ok())?;
            match result {
                Ok(value) => value.store(env, &mut results, index + 2)?,
                Err(failure) => Box::new(failure).store(env, &mut results, index + 2)?,
            }
        }
        Ok(results)
    }

    /// Cancels a call. Its result is then the error `Cancelled`, unless JavaScript has already
    /// taken another one.
    #[napi(catch_unwind)]
    pub fn cancel(&self, id: u32) {
        let mut calls = self.0.lock();
        if let Some(canceller) = calls.cancellers.remove(&id) {
            drop(calls);
            canceller.cancel();
        } else if let Some(finished) = calls.finished.iter_mut().find(|finished| finished.id == id)
        {
            let late = std::mem::replace(&mut finished.result, Err(cancelled()));
            drop(calls);
            drop(late);
        }
    }
}

impl ResultQueue {
    /// Puts the result of a call into the queue when it is available. Returns the call's number.
    pub(crate) fn deliver<T: IntoJs>(&self, call: Call<T>) -> u32 {
        let mut calls = self.0.lock();
        calls.last_id = calls.last_id.wrapping_add(1);
        let id = calls.last_id;
        let shared = self.0.clone();
        // The lock is held until the canceller is stored, so a call that finishes at once finds it.
        let canceller = call.on_done(move |result| {
            shared.finish(id, result.map(|value| Box::new(value) as Box<dyn IntoJs>));
        });
        calls.cancellers.insert(id, canceller);
        id
    }
}
