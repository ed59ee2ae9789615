//! Which servers a benchmark uses, so that a failed one doesn't cost the report.
//!
//! Not here: a server that fails during the load. Its clients move on, or count their errors.

use futures::future::join_all;
use quorate_cli::{Globals, block_on, exit::Outcome};
use tokio::{net::TcpStream, time::timeout};

use super::run::Run;

/// Returns the hosts that accept connections, and names the others in a remark. If none does, it
/// returns all, so that connecting fails with the usual error.
///
/// Errors: no runtime can be started.
pub(super) fn reachable(globals: &Globals, hosts: &[String]) -> Outcome<Vec<String>> {
    if hosts.len() < 2 {
        return Ok(hosts.to_vec());
    }

    let accepts = async |host: &String| {
        matches!(timeout(globals.timeout(), TcpStream::connect(host)).await, Ok(Ok(_)))
    };
    let answers = block_on(async { Ok(join_all(hosts.iter().map(accepts)).await) })?;
    if !answers.contains(&true) {
        return Ok(hosts.to_vec());
    }

    let mut reachable = Vec::new();
    for (host, has_answered) in hosts.iter().zip(answers) {
        if has_answered {
            reachable.push(host.clone());
        } else {
            globals.output().remark(&format!("{host} can't be reached, and is left out."));
        }
    }
    Ok(reachable)
}

/// Deletes what a load has created, through the first host at which that works. A failure is only
/// a remark, because the measurement is complete.
pub(super) fn clean_up(globals: &Globals, run: &Run<'_>, delete: impl AsyncFn(usize) -> Outcome) {
    if run.args.keep {
        return;
    }

    let mut last_error = String::new();
    for number in 0..run.hosts.len() {
        match block_on(delete(number)) {
            Ok(()) => return,
            Err(failure) => last_error = failure.text,
        }
    }
    globals.output().remark(&format!("{} could not be deleted: {last_error}", run.root));
}
