//! Measures the cost of grants: runs one load, during which the cluster requires grants in every
//! other half second.
//!
//! The speed of a machine changes from second to second by more than grants cost. So neighbouring
//! half seconds are compared; the more pairs there are, the smaller the error. Not here: other
//! loads at the same time.

use std::{sync::Mutex, time::Duration};

use quorate_cli::{
    Globals, access, block_on,
    exit::{Failure, Outcome},
};
use quorate_client::admin::{Admin, identity_text};
use quorate_model::{
    Zxid,
    access::{Grant, Permission},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Args, floor::Usage, native, rounded};

/// How long the cluster stays in one mode.
const WINDOW: Duration = Duration::from_millis(500);

/// An identity that no client has. Its grants only fill the table.
fn other(number: u32) -> String {
    format!("x509:CN=bench-{number}")
}

fn grant(permission: Permission, path: &str) -> Outcome<Grant> {
    Grant::new(permission, path).map_err(|error| super::Failure::usage(error.to_string()))
}

/// Runs the measurement and restores the access mode.
///
/// Errors: Denied without the permission access; those of the load.
pub(super) fn run(globals: &Globals, args: &Args, count: u32) -> Outcome {
    // Each step has its own runtime, so it needs its own connection.
    let before = block_on(async { Ok(access::admin(globals)?.access().await?.grants_required) })?;
    let measured = block_on(prepare(globals, count)).and_then(|()| measure(globals, args));
    block_on(clean_up(globals, count, before))?;
    let pairs = measured?;

    let total = |mode: usize, value: fn(&Window) -> f64| {
        pairs.iter().map(|pair| value(&pair[mode])).sum::<f64>()
    };
    let per_second =
        |mode| rounded(total(mode, |window| window.writes) / total(mode, |window| window.seconds));
    let (ratio, error) = mean_and_error(&pairs, Window::writes_per_second);
    let mut report = json!({
        "grants": count,
        "clients": args.clients,
        "outstanding": args.outstanding,
        "pairs": pairs.len(),
        "ops_per_second_open": per_second(OPEN),
        "ops_per_second_granted": per_second(GRANTED),
        "ratio": ratio,
        "ratio_standard_error": error,
    });

    if !args.pids.is_empty() {
        let micros = |mode| {
            rounded(
                1e6 * total(mode, |window| window.cpu_seconds)
                    / total(mode, |window| window.writes),
            )
        };
        report["cpu_micros_per_op_open"] = json!(micros(OPEN));
        report["cpu_micros_per_op_granted"] = json!(micros(GRANTED));
    }
    globals.output().show(&report)
}

/// Indexes into a pair of windows.
const OPEN: usize = 0;
const GRANTED: usize = 1;

/// Writes and CPU time between two changes of the mode.
struct Window {
    writes: f64,
    seconds: f64,
    /// CPU time of the processes of `--pids`, in seconds.
    cpu_seconds: f64,
}

impl Window {
    fn writes_per_second(&self) -> f64 {
        self.writes / self.seconds
    }
}

/// Returns the mean of `value` with grants divided by `value` without them, over all pairs, and its
/// standard error.
fn mean_and_error(pairs: &[[Window; 2]], value: fn(&Window) -> f64) -> (f64, f64) {
    let ratios: Vec<f64> =
        pairs.iter().map(|pair| value(&pair[GRANTED]) / value(&pair[OPEN])).collect();
    let count = ratios.len() as f64;
    let mean = ratios.iter().sum::<f64>() / count;
    let variance = ratios.iter().map(|ratio| (ratio - mean).powi(2)).sum::<f64>() / (count - 1.0);
    (rounded(mean), rounded((variance / count).sqrt()))
}

/// The moment at which a mode began.
struct Change {
    at: Instant,
    zxid: Zxid,
    cpu_seconds: f64,
}

impl Change {
    async fn to(admin: &Admin, required: bool, args: &Args) -> Outcome<Self> {
        let zxid = admin.require_grants(required).await?;
        let cpu_seconds = args.pids.iter().map(|&pid| Usage::of(pid).cpu_seconds).sum();
        Ok(Self { at: Instant::now(), zxid, cpu_seconds })
    }

    /// Returns what happened between two changes. While the leader stays the same, each write gets
    /// the next zxid, so the difference of the zxids is the number of writes.
    fn until(&self, next: &Self) -> Outcome<Window> {
        let writes = next.zxid.0 - self.zxid.0;
        if writes > u64::from(u32::MAX) {
            return Err(Failure::failed("the leader changed during the measurement; run it again"));
        }
        Ok(Window {
            writes: writes as f64,
            seconds: (next.at - self.at).as_secs_f64(),
            cpu_seconds: next.cpu_seconds - self.cpu_seconds,
        })
    }
}

/// The role with the grants that the load needs.
const ROLE: &str = "bench-grants";

async fn own_identity(admin: &Admin) -> Outcome<String> {
    Ok(identity_text(admin.who_am_i().await?.identities.last()))
}

/// Gives the load a role with the grants that it needs, and other identities grants for other
/// paths.
async fn prepare(globals: &Globals, count: u32) -> Outcome {
    let admin = access::admin(globals)?;
    let own = own_identity(&admin).await?;
    admin
        .create_role(ROLE, &[grant(Permission::Read, "/")?, grant(Permission::Write, "/")?])
        .await?;
    // The super user needs no grant.
    if !own.starts_with("super:") {
        admin.give_role(ROLE, &own).await?;
    }
    for number in 1..count {
        admin
            .grant(&other(number), &[grant(Permission::Write, &format!("/bench-grants/{number}"))?])
            .await?;
    }
    Ok(())
}

fn measure(globals: &Globals, args: &Args) -> Outcome<Vec<[Window; 2]>> {
    let measured = Mutex::new(Ok(Vec::new()));
    let alternate =
        || *measured.lock().expect("nothing panics with it") = block_on(alternate(globals, args));
    let tally = native::run_during(globals, args, Some(&alternate))?;
    match tally.first_error {
        Some(error) => {
            Err(Failure::failed(format!("{} writes failed; the first: {error}", tally.failed)))
        }
        None => measured.into_inner().expect("nothing panics with it"),
    }
}

/// Switches the mode until the time is over, one pair of windows per second.
async fn alternate(globals: &Globals, args: &Args) -> Outcome<Vec<[Window; 2]>> {
    let admin = access::admin(globals)?;
    let mut pairs = Vec::new();
    let mut open = Change::to(&admin, false, args).await?;
    for _ in 0..args.seconds.max(2) {
        sleep(WINDOW).await;
        let granted = Change::to(&admin, true, args).await?;
        sleep(WINDOW).await;
        let next = Change::to(&admin, false, args).await?;
        pairs.push([open.until(&granted)?, granted.until(&next)?]);
        open = next;
    }
    Ok(pairs)
}

async fn clean_up(globals: &Globals, count: u32, required: bool) -> Outcome {
    let admin = access::admin(globals)?;
    admin.require_grants(required).await?;
    // This fails if the role was never created.
    let _ = admin.remove_role(ROLE).await;
    for number in 1..count {
        let _ = admin
            .revoke(
                &other(number),
                &[grant(Permission::Write, &format!("/bench-grants/{number}"))?],
            )
            .await;
    }
    Ok(())
}
