//! Tests planners of users on a real node: what `plan_with` moves, and what happens if the planner
//! fails, hangs or breaks a rule. Also the rule `together` and reports of loads.
//!
//! Not here: the built-in planner (assignment.rs), the command line (parts_cli.rs).

use std::{
    collections::BTreeMap,
    future::{pending, ready},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_client::{
    Client,
    model::Code,
    recipes::assignment::{
        Assignment, GroupSettings, Joining, Membership, OrderKind, Plan, PlannerError,
        PlannerOptions, Problem, ResourceSettings,
    },
};
use quorate_server::testing::LocalCluster;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::{
    assignment::{client, cluster},
    support::TIMEOUT,
};

/// A time for the planner that no test reaches, in ms.
const NEVER_MS: u64 = 3_600_000;

/// A group whose resource `r` has six partitions and the strategy `external`.
struct Setup {
    cluster: LocalCluster,
    client: Client,
    group: Assignment,
    /// The members that have acquired each partition of `r`, in order.
    history: Arc<Mutex<BTreeMap<u32, String>>>,
}

impl Setup {
    async fn new(step_in_ms: u64) -> Self {
        let cluster = cluster(1).await;
        let client = client(&cluster).await;
        let group = client.assignment("g");

        let strategy = Some("external".into());
        let settings = ResourceSettings { partitions: Some(6), strategy, ..Default::default() };
        group.create("r", &settings).await.expect("created");
        let limits = GroupSettings { step_in_ms: Some(step_in_ms), ..Default::default() };
        group.configure_group(&limits).await.expect("configured");
        Self { cluster, client, group, history: Arc::default() }
    }

    /// Joins with a member that confirms all orders. Its id is one letter.
    async fn work(&self, joining: Joining) -> Arc<Membership> {
        let member = Arc::new(joining.join().await.expect("joins"));
        let history = self.history.clone();
        let worker = member.clone();
        tokio::spawn(async move {
            while let Ok(Some(order)) = worker.next().await {
                if order.kind == OrderKind::Acquire && order.resource == "r" {
                    let mut history = history.lock().expect("whole");
                    history.entry(order.partition).or_default().push_str(worker.id());
                }
                let _ = worker.confirm(&order).await;
            }
        });
        member
    }

    fn plan<F>(&self, options: PlannerOptions, planner: fn(Problem) -> F) -> JoinHandle<()>
    where
        F: Future<Output = Result<Plan, PlannerError>> + Send + 'static,
    {
        let group = self.group.clone();
        tokio::spawn(async move {
            let _ = group.plan_with(options, pending(), planner).await;
        })
    }

    /// Returns the leaders of a resource's partitions, with `-` for none.
    async fn leaders(&self, resource: &str) -> String {
        let state = self.group.read_for_planning().await.expect("readable");
        let leader = |at| state.partition(resource, at).and_then(|view| view.leader);
        (0..6).map(|at| leader(at).unwrap_or_else(|| "-".into())).collect()
    }

    async fn wait_for_history(&self, expected: [&str; 6]) {
        let history = || self.history.lock().expect("whole").values().cloned().collect::<Vec<_>>();
        let deadline = Instant::now() + TIMEOUT;
        while history() != expected {
            assert!(Instant::now() < deadline, "{:?} is not {expected:?}", history());
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn wait_for_info(&self, what: &str, is_reached: impl Fn(&GroupSettings) -> bool) {
        until(what, async || is_reached(&self.group.info().await.expect("readable"))).await;
    }
}

async fn until(what: &str, is_reached: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_reached().await {
        assert!(Instant::now() < deadline, "not reached: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

/// Gives the first three partitions to the first member, and the others to the last one.
async fn halves(problem: Problem) -> Result<Plan, PlannerError> {
    let mut ids: Vec<&str> = problem.available().map(|member| member.id.as_str()).collect();
    ids.sort_unstable();

    let mut plan = Plan::default();
    for partition in 0..6 {
        plan.assign("r", partition, [if partition < 3 { ids[0] } else { ids[ids.len() - 1] }]);
    }
    Ok(plan)
}

fn named(name: &str) -> PlannerOptions {
    PlannerOptions::default().name(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_partition_moves_once_and_only_where_the_planner_wants_it() {
    let setup = Setup::new(NEVER_MS).await;
    let last = client(&setup.cluster).await;
    setup.work(setup.group.member("a")).await;
    setup.work(setup.group.member("b")).await;
    setup.work(last.assignment("g").member("c")).await;
    setup.wait_for_info("the built-in plan", |info| info.planning.is_none()).await;
    assert_eq!(setup.leaders("r").await, "------");

    setup.plan(named("halves"), halves);
    setup.plan(named("halves"), halves);
    setup.wait_for_history(["a", "a", "a", "c", "c", "c"]).await;
    last.close().await;
    setup.wait_for_history(["a", "a", "a", "cb", "cb", "cb"]).await;

    setup.wait_for_info("no plan is due", |info| info.planner_due.is_none()).await;
    let state = setup.group.read_for_planning().await.expect("readable");
    let entry = state.resource("r").expect("there").entry(5);
    assert_eq!(state.plan_name(entry.origin), Some("halves"));
    assert_eq!(setup.leaders("r").await, "aaabbb");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planner_that_fails_is_reported_and_another_one_takes_over() {
    let setup = Setup::new(NEVER_MS).await;
    setup.work(setup.group.member("a")).await;

    setup.plan(named("broken"), |_| ready(Err("no tenants".into())));
    let failure = Some("broken: no tenants");
    setup.wait_for_info("the failure", |info| info.planner_failure.as_deref() == failure).await;
    assert_eq!(setup.leaders("r").await, "------");

    setup.plan(named("halves"), halves);
    setup.wait_for_history(["a"; 6]).await;
    setup.wait_for_info("no failure", |info| info.planner_failure.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_built_in_planner_steps_in_for_one_that_hangs_but_does_not_balance() {
    let setup = Setup::new(200).await;
    setup.plan(named("slow").time_limit(Duration::from_millis(300)), |_| pending());
    setup.work(setup.group.member("a")).await;
    setup.wait_for_history(["a"; 6]).await;

    setup.work(setup.group.member("b")).await;
    let is_reported = |info: &GroupSettings| {
        info.planner_failure.as_deref() == Some("slow: it has made no plan within 300ms")
            && info.planning.is_none()
    };
    setup.wait_for_info("the failure", is_reported).await;
    assert_eq!(setup.leaders("r").await, "aaaaaa");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_break_a_rule_are_refused_by_its_name() {
    let setup = Setup::new(NEVER_MS).await;
    let tagged = ResourceSettings { tags: Some(vec!["ssd".into()]), ..Default::default() };
    setup.group.configure("r", &tagged).await.expect("configured");
    setup.work(setup.group.member("a").tags(["ssd"])).await;
    setup.work(setup.group.member("b")).await;

    setup.plan(named("halves"), halves);
    let is_refused = |info: &GroupSettings| {
        info.plans.iter().any(|plan| plan.applied == 3 && plan.refused.get("tags") == Some(&3))
    };
    setup.wait_for_info("the refusal", is_refused).await;
    assert_eq!(setup.leaders("r").await, "aaa---");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resource_follows_the_one_that_it_is_together_with() {
    let setup = Setup::new(NEVER_MS).await;
    let together = Some("r".into());
    let settings = ResourceSettings { partitions: Some(6), together, ..Default::default() };
    setup.group.create("index", &settings).await.expect("created");
    setup.plan(named("halves"), halves);

    for (id, expected) in [("a", "aaaaaa"), ("b", "aaabbb")] {
        setup.work(setup.group.member(id)).await;
        until(expected, async || setup.leaders("index").await == expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reports_the_load_of_its_own_partitions_only() {
    let setup = Setup::new(NEVER_MS).await;
    let member = setup.work(setup.group.member("a")).await;
    setup.work(setup.group.member("b")).await;
    setup.plan(named("halves"), halves);
    setup.wait_for_history(["a", "a", "a", "b", "b", "b"]).await;

    member.report_load("r", "load", &[(1, 70), (4, 90)]).await.expect("reported");
    let problem = Problem::of_group(&setup.group.read_for_planning().await.expect("readable"));
    assert_eq!(problem.resources[0].weights["load"], [1, 70, 1, 1, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn planning_needs_a_group_with_an_external_resource() {
    let setup = Setup::new(NEVER_MS).await;
    let other = setup.client.assignment("other");
    let refusal = async || other.plan_with(named("x"), pending(), halves).await.expect_err("no");
    assert_eq!(refusal().await.code(), Code::NotFound);

    let settings = ResourceSettings { partitions: Some(1), ..Default::default() };
    other.create("r", &settings).await.expect("created");
    assert_eq!(refusal().await.code(), Code::BadArguments);
}
