//! Tests the members of a cluster as ZooKeeper's clients see them: `/zookeeper/config` and
//! `reconfig`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_client::admin::Admin;
use quorate_jute::{
    Request, Response,
    codes::{event, op},
};
use quorate_model::{Acl, Identity, Permissions, Stat};
use quorate_server::testing::LocalCluster;
use tokio::time::timeout;

use super::{IntoAnyhow, auth, get, set};
use crate::support::{
    TIMEOUT,
    raw::{Raw, Received},
};

/// Waits until `/zookeeper/config` has the expected contents, and returns them. A watch must report
/// each change.
async fn config(address: &str, condition: impl Fn(&str) -> bool) -> Result<(String, Stat)> {
    // A separate connection, because the last watch remains set.
    let mut raw = Raw::open(address).await?;
    loop {
        let (data, stat) = match raw.request(get("/zookeeper/config", true)).await? {
            Ok(Response::Data { data, stat }) => (data.unwrap_or_default(), stat),
            other => bail!("{other:?} is no data"),
        };
        let text = String::from_utf8(data.to_vec())?;
        if condition(&text) {
            return Ok((text, stat));
        }
        assert_eq!(
            raw.event().await?,
            (event::DATA_CHANGED, "/zookeeper/config".to_owned()),
            "after {text}"
        );
    }
}

/// Returns the line for a node in `/zookeeper/config`.
fn line(cluster: &LocalCluster, at: usize) -> Result<String> {
    let context = cluster.node(at)?.context();
    let id = context.active().context("the node is not active")?.identity.node;
    let peer = context.address().peer;
    let port: u16 = peer.rsplit(':').next().context("a port")?.parse()?;
    let election = quorate_tree::config::election_port(port);
    Ok(format!("server.{id}={peer}:{election}:participant;{}\n", cluster.zookeeper(at)?))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_are_listed_as_zookeeper_lists_them() -> Result<()> {
    let mut cluster = LocalCluster::start(3).await?;
    let admin = Admin::new(&cluster.target())?;
    let lines = [line(&cluster, 0)?, line(&cluster, 1)?, line(&cluster, 2)?];
    let address = cluster.zookeeper(0)?;
    let whole = |text: &str| text.starts_with(&lines.concat());
    let (text, stat) = config(&address, whole).await?;
    let version = |stat: &Stat| format!("version={:x}", stat.mzxid.0);
    assert_eq!(text, lines.concat() + &version(&stat));
    assert_eq!(
        (stat.czxid.0, stat.version, stat.aversion, stat.pzxid.0),
        (0, -1, -1, 0),
        "as genuine ZooKeeper has it"
    );

    // All nodes return the same text, and no client can write it.
    for at in 1..3 {
        assert_eq!(config(&cluster.zookeeper(at)?, whole).await?, (text.clone(), stat));
    }

    let mut raw = Raw::open(&address).await?;
    assert_eq!(raw.request(set("/zookeeper/config", "mine")).await?, Err(-102));
    let removed = cluster.node(2)?.context().active().context("active")?.identity.node;
    admin.remove_member(removed).await?;
    let (text, less) = config(&address, |text| text.lines().count() == 3).await?;
    assert_eq!(text, lines[..2].concat() + &version(&less));
    assert!(less.mzxid > stat.mzxid);

    // The node returns with another id.
    cluster.stop(2).await;
    cluster.wipe(2)?;
    cluster.restart(2).await?;
    let peer = cluster.node(2)?.context().address().peer;
    admin.add_member(&peer, true).await?;
    let back = line(&cluster, 2)?;
    let (text, more) = config(&address, |text| text.contains(&back)).await?;
    assert_eq!(text, lines[..2].concat() + &back + &version(&more));
    assert!(!text.contains(&format!("server.{removed}=")));
    Ok(())
}

fn reconfig(joining: &str, leaving: &str, members: &str, version: i64) -> Request {
    let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Request::Reconfig {
        joining: some(joining),
        leaving: some(leaving),
        new_members: some(members),
        config: version,
    }
}

/// Starts three nodes that allow changes of the membership, for the super user and clients with
/// permission.
async fn cluster_with_reconfig() -> Result<(LocalCluster, [String; 3])> {
    let cluster = LocalCluster::start_with(3, |options| {
        options.zookeeper.reconfig_enabled = true;
        // The hash of `super:secret`.
        options.superuser = Some(Identity::new("digest", "super:lK75jTNcA+U9vtVEw5vB51mj/w4="));
    })
    .await?;
    let lines = [line(&cluster, 0)?, line(&cluster, 1)?, line(&cluster, 2)?];
    config(&cluster.zookeeper(0)?, |text| text.starts_with(&lines.concat())).await?;
    Ok((cluster, lines))
}

/// Returns the text of `/zookeeper/config` without its version, and the version from its stat.
fn text_and_version(answer: Result<Response, i32>) -> Result<(String, i64)> {
    let Ok(Response::Data { data: Some(data), stat }) = answer else {
        bail!("{answer:?} is no configuration")
    };
    let text = String::from_utf8(data.to_vec())?;
    let (lines, version) = text.split_once("version=").context("a version")?;
    let version = i64::from_str_radix(version, 16)?;
    assert_eq!((stat.mzxid.as_i64(), stat.version), (version, -1));
    Ok((lines.to_owned(), version))
}

#[tokio::test(flavor = "multi_thread")]
async fn reconfig_works_as_soon_as_there_is_a_cluster() -> Result<()> {
    let cluster = LocalCluster::start_with(3, |options| {
        options.zookeeper.reconfig_enabled = true;
        options.superuser = Some(Identity::new("digest", "super:lK75jTNcA+U9vtVEw5vB51mj/w4="));
    })
    .await?;
    let mut raw = Raw::open(&cluster.zookeeper(0)?).await?;
    assert_eq!(raw.request(auth("super:secret")).await?, Ok(Response::Empty));
    let (text, _) = text_and_version(raw.request(reconfig("", "3", "", -1)).await?)?;
    assert_eq!(text.lines().count(), 2, "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reconfig_is_refused_as_zookeeper_refuses_it() -> Result<()> {
    let (mut cluster, lines) = cluster_with_reconfig().await?;
    let address = cluster.zookeeper(0)?;
    let mut raw = Raw::open(&address).await?;
    let before = text_and_version(raw.request(get("/zookeeper/config", false)).await?)?;

    // First the version and the format are checked, then the permission. Nothing is changed.
    for (request, error) in [
        (reconfig("", "3", "", 5), -103),
        (reconfig("", "x", "", -1), -5),
        (reconfig("server.9", "", "", -1), -8),
        (reconfig("server.9=127.0.0.1:1:2", "", "", -1), -8),
        (reconfig(lines[0].replace("participant", "observer").trim(), "", "", -1), -8),
        (reconfig("", "1,2,3", "", -1), -8),
        (reconfig("", "", "junk", -1), -8),
        (reconfig("", "3", "", -1), -102),
        (reconfig("", "", "", before.1), -102),
    ] {
        assert_eq!(raw.request(request.clone()).await?, Err(error), "{request:?}");
    }
    assert_eq!(raw.request(auth("super:secret")).await?, Ok(Response::Empty));

    // There is no node at this address.
    assert_eq!(raw.request(reconfig("server.9=127.0.0.1:1:2;3", "", "", -1)).await?, Err(-8));
    assert_eq!(
        text_and_version(raw.request(reconfig("", "77", "", before.1)).await?)?,
        before,
        "removing an unknown member changes nothing"
    );

    // One of three nodes has failed. The two others are a quorum of three, but after the removal of
    // one of them, the remaining two members would have none.
    cluster.stop(2).await;
    let handle = {
        let leader = cluster.leader().await?;
        cluster.node(leader)?.context().active().context("it leads")?.handle.clone()
    };
    let is_silent = |seen: &quorate_server::raft::MemberStatus| {
        seen.id.0 == 3 && seen.silent.is_none_or(|silent| silent > Duration::from_secs(3))
    };

    timeout(TIMEOUT, async {
        while !handle.membership().members.iter().any(is_silent) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await?;
    assert_eq!(raw.request(reconfig("", "2", "", -1)).await?, Err(-13));
    assert_eq!(text_and_version(raw.request(get("/zookeeper/config", false)).await?)?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reconfig_changes_the_members_and_returns_them() -> Result<()> {
    let (mut cluster, lines) = cluster_with_reconfig().await?;
    // The leader is removed. The request goes to another node.
    let removed = cluster.leader().await?;
    let receiver = (removed + 1) % 3;
    let mut raw = Raw::open(&cluster.zookeeper(receiver)?).await?;
    let (_, version) = text_and_version(raw.request(get("/zookeeper/config", true)).await?)?;
    assert_eq!(raw.request(auth("super:secret")).await?, Ok(Response::Empty));

    let rest: String = lines
        .iter()
        .enumerate()
        .filter(|(at, _)| *at != removed)
        .map(|(_, line)| line.as_str())
        .collect();
    let leave = reconfig("", &(removed + 1).to_string(), "", version);
    raw.pipeline(&[leave.clone(), get("/zookeeper/config", false)]).await?;
    assert_eq!(
        raw.event().await?,
        (event::DATA_CHANGED, "/zookeeper/config".into()),
        "before the reply"
    );

    let Received::Reply(_, answer) = raw.receive(op::RECONFIG).await?.1 else { bail!("no reply") };
    let (text, less) = text_and_version(answer.clone())?;
    assert_eq!(text, rest);
    assert!(less > version);
    assert_eq!(raw.receive(op::GET_DATA).await?.1, Received::Reply(raw.xid, answer));
    assert_eq!(raw.request(leave).await?, Err(-103), "its version is old by now");

    let voters = |cluster: &LocalCluster| {
        let active = cluster.node(receiver).expect("runs").context().active().expect("active");
        active.handle.membership().members.iter().filter(|seen| seen.voter).count()
    };
    assert_eq!(voters(&cluster), 2);

    // It returns with an empty directory and a new id. Every client with the permission can add it.
    cluster.stop(removed).await;
    cluster.wipe(removed)?;
    cluster.restart(removed).await?;
    let acl = vec![
        Acl { permissions: Permissions::READ, identity: Identity::new("world", "anyone") },
        Acl { permissions: Permissions::WRITE, identity: Identity::new("auth", "") },
    ];
    let mut operator = Raw::open(&cluster.zookeeper(receiver)?).await?;
    let join = lines[removed].trim_end().to_owned();
    assert_eq!(operator.request(auth("joe:pw")).await?, Ok(Response::Empty));
    assert_eq!(operator.request(reconfig(&join, "", "", -1)).await?, Err(-102));

    raw.request(auth("joe:pw")).await?.into_anyhow()?;
    raw.request(Request::SetAcl { path: "/zookeeper/config".into(), acl, version: -1 })
        .await?
        .into_anyhow()?;
    let (text, more) = text_and_version(operator.request(reconfig(&join, "", "", less)).await?)?;
    let back = line(&cluster, removed)?;
    assert!(text.starts_with(&rest) && text.ends_with(&back) && more > less, "{text}");
    assert_eq!(voters(&cluster), 3);

    // Sets all members at once: those that aren't named are removed.
    let (text, last) =
        text_and_version(operator.request(reconfig("", "", rest.trim_end(), more)).await?)?;
    assert_eq!(text, rest);
    assert!(last > more);
    assert_eq!(voters(&cluster), 2);
    Ok(())
}
