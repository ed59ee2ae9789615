//! A broker: a member of the group `brokers` that stores partitions of all topics.
//!
//! It carries out the orders of the assignment: lead a partition, follow its leader, or release it.
//! One of the brokers is elected as the controller, and creates partitions for new topics. Not
//! here: replication (`partition.rs`).

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use quorate_client::{
    Client,
    model::Code,
    recipes::assignment::{Membership, Order, OrderKind, ResourceSettings, Table},
};
use tokio::{
    io::BufReader,
    net::{TcpListener, TcpStream},
    sync::Mutex,
    time::sleep,
};

use crate::{
    BROKERS, GRACE, SESSION, TOPICS,
    partition::Partition,
    wire::{Place, Reply, Request, ask, receive, send},
};

type Partitions = Mutex<BTreeMap<(String, u32), Arc<Mutex<Partition>>>>;

#[derive(Debug)]
struct Broker {
    id: String,
    dir: PathBuf,
    partitions: Partitions,
    table: Table,
}

/// Runs until it is killed.
pub(crate) async fn run(target: &str, id: &str, dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let client = Client::builder().reopen().timeout(SESSION).connect(target).await?;

    let broker = Arc::new(Broker {
        id: id.to_owned(),
        dir: dir.to_owned(),
        partitions: Partitions::default(),
        table: client.assignment(BROKERS).table().await?,
    });

    tokio::spawn(serve(broker.clone(), listener));
    tokio::spawn(control(client.clone(), id.to_owned()));

    loop {
        let joining = client.assignment(BROKERS).member(id).meta(address.as_str()).grace(GRACE);
        match joining.join().await {
            Ok(member) => {
                let member = Arc::new(member);
                if let Err(error) = work(&broker, &member).await {
                    eprintln!("{id}: {error:#}");
                }

                // Other brokers lead these partitions by now.
                for partition in broker.partitions.lock().await.values() {
                    partition.lock().await.resign();
                }
            }
            Err(error) => eprintln!("{id}: {error}"),
        }

        sleep(Duration::from_millis(100)).await;
    }
}

/// Carries out orders until the membership is lost.
async fn work(broker: &Arc<Broker>, member: &Arc<Membership>) -> Result<()> {
    while let Some(order) = member.next().await? {
        let partition = broker.partition(&order.resource, order.partition).await?;
        match order.kind {
            OrderKind::Acquire if order.state == "leader" => {
                partition.lock().await.lead(order.epoch.0)
            }
            OrderKind::Acquire => {
                // In a separate task, because copying takes a while, and other orders arrive in the
                // meantime.
                tokio::spawn(follow(broker.clone(), member.clone(), order));
                continue;
            }
            // The lock waits until a record that is being written is complete.
            OrderKind::Release | OrderKind::Lost => {
                partition.lock().await.stop_leading(order.epoch.0)
            }
        }
        member.confirm(&order).await?;
    }
    Ok(())
}

/// Asks the leader to copy a partition to this broker, and confirms the order when that is done.
async fn follow(broker: Arc<Broker>, member: Arc<Membership>, order: Order) {
    let place =
        Place { topic: order.resource.clone(), partition: order.partition, epoch: order.epoch.0 };
    loop {
        let leader = broker.table.now().owner_of(&order.resource, order.partition);
        if leader.as_ref().is_some_and(|leader| leader.epoch > order.epoch) {
            // Another order will follow.
            return;
        }

        // This table may get the new epoch later than the membership did.
        if let Some(leader) = leader.filter(|leader| leader.epoch == order.epoch) {
            let request = Request::Follow { place: place.clone(), follower: broker.id.clone() };
            if let Ok(Reply::Done { .. }) = ask(&crate::address_of(&leader.member), &request).await
            {
                match member.confirm(&order).await {
                    Ok(_) => return,
                    // The next membership copies the partition again.
                    Err(error) if error.code() == Code::SessionExpired => return,
                    Err(error) => eprintln!("{}: {error}", broker.id),
                }
            }
        }

        if member.guard().is_lost() {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Runs for election as the controller, and then creates partitions for every new topic.
async fn control(client: Client, id: String) {
    loop {
        let served = async {
            let office = client.election("controller").id(id.as_str()).campaign().await?;
            let mut watch = client.watch(TOPICS).recursive().await?;
            loop {
                for topic in client.children(TOPICS).await? {
                    let node = client.get(format!("{TOPICS}/{topic}")).await?;
                    let settings: ResourceSettings =
                        serde_json::from_slice(&node.data.unwrap_or_default())?;
                    match client.assignment(BROKERS).create(&topic, &settings).await {
                        Err(error) if error.code() != Code::Conflict => return Err(error.into()),
                        _ => {}
                    }
                }

                tokio::select! {
                    loss = office.lost() => {
                        eprintln!("{id} is not the controller any more: {loss}");
                        return anyhow::Ok(());
                    }
                    _ = watch.next() => {}
                }
            }
        };

        if let Err(error) = served.await {
            eprintln!("{id}: {error:#}");
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn serve(broker: Arc<Broker>, listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        let broker = broker.clone();
        tokio::spawn(async move {
            // A client that closes the connection is no error.
            let _ = converse(&broker, stream).await;
        });
    }
}

async fn converse(broker: &Broker, stream: TcpStream) -> Result<()> {
    let mut stream = BufReader::new(stream);
    while let Some(request) = receive(&mut stream).await? {
        let reply = broker.answer(request).await;
        send(
            &mut stream,
            &reply.unwrap_or_else(|error| Reply::Refused { why: format!("{error:#}") }),
        )
        .await?;
    }
    Ok(())
}

impl Broker {
    async fn partition(&self, topic: &str, partition: u32) -> Result<Arc<Mutex<Partition>>> {
        let mut partitions = self.partitions.lock().await;
        if let Some(known) = partitions.get(&(topic.to_owned(), partition)) {
            return Ok(known.clone());
        }
        let path = self.dir.join(format!("{topic}-{partition}.log"));
        let epoch = self.table.now().partition(topic, partition).map_or(0, |seen| seen.epoch);
        let opened = Partition::open(&path, epoch).with_context(|| path.display().to_string())?;
        let opened = Arc::new(Mutex::new(opened));
        partitions.insert((topic.to_owned(), partition), opened.clone());
        Ok(opened)
    }

    async fn answer(&self, request: Request) -> Result<Reply> {
        let (Request::Produce { place, .. }
        | Request::Fetch { place, .. }
        | Request::Append { place, .. }
        | Request::Follow { place, .. }) = &request;
        let partition = self.partition(&place.topic, place.partition).await?;
        let mut partition = partition.lock().await;
        let table = &self.table;
        let id = self.id.as_str();

        match request {
            Request::Produce { place, record } => {
                partition.produce(&place, record, table, id).await
            }
            Request::Fetch { place, offset } => partition.fetch(&place, offset, table, id).await,
            Request::Follow { place, follower } => {
                partition.follow(&place, follower, table, id).await
            }
            Request::Append { place, offset, epoch_before, records } => {
                partition.append(&place, offset, epoch_before, records)
            }
        }
    }
}
