//! The loads over Quorate's own protocol. They use the client library as programs do.
//!
//! Not here: any optimization that other users of the client library don't have.

use std::{cell::RefCell, time::Instant};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use quorate_cli::{Globals, block_on, connect, context, exit::Outcome};
use quorate_client::{Client, Error, Watch, WatchItem, recipes::queue::Item};

use super::{
    Args, Load, hosts,
    pace::Pace,
    run::{CONNECTS_AT_ONCE, Part, Run, Tally},
};

/// What the loops of one thread share.
struct Native<'a> {
    globals: &'a Globals,
    run: &'a Run<'a>,
    /// A copy of the data of each znode. Every write changes its reference count, which threads
    /// must not compete for.
    data: Bytes,
}

/// The connections of one thread, with their numbers.
type Clients = Vec<(usize, Client)>;

/// Runs a load.
///
/// Errors: Unreachable.
pub(super) fn run(globals: &Globals, args: &Args) -> Outcome<Tally> {
    run_during(globals, args, None)
}

/// Runs a load for as long as `meanwhile` runs, or without it for the time in the arguments.
///
/// Errors: Unreachable.
pub(super) fn run_during(
    globals: &Globals,
    args: &Args,
    meanwhile: Option<&(dyn Fn() + Sync)>,
) -> Outcome<Tally> {
    let hosts = hosts::reachable(globals, &context::target(globals)?.hosts)?;
    let mut run = Run::new(args, &hosts, format!("/bench-{}", std::process::id()));
    run.meanwhile = meanwhile;
    let run = &run;
    let native = || Native { globals, run, data: Bytes::copy_from_slice(&run.data) };
    block_on(native().prepare())?;
    let tally = run.measure(|part| block_on(native().work(part)));
    hosts::clean_up(globals, run, async |host| native().clean_up(host).await);
    tally
}

impl Native<'_> {
    async fn connect(&self, number: usize) -> Outcome<Client> {
        let builder = connect::builder(self.globals, self.globals.timeout())?.reopen();
        Ok(builder.connect(self.run.host(number)).await?)
    }

    /// Creates the znodes that all connections share.
    async fn prepare(&self) -> Outcome {
        let run = self.run;
        let client = self.connect(0).await?;
        client.ensure_path(&run.root).await?;
        match run.args.load {
            Load::Create => {
                let parents = (0..run.args.parents)
                    .map(|number| client.create(run.parent(number.into()), ""));
                all(parents.map(IntoFuture::into_future)).await?;
            }
            Load::Watch => drop(client.create(run.watched(), self.data.clone()).await?),
            _ => {}
        }
        client.close().await;
        Ok(())
    }

    /// Deletes what the load created. A queue stays if a failure left items in it.
    async fn clean_up(&self, host: usize) -> Outcome {
        let args = self.run.args;
        let client = self.connect(host).await?;
        client.delete_tree(self.run.root.as_str()).await?;
        for number in 0..args.keys.min(args.clients) as usize {
            let key = self.key(number);
            match args.load {
                Load::Queue => drop(client.queue(&key).delete().await),
                Load::Call => drop(client.counter(&key).delete().await),
                _ => {}
            }
        }
        client.close().await;
        Ok(())
    }

    /// The name of the lock, election, queue or counter that a client uses.
    fn key(&self, client: usize) -> String {
        format!("bench-{}-{}", std::process::id(), client % self.run.args.keys as usize)
    }

    /// Runs one thread: opens its connections and runs their loops.
    async fn work(&self, mut part: Part) -> Outcome<Tally> {
        let run = self.run;
        let args = self.run.args;
        let tally = RefCell::new(Tally::new()?);
        let clients =
            if args.load == Load::Session { Vec::new() } else { self.open(&part).await? };

        if part.is_writer() {
            let client = self.connect(0).await?;
            part.begin().await;
            join_all((0..args.outstanding).map(|_| self.set(&client, &tally))).await;
            client.close().await;
        } else if args.load == Load::Watch {
            let watches =
                clients.iter().map(|(_, client)| client.watch(&run.watched()).into_future());
            let watches = all(watches).await?;
            part.begin().await;
            let events = |watch: Watch| {
                watch.map(|item| usize::from(matches!(item, Ok(WatchItem::Event { .. }))))
            };
            run.listen(&mut part, watches.into_iter().map(events).collect(), &tally).await;
        } else {
            let loops: FuturesUnordered<_> = part
                .connections(args)
                .enumerate()
                .flat_map(|(at, number)| (0..args.outstanding).map(move |slot| (at, number, slot)))
                .map(|(at, number, slot)| {
                    self.run_loop(clients.get(at).map(|(_, client)| client), number, slot, &tally)
                })
                .collect();
            part.begin().await;
            loops.count().await;
        }

        join_all(clients.iter().map(|(_, client)| client.close())).await;
        Ok(tally.into_inner())
    }

    /// Opens the connections, and creates their znodes.
    async fn open(&self, part: &Part) -> Outcome<Clients> {
        let run = self.run;
        let args = self.run.args;
        let opening = part
            .connections(args)
            .map(|number| async move { Ok((number, self.connect(number).await?)) });
        let opened: Vec<_> =
            futures::stream::iter(opening).buffered(CONNECTS_AT_ONCE).collect().await;
        let clients = opened.into_iter().collect::<Outcome<Clients>>()?;
        if matches!(args.load, Load::Put | Load::Get | Load::Mixed) {
            let slots = clients.iter().flat_map(|(number, client)| {
                (0..args.outstanding)
                    .map(|slot| client.create(run.slot(*number, slot), self.data.clone()))
            });
            all(slots.map(IntoFuture::into_future)).await?;
        }
        Ok(clients)
    }

    /// Runs one loop. `client` is `None` for the load that opens sessions itself.
    async fn run_loop(
        &self,
        client: Option<&Client>,
        number: usize,
        slot: u32,
        tally: &RefCell<Tally>,
    ) {
        let run = self.run;
        let path = self.run.slot(number, slot);
        let key = self.key(number);

        let mut turn = 0u32;
        let mut started = Instant::now();
        let mut pace = Pace::of(run.args, number);
        while run.next() {
            if let Some(pace) = &mut pace {
                started = Box::pin(pace.wait()).await;
            }

            let done = match (run.args.load, client) {
                (Load::Put, Some(client)) => self.put(client, &path).await,
                (Load::Get, Some(client)) => self.get(client, &path).await,
                (Load::Mixed, Some(client)) if turn % 10 == 9 => self.put(client, &path).await,
                (Load::Mixed, Some(client)) => self.get(client, &path).await,
                (Load::Create, Some(client)) => {
                    client.create(run.next_path(), self.data.clone()).await.map(drop)
                }
                // Boxed, because otherwise every loop would have the size of the largest of these
                // futures, and a thousand loops should fit into the CPU caches.
                (Load::Lock, Some(client)) => Box::pin(lock(client, &key)).await,
                (Load::Elect, Some(client)) => Box::pin(elect(client, &key)).await,
                (Load::Queue, Some(client)) => Box::pin(self.queue(client, &key)).await,
                (Load::Call, Some(client)) => Box::pin(client.counter(&key).add(1)).await.map(drop),
                (Load::Session | Load::Watch | Load::Hold, _) | (_, None) => {
                    Box::pin(self.session(number)).await
                }
            };
            turn = turn.wrapping_add(1);
            // One operation begins when the last one ends, so the clock is read once for both.
            started = run.record(done, started, tally);
        }
    }

    async fn put(&self, client: &Client, path: &str) -> Result<(), Error> {
        client.set(path, self.data.clone()).await.map(drop)
    }

    async fn get(&self, client: &Client, path: &str) -> Result<(), Error> {
        let call = client.get(path);
        if self.run.args.local { call.local().await.map(drop) } else { call.await.map(drop) }
    }

    async fn queue(&self, client: &Client, key: &str) -> Result<(), Error> {
        let queue = client.queue(key);
        queue.put(Item::new("x".repeat(self.run.data.len()))).await?;
        queue.take().await?.ack().await
    }

    async fn session(&self, number: usize) -> Result<(), Error> {
        let builder = Client::builder().operation_timeout(self.globals.timeout());
        builder.connect(self.run.host(number)).await?.close().await;
        Ok(())
    }

    /// Sets the watched znode, as fast as possible.
    async fn set(&self, client: &Client, tally: &RefCell<Tally>) {
        while self.run.running() {
            self.run.set();
            if let Err(error) = self.put(client, &self.run.watched()).await {
                tally.borrow_mut().failed(error);
            }
        }
    }
}

/// A dropped guard releases its lock together with the next request. It has no metadata, like
/// the locks that it is compared with.
async fn lock(client: &Client, key: &str) -> Result<(), Error> {
    client.lock(key).meta(serde_json::Value::Null).acquire().await.map(drop)
}

async fn elect(client: &Client, key: &str) -> Result<(), Error> {
    client.election(key).campaign().await?.release().await
}

/// Awaits all calls, at most 128 at a time, and returns their results in order.
async fn all<T>(
    calls: impl Iterator<Item = impl Future<Output = Result<T, Error>>>,
) -> Outcome<Vec<T>> {
    let done: Vec<_> = futures::stream::iter(calls).buffered(128).collect().await;
    Ok(done.into_iter().collect::<Result<_, _>>()?)
}
