//! The mailbox between a client's handles and its task: commands go to the task, results come back.
//!
//! The task takes all waiting commands at once, and stores the results of a frame at once. The
//! results are in one table, so a call needs no channel of its own. A call's slot is freed when
//! both its caller and the task are done with it.
//!
//! No value is dropped and no task is woken while the lock is held, because either can run code
//! that uses the client again. The functions on the path of a call are inlined to avoid copying its
//! values.
//!
//! Not here: the meaning of commands and results (`transport.rs`).

use std::{
    mem::{self, ManuallyDrop},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker, ready},
};

use slab::Slab;
use smallvec::SmallVec;
use tokio::task::coop;

use crate::types::sync::lock;

/// Number of commands, and of results, for which memory is kept after a burst.
const KEPT_ITEMS: usize = 1024;

/// Returns the two ends of a new mailbox for commands `C` and results `R`.
pub(crate) fn ends<C, R>() -> (HandleEnd<C, R>, TaskEnd<C, R>) {
    let state = State { commands: Vec::new(), task: None, slots: Slab::new(), closed: false };
    let mailbox = Arc::new(Mailbox { state: Mutex::new(state), abandoned: AtomicUsize::new(0) });
    (HandleEnd(mailbox.clone()), TaskEnd(mailbox))
}

struct Mailbox<C, R> {
    state: Mutex<State<C, R>>,
    /// Number of abandoned slots. While it is 0, the task needs no lock to know that a caller still
    /// waits.
    abandoned: AtomicUsize,
}

struct State<C, R> {
    commands: Vec<C>,
    /// Wakes the task, if it waits for commands.
    task: Option<Waker>,
    slots: Slab<Slot<R>>,
    /// Whether one of the ends was dropped.
    closed: bool,
}

enum Slot<R> {
    Waiting(Waker),
    /// `None` if the task has dropped the call without a result.
    Finished(Option<R>),
    /// The caller has stopped waiting.
    Abandoned,
}

impl<C, R> State<C, R> {
    #[inline(always)]
    fn remove(&mut self, index: usize) -> Slot<R> {
        let slot = self.slots.remove(index);
        if self.slots.is_empty() && self.slots.capacity() > KEPT_ITEMS {
            self.slots = Slab::new();
        }
        slot
    }
}

/// The caller's reference to the slot of a call. It must be passed to [`HandleEnd::abandon`] unless
/// the result was taken.
pub(crate) struct CallerKey(usize);

/// The task's reference to the slot of a call, as a command carries it. The task passes it to
/// [`TaskEnd::waiter`].
pub(crate) struct TaskKey(usize);

/// The end that all handles share.
pub(crate) struct HandleEnd<C, R>(Arc<Mailbox<C, R>>);

impl<C, R> HandleEnd<C, R> {
    /// Adds a command that has no result. Returns `false` if the task has ended.
    #[must_use]
    pub(crate) fn send(&self, command: C) -> bool {
        self.add(|_| (command, ())).is_some()
    }

    /// Adds a command whose result wakes `waker`. Returns `None` if the task has ended.
    #[inline(always)]
    pub(crate) fn call(
        &self,
        waker: &Waker,
        command: impl FnOnce(TaskKey) -> C,
    ) -> Option<CallerKey> {
        let waker = waker.clone();
        self.add(|slots| {
            let index = slots.insert(Slot::Waiting(waker));
            (command(TaskKey(index)), CallerKey(index))
        })
    }

    #[inline(always)]
    fn add<K>(&self, make: impl FnOnce(&mut Slab<Slot<R>>) -> (C, K)) -> Option<K> {
        let mut state = lock(&self.0.state);
        if state.closed {
            return None;
        }
        let (command, key) = make(&mut state.slots);
        state.commands.push(command);
        let task = state.task.take();
        drop(state);
        task.into_iter().for_each(Waker::wake);
        Some(key)
    }

    /// Returns the result of a call and clears `key`. The result is `None` if the task has dropped
    /// the call. Stays pending if `key` is `None`.
    #[inline(always)]
    pub(crate) fn poll_result(
        &self,
        key: &mut Option<CallerKey>,
        context: &Context<'_>,
    ) -> Poll<Option<R>> {
        let Some(CallerKey(index)) = *key else { return Poll::Pending };
        let mut state = lock(&self.0.state);
        if let Slot::Waiting(waker) = &mut state.slots[index] {
            let old = (!waker.will_wake(context.waker()))
                .then(|| mem::replace(waker, context.waker().clone()));
            drop(state);
            drop(old);
            return Poll::Pending;
        }

        *key = None;
        match state.remove(index) {
            Slot::Finished(result) => Poll::Ready(result),
            Slot::Waiting(_) | Slot::Abandoned => {
                unreachable!("only `abandon` abandons a slot, and it takes the key")
            }
        }
    }

    /// Stops waiting for a result.
    pub(crate) fn abandon(&self, CallerKey(index): CallerKey) {
        let mut state = lock(&self.0.state);
        let old = if matches!(state.slots[index], Slot::Waiting(_)) {
            self.0.abandoned.fetch_add(1, Ordering::Relaxed);
            mem::replace(&mut state.slots[index], Slot::Abandoned)
        } else {
            state.remove(index)
        };
        drop(state);
        drop(old);
    }
}

impl<C, R> Drop for HandleEnd<C, R> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.closed = true;
        let task = state.task.take();
        drop(state);
        task.into_iter().for_each(Waker::wake);
    }
}

/// The task's end. Dropping it ends all calls that still wait.
pub(crate) struct TaskEnd<C, R>(Arc<Mailbox<C, R>>);

impl<C, R> TaskEnd<C, R> {
    /// Moves all waiting commands into `batch`, which must be empty. Returns `false` if there are
    /// none, and the other end was dropped.
    pub(crate) fn poll_commands(
        &self,
        context: &mut Context<'_>,
        batch: &mut Vec<C>,
    ) -> Poll<bool> {
        // Callers on other threads must not keep this task from yielding.
        let budget = ready!(coop::poll_proceed(context));
        batch.shrink_to(KEPT_ITEMS);

        let mut state = lock(&self.0.state);
        if state.commands.is_empty() && !state.closed {
            if !state.task.as_ref().is_some_and(|task| task.will_wake(context.waker())) {
                let old = state.task.replace(context.waker().clone());
                drop(state);
                drop(old);
            }
            return Poll::Pending;
        }

        budget.made_progress();
        mem::swap(&mut state.commands, batch);
        Poll::Ready(!batch.is_empty())
    }

    /// Returns the caller of a command.
    pub(crate) fn waiter(&self, TaskKey(index): TaskKey) -> Waiter<'_, C, R> {
        Waiter { end: self, index }
    }

    /// Stores results, and then wakes their callers in the same order.
    #[inline]
    pub(crate) fn deliver<'a>(
        &'a self,
        results: impl ExactSizeIterator<Item = (Waiter<'a, C, R>, R)>,
    ) {
        if results.len() > 0 {
            self.finish(
                results.map(|(waiter, result)| (ManuallyDrop::new(waiter).index, Some(result))),
            );
        }
    }

    #[inline]
    fn finish(&self, results: impl ExactSizeIterator<Item = (usize, Option<R>)>) {
        let mut wakers = SmallVec::<[Waker; 32]>::new();
        let mut unwanted = Vec::new();
        let mut state = lock(&self.0.state);
        for (index, result) in results {
            let slot = &mut state.slots[index];
            if let Slot::Waiting(waker) = slot {
                wakers.push(mem::replace(waker, Waker::noop().clone()));
                *slot = Slot::Finished(result);
            } else {
                self.0.abandoned.fetch_sub(1, Ordering::Relaxed);
                unwanted.push(state.remove(index));
                unwanted.push(Slot::Finished(result));
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl<C, R> Drop for TaskEnd<C, R> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.closed = true;
        let left = (mem::take(&mut state.commands), state.task.take());
        let waiting = state.slots.iter_mut().filter(|(_, slot)| matches!(slot, Slot::Waiting(_)));
        let waiting: Vec<_> =
            waiting.map(|(_, slot)| mem::replace(slot, Slot::Finished(None))).collect();
        drop(state);
        drop(left);
        for slot in waiting {
            if let Slot::Waiting(waker) = slot {
                waker.wake();
            }
        }
    }
}

/// A caller, as the task sees it. Dropping this ends the call without a result.
pub(crate) struct Waiter<'a, C, R> {
    end: &'a TaskEnd<C, R>,
    index: usize,
}

impl<C, R> Waiter<'_, C, R> {
    /// Whether the caller has stopped waiting.
    pub(crate) fn has_left(&self) -> bool {
        let mailbox = &self.end.0;
        mailbox.abandoned.load(Ordering::Relaxed) > 0
            && matches!(lock(&mailbox.state).slots[self.index], Slot::Abandoned)
    }

    /// Ends the call with this result.
    pub(crate) fn send(self, result: R) {
        self.end.deliver([(self, result)].into_iter());
    }
}

impl<C, R> Drop for Waiter<'_, C, R> {
    fn drop(&mut self) {
        self.end.finish([(self.index, None)].into_iter());
    }
}

#[cfg(test)]
mod tests;
