//! [`ProcessGroup`]: sends signals to a group of processes, and finds out whether any of them is
//! still running.
//!
//! The kernel can say whether a group has members, but it counts zombies, too. These are processes
//! that have exited, but whose parent hasn't waited for them. They can stay in containers whose
//! first process isn't an init. `/proc` shows the difference. If it isn't mounted, a group with
//! members counts as running.
//!
//! If the group is unknown, [`kill_with_environment`] finds the processes by an environment
//! variable.

use std::{
    collections::HashSet,
    fs, io,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::time::sleep;

/// How often to check whether killed processes have exited.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// How long a search waits for processes that are starting a program. One can hang there, as on a
/// lost network drive.
const SEARCH_MAX: Duration = Duration::from_secs(5);

/// Shortest time between two scans of `/proc`. A scan takes longer the more processes there are, so
/// the pause is also at least ten times as long as the last scan.
const SCAN_EVERY: Duration = Duration::from_millis(100);

/// Processes that were started together, and their child processes, except those that have moved to
/// another group.
#[derive(Debug)]
pub(crate) struct ProcessGroup {
    id: Pid,
    next_scan: Instant,
}

impl ProcessGroup {
    pub(crate) fn new(id: Pid) -> Self {
        Self { id, next_scan: Instant::now() }
    }

    pub(super) fn id(&self) -> Pid {
        self.id
    }

    /// Sends a signal to every member. If there are none, nothing happens.
    pub(crate) fn send(&self, signal: Signal) {
        let _ = kill_process_group(self.id, signal);
    }

    /// Whether any member is running or stopped. Shortly after the last one has exited this may
    /// still be `true`.
    pub(super) fn is_running(&mut self) -> bool {
        if test_kill_process_group(self.id) == Err(rustix::io::Errno::SRCH) {
            return false;
        }
        let now = Instant::now();
        if now < self.next_scan {
            return true;
        }
        let members = members(self.id);
        self.next_scan = Instant::now() + SCAN_EVERY.max(10 * now.elapsed());
        members.map_or(true, |members| !members.is_empty())
    }
}

/// Returns the processes of a group, without zombies.
///
/// Errors: `/proc` is not mounted.
pub(super) fn members(group: Pid) -> io::Result<Vec<i32>> {
    let group = group.as_raw_nonzero().get();
    Ok(pids()?
        .filter(|pid| Stat::of(*pid).is_some_and(|stat| stat.group == group && !stat.is_zombie()))
        .collect())
}

fn pids() -> io::Result<impl Iterator<Item = i32>> {
    Ok(fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()))
}

/// Kills the processes that were started with an environment variable of this value, except
/// `spared`, and waits until they have exited.
pub(super) async fn kill_with_environment(value: &str, spared: Pid) {
    let ending = format!("={value}");
    let search_until = Instant::now() + SEARCH_MAX;
    let mut others = HashSet::from([spared.as_raw_nonzero().get()]);

    // The list is read until it has no new process, because one may start another and exit before
    // it is examined.
    while let Ok(pids) = pids() {
        let unknown: Vec<i32> = pids.filter(|pid| !others.contains(pid)).collect();
        let mut killed = false;
        let mut undecided = false;
        for &pid in &unknown {
            match has_variable(pid, ending.as_bytes()) {
                Some(true) => {
                    killed |= Pid::from_raw(pid)
                        .is_some_and(|pid| kill_process(pid, Signal::KILL).is_ok())
                }
                Some(false) => drop(others.insert(pid)),
                None => undecided = true,
            }
        }

        if unknown.is_empty() || !killed && Instant::now() >= search_until {
            return;
        }
        if killed || undecided {
            sleep(CHECK_EVERY).await;
        }
    }
}

/// Whether a variable in the environment of a process ends like this. Returns `None` if the process
/// is starting a program: during `execve`, the kernel shows no environment, or only a part of it.
fn has_variable(pid: i32, ending: &[u8]) -> Option<bool> {
    // An error means that the process has exited, or belongs to another user.
    let Ok(environment) = fs::read(format!("/proc/{pid}/environ")) else { return Some(false) };
    if environment.split(|byte| *byte == 0).any(|variable| variable.ends_with(ending)) {
        return Some(true);
    }
    let is_complete =
        Stat::of(pid).is_none_or(|stat| stat.environment_bytes == Some(environment.len() as u64));
    is_complete.then_some(false)
}

/// Whether a process is stopped, as by Ctrl-Z or SIGSTOP.
pub(super) fn is_stopped(pid: Pid) -> bool {
    Stat::of(pid.as_raw_nonzero().get()).is_some_and(|stat| stat.state == "T")
}

/// Returns the process group that started a job: that of the first ancestor of `pid` outside the
/// group `job`.
pub(super) fn starter_of(pid: Pid, job: Pid) -> Option<Pid> {
    let mut stat = Stat::of(pid.as_raw_nonzero().get())?;
    while stat.group == job.as_raw_nonzero().get() {
        stat = Stat::of(stat.parent)?;
    }
    Pid::from_raw(stat.group)
}

/// The relevant fields of `/proc/<pid>/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: String,
    parent: i32,
    group: i32,
    threads: u32,
    /// The size of its environment; `None` while the kernel is loading its program.
    environment_bytes: Option<u64>,
}

impl Stat {
    fn of(pid: i32) -> Option<Self> {
        // The name of a command can contain any bytes.
        Self::parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))
    }

    fn parse(text: &str) -> Option<Self> {
        // The second field is the command's name in parentheses; it can hold blanks and parentheses
        // itself.
        let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
        let number = |index: usize| {
            fields.get(index).and_then(|field| field.parse::<u64>().ok()).unwrap_or(0)
        };
        let memory_bytes = number(20);
        let code_end = number(24);

        // The kernel sets the end of the code after it has copied the environment. Zombies have no
        // memory.
        let is_loading = memory_bytes > 0 && code_end == 0;
        Some(Self {
            state: (*fields.first()?).into(),
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            threads: fields.get(17)?.parse().ok()?,
            environment_bytes: (!is_loading).then(|| number(48).saturating_sub(number(47))),
        })
    }

    /// Whether the process has exited. If only the first thread has exited, the state looks like
    /// that of a zombie, but other threads are still running.
    fn is_zombie(&self) -> bool {
        matches!(self.state.as_str(), "Z" | "X") && self.threads <= 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_read_whatever_the_name_of_the_command() {
        let rest = "S 1 77 5 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 3 0 100 200 300";
        let loading = || Stat {
            state: "S".into(),
            parent: 1,
            group: 77,
            threads: 3,
            environment_bytes: None,
        };
        for name in ["sh", "a b", "a) S 9 9 (b"] {
            assert_eq!(Stat::parse(&format!("9 ({name}) {rest}")), Some(loading()), "{name}");
        }
        let zombie = |threads| Stat { state: "Z".into(), threads, ..loading() }.is_zombie();
        assert!(zombie(1) && !zombie(2), "its other threads are running");
    }

    #[test]
    fn the_environment_of_a_running_process_is_complete() {
        let me = rustix::process::getpid().as_raw_nonzero().get();
        assert_eq!(has_variable(me, b"=a value that no variable has"), Some(false));
        let path = std::env::var("PATH").expect("tests have a path");
        assert_eq!(has_variable(me, format!("={path}").as_bytes()), Some(true));
    }

    #[test]
    fn a_job_is_started_by_the_first_ancestor_outside_it() {
        let me = rustix::process::getpid();
        let group = rustix::process::getpgrp();
        assert_ne!(starter_of(me, group), Some(group));
        let other = Pid::from_raw(group.as_raw_nonzero().get() + 1).expect("not 0");
        assert_eq!(starter_of(me, other), Some(group), "this process is outside that job");
    }

    #[test]
    fn this_process_is_a_member_of_its_group_and_not_stopped() {
        let me = rustix::process::getpid();
        let members = members(rustix::process::getpgrp()).expect("/proc is mounted");
        assert!(members.contains(&me.as_raw_nonzero().get()) && !is_stopped(me));
    }
}
