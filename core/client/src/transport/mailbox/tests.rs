//! Tests of the mailbox. A command is a key with a number.

use std::{future::poll_fn, task::Wake, thread};

use futures::{FutureExt, executor::block_on};

use super::*;

type Command = (TaskKey, usize);

/// Counts how often it is woken.
#[derive(Default)]
struct Counter(AtomicUsize);

impl Wake for Counter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

async fn commands<C, R>(task: &TaskEnd<C, R>) -> Option<Vec<C>> {
    let mut batch = Vec::new();
    poll_fn(|context| task.poll_commands(context, &mut batch)).await.then_some(batch)
}

fn waiters(task: &TaskEnd<Command, usize>) -> Vec<Waiter<'_, Command, usize>> {
    block_on(commands(task))
        .expect("commands")
        .into_iter()
        .map(|(key, _)| task.waiter(key))
        .collect()
}

fn call(handle: &HandleEnd<Command, usize>, number: usize) -> Option<CallerKey> {
    handle.call(Waker::noop(), |key| (key, number))
}

fn result(handle: &HandleEnd<Command, usize>, key: &mut Option<CallerKey>) -> Poll<Option<usize>> {
    handle.poll_result(key, &Context::from_waker(Waker::noop()))
}

fn assert_empty(handle: &HandleEnd<Command, usize>) {
    assert_eq!(
        (lock(&handle.0.state).slots.len(), handle.0.abandoned.load(Ordering::Relaxed)),
        (0, 0)
    );
}

#[test]
fn callers_on_several_threads_get_their_own_results_while_others_leave() {
    const EACH: usize = 3_000;
    let (handle, task) = ends::<Command, usize>();
    thread::scope(|scope| {
        for first in [0, EACH, 2 * EACH] {
            let handle = &handle;
            scope.spawn(move || {
                for number in (first..first + EACH).step_by(2) {
                    let left = call(handle, number);
                    let mut key = call(handle, number + 1);
                    handle.abandon(left.expect("a key"));
                    assert_eq!(
                        block_on(poll_fn(|context| handle.poll_result(&mut key, context))),
                        Some(number + 1)
                    );
                }
            });
        }

        let mut next = [0; 3];
        while next != [EACH; 3] {
            let batch = block_on(commands(&task)).expect("commands");
            for (_, number) in &batch {
                assert_eq!(
                    number % EACH,
                    next[number / EACH],
                    "the commands of a thread keep their order"
                );
                next[number / EACH] += 1;
            }
            task.deliver(batch.into_iter().map(|(key, number)| (task.waiter(key), number)));
        }
    });
    assert_empty(&handle);
}

#[test]
fn a_slot_is_not_used_again_before_both_sides_are_done_with_it() {
    let (handle, task) = ends();
    handle.abandon(call(&handle, 1).expect("a key"));
    let mut second = call(&handle, 2);
    let third = call(&handle, 3);
    let waiters = waiters(&task);
    assert_eq!(waiters.iter().map(Waiter::has_left).collect::<Vec<_>>(), [true, false, false]);
    task.deliver(waiters.into_iter().zip(1..4));
    handle.abandon(third.expect("a key"));
    assert_eq!(result(&handle, &mut second), Poll::Ready(Some(2)));
    assert_eq!(result(&handle, &mut second), Poll::Pending, "a result is returned once");
    assert_empty(&handle);
}

#[test]
fn only_the_waker_of_the_last_poll_is_woken() {
    let (handle, task) = ends();
    let counters = [Arc::<Counter>::default(), Arc::default()];
    let [first, last] = counters.clone().map(Waker::from);
    let mut key = handle.call(&first, |key| (key, 1));
    assert_eq!(handle.poll_result(&mut key, &Context::from_waker(&last)), Poll::Pending);
    waiters(&task).pop().expect("one").send(1);
    assert_eq!(counters.map(|counter| counter.0.load(Ordering::Relaxed)), [0, 1]);
}

#[test]
fn calls_end_without_a_result_when_the_task_drops_them_or_ends() {
    let (handle, task) = ends();
    let counter = Arc::<Counter>::default();
    let waker = Waker::from(counter.clone());
    let mut dropped = handle.call(&waker, |key| (key, 1));
    drop(waiters(&task));
    assert_eq!(result(&handle, &mut dropped), Poll::Ready(None));
    let mut never_taken = handle.call(&waker, |key| (key, 2));
    drop(task);
    assert_eq!(result(&handle, &mut never_taken), Poll::Ready(None));
    assert_eq!(counter.0.load(Ordering::Relaxed), 2);
    assert!(call(&handle, 3).is_none());
    assert_empty(&handle);
}

#[test]
fn the_task_gets_the_last_commands_before_it_learns_that_the_handles_are_gone() {
    let (handle, task) = ends::<u8, ()>();
    assert!(handle.send(1));
    drop(handle);
    assert_eq!((block_on(commands(&task)), block_on(commands(&task))), (Some(vec![1]), None));
}

#[test]
fn a_waker_may_use_the_mailbox() {
    struct Sends(Arc<HandleEnd<Option<TaskKey>, ()>>);
    impl Wake for Sends {
        fn wake(self: Arc<Self>) {
            assert!(self.0.send(None));
        }
    }
    let (handle, task) = ends();
    let handle = Arc::new(handle);
    assert!(handle.call(&Arc::new(Sends(handle.clone())).into(), Some).is_some());
    let key = block_on(commands(&task)).and_then(|mut batch| batch.pop()?).expect("a call");
    task.waiter(key).send(());
    assert!(matches!(block_on(commands(&task)).as_deref(), Some([None])));
}

#[test]
fn the_memory_of_a_burst_is_freed() {
    let (handle, task) = ends();
    let keys: Vec<_> = (0..4 * KEPT_ITEMS).map(|number| call(&handle, number)).collect();
    drop(waiters(&task));
    keys.into_iter().flatten().for_each(|key| handle.abandon(key));
    assert_eq!(lock(&handle.0.state).slots.capacity(), 0);
}

#[tokio::test]
async fn a_task_that_always_has_commands_yields_to_other_tasks() {
    let (handle, task) = ends::<(), ()>();
    let taken =
        (0..1_000).take_while(|_| handle.send(()) && commands(&task).now_or_never().is_some());
    assert!((1..1_000).contains(&taken.count()));
}
