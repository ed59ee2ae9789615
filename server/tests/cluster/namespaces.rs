//! Tests isolated namespaces and grants by name on a node with the standard recipes.
//!
//! Not here: which names a call is about (core/tree), the commands and released clients
//! (`tests/cli`).

use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;
use quorate_client::{
    Client, QuotaLimits,
    admin::Admin,
    model::{Code, access::Grant},
    recipes::{Loss, assignment::ResourceSettings, queue::Item},
    step,
};
use quorate_server::testing::LocalCluster;
use tokio::time::timeout;

use crate::support::TIMEOUT;

struct Setup {
    cluster: LocalCluster,
    admin: Admin,
}

impl Setup {
    async fn start() -> Result<Self> {
        let cluster =
            LocalCluster::start_with(1, |options| options.standard_recipes = true).await?;
        cluster.standard_recipes().await?;
        let admin = Admin::new(&cluster.target())?.timeout(TIMEOUT);
        Ok(Self { cluster, admin })
    }

    /// Connects with this path or these parameters after the hosts.
    async fn client(&self, suffix: &str) -> quorate_client::Result<Client> {
        let builder = Client::builder().timeout(TIMEOUT).operation_timeout(TIMEOUT);
        builder.connect(&format!("{}{suffix}", self.cluster.target())).await
    }

    async fn in_new_namespace(&self, name: &str) -> Result<Client> {
        self.admin.create_namespace(name).await?;
        Ok(self.client(&format!("?namespace={name}")).await?)
    }

    /// Connects with a new token that has these grants.
    async fn granted(&self, name: &str, grants: &[&str], parameters: &str) -> Result<Client> {
        let grants: Vec<Grant> =
            grants.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
        let secret = self.admin.create_token(name, &grants, None, "").await?.secret;
        Ok(self.client(&format!("?token={secret}{parameters}")).await?)
    }
}

fn code<T>(result: quorate_client::Result<T>) -> Option<Code> {
    result.err().map(|error| error.code())
}

#[tokio::test]
async fn a_namespace_has_its_own_znodes_locks_queues_and_groups() -> Result<()> {
    let setup = Setup::start().await?;
    let staging = setup.in_new_namespace("staging").await?;
    let prod = setup.in_new_namespace("prod").await?;
    let outside = setup.client("").await?;

    staging.ensure_path("/a/b").await?;
    staging.queue("q").put(Item::new("from staging")).await?;
    let two = ResourceSettings { partitions: Some(2), ..Default::default() };
    staging.assignment("shop").create("orders", &two).await?;
    let held = staging.lock("report").acquire().await?;

    for other in [&prod, &outside] {
        assert_eq!(other.exists("/a").await?, None);
        assert!(other.queue("q").try_take(1).await?.is_empty());
        assert_eq!(other.assignment("shop").groups().await?, [] as [String; 0]);
        assert!(other.lock("report").try_acquire().await?.is_some());
    }
    assert!(outside.exists("/quorate/namespaces/staging/a/b").await?.is_some());

    // Within the namespace, clients exclude each other whatever their paths are.
    let second = setup.client("/a?namespace=staging").await?;
    assert!(second.lock("report").try_acquire().await?.is_none());
    assert_eq!(second.children("/").await?, ["b"]);
    staging.multi(vec![step::guard(held.path(), held.token()), step::set("/a", "x")]).await?;

    second.lock("report").take_away("a test", None).await?;
    assert_eq!(timeout(TIMEOUT, held.lost()).await?, Loss::Taken("a test".into()));

    let member = staging.assignment("shop").member("w1").join().await?;
    let order = timeout(TIMEOUT, member.next()).await??.context("an order")?;
    assert_eq!(order.resource, "orders");
    Ok(())
}

#[tokio::test]
async fn a_namespace_is_created_again_without_loss_and_removed_with_everything() -> Result<()> {
    let setup = Setup::start().await?;
    let missing = setup.client("?namespace=prod").await.expect_err("it doesn't exist");
    assert!(missing.to_string().contains("quorate namespace create prod"), "{missing}");
    assert_eq!(code(setup.admin.create_namespace("a/b").await), Some(Code::BadArguments));

    let prod = setup.in_new_namespace("prod").await?;
    prod.queue("q").put(Item::new(1)).await?;
    assert_eq!(setup.admin.create_namespace("prod").await?, [] as [String; 0]);
    assert_eq!(prod.queue("q").stats().await?.ready, 1);

    // More znodes than one entry removes.
    for batch in 0..11 {
        let steps = (0..1_000).map(|number| step::create(format!("/{batch}-{number}"), ""));
        prod.multi(steps.collect::<Vec<_>>()).await?;
    }
    setup.admin.remove_namespace("prod").await?;

    assert!(setup.admin.namespaces().await?.is_empty());
    assert_eq!(code(setup.admin.remove_namespace("prod").await), Some(Code::NotFound));
    let gone = prod.lock("a").acquire().await.expect_err("its instances are gone");
    assert!(gone.to_string().contains("quorate namespace create prod"), "{gone}");

    let again = setup.in_new_namespace("prod").await?;
    assert_eq!(again.children("/").await?, [] as [String; 0]);
    assert_eq!(code(again.queue("q").stats().await), Some(Code::NotFound));
    Ok(())
}

#[tokio::test]
async fn one_quota_covers_znodes_and_recipes_and_a_full_namespace_can_be_emptied() -> Result<()> {
    const ROOT: &str = "/quorate/namespaces/prod";
    let setup = Setup::start().await?;
    let prod = setup.in_new_namespace("prod").await?;
    let outside = setup.client("").await?;
    let queue = prod.queue("q");

    queue.put(Item::new(0)).await?;
    outside.set_quota(ROOT, QuotaLimits { count_hard: Some(80), ..Default::default() }).await?;

    let mut accepted = 1;
    while queue.put(Item::new(accepted)).await.is_ok() {
        accepted += 1;
        assert!(accepted < 80, "the items aren't counted");
    }
    assert_eq!(code(queue.put(Item::new(0)).await), Some(Code::QuotaExceeded));
    assert_eq!(code(prod.create("/a", "").await), Some(Code::QuotaExceeded));
    outside.queue("q").put(Item::new(0)).await?;

    // The usage that was kept up to date equals the one that is counted for a new quota.
    let kept = outside.quota(ROOT).await?;
    outside.set_quota(ROOT, QuotaLimits::default()).await?;
    outside.set_quota(ROOT, kept.limits).await?;
    assert_eq!(outside.quota(ROOT).await?, kept);

    for _ in 0..accepted {
        queue.take().await?.ack().await?;
    }
    prod.create("/a", "").await?;
    Ok(())
}

#[tokio::test]
async fn a_plain_path_shares_recipes_and_has_one_warning() -> Result<()> {
    let setup = Setup::start().await?;
    let staging = setup.client("/staging").await?;
    let prod = setup.client("/prod").await?;

    let warning = prod.take_namespace_warning().context("a warning")?;
    assert!(warning.contains("?namespace=prod"), "{warning}");
    assert_eq!(prod.take_namespace_warning(), None);
    assert_eq!(setup.in_new_namespace("a").await?.take_namespace_warning(), None);

    let _held = staging.lock("report").acquire().await?;
    assert!(prod.lock("report").try_acquire().await?.is_none());
    Ok(())
}

#[tokio::test]
async fn a_grant_by_name_allows_all_that_its_recipe_needs_and_nothing_else() -> Result<()> {
    let setup = Setup::start().await?;
    setup.admin.require_grants(true).await?;
    let grants = ["lock:billing-*", "queue:mails", "election:cron", "assignment:shop", "write:/a"];
    let app = setup.granted("app", &grants, "").await?;

    let held = app.lock("billing-a").acquire().await?;
    app.multi(vec![step::guard(held.path(), held.token()), step::create("/a", "")]).await?;

    // The answer of a parked call arrives, and so does the notice of a loss.
    let other = setup.granted("other", &["queue:mails", "break:billing-a"], "").await?;
    let mails = app.queue("mails");
    let (job, _) = tokio::try_join!(mails.take(), async {
        other.queue("mails").put(Item::new("hello")).await
    })?;
    job.ack().await?;

    assert_eq!(code(app.lock("billing-a").take_away("mine", None).await), Some(Code::NoAuth));
    other.lock("billing-a").take_away("stuck", None).await?;
    assert_eq!(timeout(TIMEOUT, held.lost()).await?, Loss::Taken("stuck".into()));

    let mut leaders = app.election("cron").observe();
    assert!(leaders.next().await.context("a state")??.leader.is_none());
    let _leading = app.election("cron").campaign().await?;
    assert!(timeout(TIMEOUT, leaders.next()).await?.context("a change")??.leader.is_some());

    let shop = app.assignment("shop");
    shop.create("orders", &ResourceSettings { partitions: Some(1), ..Default::default() }).await?;
    let member = shop.member("w1").join().await?;
    timeout(TIMEOUT, member.next()).await??.context("an order")?;

    let refused = app.lock("report").acquire().await.expect_err("another name");
    assert!(refused.to_string().contains("access grant token:app lock report"), "{refused}");
    let unreadable = app.get("/quorate/recipes/queue/q/jobs").await.expect_err("another name");
    assert!(unreadable.to_string().contains("access grant token:app queue jobs"), "{unreadable}");
    assert_eq!(code(app.queue("mails2").stats().await), Some(Code::NoAuth));
    assert_eq!(code(other.lock("billing-a").acquire().await), Some(Code::NoAuth));
    Ok(())
}

#[tokio::test]
async fn names_are_matched_alike_with_few_and_with_many_grants() -> Result<()> {
    let setup = Setup::start().await?;
    setup.admin.create_namespace("prod").await?;

    for (token, filler) in [("few", 0), ("many", 20)] {
        let mut grants: Vec<String> = (0..filler).map(|at| format!("queue:other-{at}")).collect();
        grants.extend(["lock:p*", "lock:ä", "queue:prod/m*"].map(String::from));
        setup.granted(token, &grants.iter().map(String::as_str).collect::<Vec<_>>(), "").await?;

        for (grant, is_granted) in [
            ("lock:p", true),
            ("lock:prod", true),
            ("lock:ä", true),
            ("lock:äö", false),
            ("lock:prod/p", false),
            ("break:p", false),
            ("queue:prod/mails", true),
            ("queue:mails", false),
            ("namespace:prod", false),
        ] {
            let identity = format!("token:{token}");
            let tested = setup.admin.test_access(Some(&identity), &grant.parse()?).await?;
            assert_eq!(tested.granted, is_granted, "{token}: {grant}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn one_grant_covers_a_namespace() -> Result<()> {
    let setup = Setup::start().await?;
    for name in ["prod", "staging"] {
        setup.admin.create_namespace(name).await?;
    }
    setup.admin.require_grants(true).await?;

    let prod = setup.granted("prod", &["namespace:prod"], "&namespace=prod").await?;
    prod.ensure_path("/a/b").await?;
    let held = prod.lock("report").timeout(Duration::from_secs(60)).acquire().await?;
    prod.multi(vec![step::guard(held.path(), held.token()), step::set("/a", "x")]).await?;

    for (token, parameters) in [("stray", "&namespace=staging"), ("outside", "")] {
        let elsewhere = setup.granted(token, &["namespace:prod"], parameters).await?;
        assert_eq!(code(elsewhere.lock("report").acquire().await), Some(Code::NoAuth));
        assert_eq!(code(elsewhere.create("/a", "").await), Some(Code::NoAuth));
    }

    let one_queue = setup.granted("one", &["queue:prod/mails"], "&namespace=prod").await?;
    one_queue.queue("mails").put(Item::new(1)).await?;
    assert_eq!(code(one_queue.get("/a").await), Some(Code::NoAuth));

    let never = ["call:/quorate/recipes/lock/report".parse()?];
    let refused = setup.admin.create_token("never", &never, None, "").await.expect_err("no match");
    assert!(refused.to_string().contains("lock:report"), "{refused}");
    Ok(())
}
