//! `Exchange`: sends orders to a worker's standard input, and reads what the worker writes.
//!
//! Orders are JSON lines with the client's type [`Order`]. If a line of the worker confirms an
//! order, it is consumed. All other lines are passed on, byte for byte. If the worker or the reader
//! of its output is slow, nothing is read in advance.
//!
//! | line | confirms |
//! |---|---|
//! | the order itself, as it was read | that order |
//! | `{"confirm":17}`, with `"resource"` if there are several | the oldest order for partition 17 that is not confirmed |
//!
//! Not here: starting and stopping the worker (`join.rs`).

use std::collections::{BTreeMap, VecDeque};

use clap::ValueEnum;
use quorate_client::{
    model::{Code, Retry},
    recipes::assignment::{Membership, Order},
};
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Duration, sleep, timeout},
};

use crate::output::Output;

/// Longer lines aren't parsed as confirmations, and are passed on in pieces.
const LINE_MAX_BYTES: usize = 64 * 1024;

/// Maximum number of unconfirmed orders of one partition to remember for the short form. Further
/// ones need the long form.
const UNCONFIRMED_MAX: usize = 16;

/// Pause before a confirmation is repeated that didn't reach the cluster.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Time limit for reading the rest of the output after the worker has exited. It is available at
/// once, except on a busy machine.
const FINAL_OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// How orders are confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Confirm {
    /// Automatically, as soon as the worker can read the order.
    Auto,
    /// By the worker, with a line on its standard output.
    Worker,
}

/// The meaning of a line of the worker.
#[derive(Debug, PartialEq, Eq)]
enum Line {
    Confirms(Confirmation),
    Other,
}

/// A confirmation, as the worker writes it.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
enum Confirmation {
    Order(Order),
    Partition {
        confirm: u32,
        #[serde(default)]
        resource: Option<String>,
    },
}

impl Line {
    fn read(line: &[u8]) -> Self {
        let is_object = line.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'{');
        let confirmation = if is_object { serde_json::from_slice(line).ok() } else { None };
        confirmation.map_or(Self::Other, Self::Confirms)
    }
}

/// Orders that were sent to the worker and not confirmed yet, by partition, the oldest first.
#[derive(Debug, Default)]
struct Unconfirmed(BTreeMap<(u32, String), VecDeque<Order>>);

impl Unconfirmed {
    fn add(&mut self, order: Order) {
        let orders = self.0.entry((order.partition, order.resource.clone())).or_default();
        if orders.len() < UNCONFIRMED_MAX {
            orders.push_back(order);
        }
    }

    /// Removes and returns the confirmed order.
    ///
    /// Errors: what is wrong with the confirmation, for the author of the worker.
    fn confirm(&mut self, confirmation: Confirmation) -> Result<Order, String> {
        let (partition, resource) = match confirmation {
            Confirmation::Order(order) => {
                if let Some(orders) = self.0.get_mut(&(order.partition, order.resource.clone())) {
                    let same =
                        |known: &Order| known.kind == order.kind && known.epoch == order.epoch;
                    let done = orders.iter().position(same).map_or(0, |at| at + 1);
                    orders.drain(..done);
                }
                return Ok(order);
            }
            Confirmation::Partition { confirm, resource } => (confirm, resource),
        };

        let is_meant = |name: &String| resource.as_ref().is_none_or(|named| named == name);
        let range = (partition, String::new())..(partition.saturating_add(1), String::new());
        let open = self
            .0
            .range_mut(range)
            .filter(|((_, name), orders)| !orders.is_empty() && is_meant(name));
        let mut open: Vec<_> = open.collect();

        match &mut open[..] {
            [] => Err(format!("no order for partition {partition} waits for a confirmation")),
            [(_, orders)] => orders.pop_front().ok_or_else(String::new),
            several => {
                let names: Vec<&str> = several.iter().map(|((_, name), _)| name.as_str()).collect();
                Err(format!(
                    "partition {partition} is one of {}: add \"resource\"",
                    names.join(" and ")
                ))
            }
        }
    }
}

/// The communication between a membership and its worker.
pub(super) struct Exchange<I, O, P> {
    output: Output,
    confirm: Confirm,
    /// The worker's standard input; `None` if the worker has closed it.
    orders: Option<I>,
    /// The worker's standard output; `None` if the worker has closed it.
    lines: Option<O>,
    /// Where other lines of the worker go; `None` if nowhere, or if that was closed.
    passthrough: Option<P>,
    /// The order that is being sent to the worker, with the unsent rest of its line.
    sending: Option<(Order, Vec<u8>)>,
    open: Unconfirmed,
    /// The beginning of a line that isn't complete yet.
    partial: Vec<u8>,
    /// Whether the current line is too long, and its beginning was already passed on.
    long: bool,
    /// Output of the worker that is still to be passed on.
    unforwarded: Vec<u8>,
    /// Orders that were carried out, but not reported to the cluster yet.
    confirmed: Vec<Order>,
}

impl<I: AsyncWrite + Unpin, O: AsyncRead + Unpin, P: AsyncWrite + Unpin> Exchange<I, O, P> {
    pub(super) fn new(
        output: Output,
        confirm: Confirm,
        orders: I,
        lines: Option<O>,
        passthrough: Option<P>,
    ) -> Self {
        Self {
            output,
            confirm,
            orders: Some(orders),
            lines,
            passthrough,
            sending: None,
            open: Unconfirmed::default(),
            partial: Vec::new(),
            long: false,
            unforwarded: Vec::new(),
            confirmed: Vec::new(),
        }
    }

    /// Runs until the membership is lost, the client is closed, or the worker has closed both its
    /// input and its output. Dropping the future cancels a confirmation that is being sent.
    pub(super) async fn run(&mut self, membership: &Membership) {
        loop {
            if !self.confirmed.is_empty() {
                if !confirm(self.output, membership, &self.confirmed).await {
                    return;
                }
                self.confirmed.clear();
            }
            if self.orders.is_none() && self.lines.is_none() {
                return;
            }

            let is_sending = self.sending.is_some();
            let must_forward = !self.unforwarded.is_empty();
            let can_read = !must_forward && self.lines.is_some();
            tokio::select! {
                order = membership.next(), if !is_sending && self.orders.is_some() => {
                    let Ok(Some(order)) = order else { return };
                    let mut line =
                        serde_json::to_vec(&order).expect("orders are always serializable");
                    line.push(b'\n');
                    self.sending = Some((order, line));
                }
                is_sent = send_order(&mut self.orders, &mut self.sending), if is_sending => {
                    let Some((order, _)) = self.sending.take().filter(|_| is_sent) else {
                        continue;
                    };
                    match self.confirm {
                        Confirm::Auto => self.confirmed.push(order),
                        Confirm::Worker => self.open.add(order),
                    }
                }
                () = forward(&mut self.passthrough, &mut self.unforwarded), if must_forward => {}
                read = read(&mut self.lines, &mut self.partial), if can_read => {
                    self.take_lines(read);
                }
            }
        }
    }

    /// Passes on what the worker wrote until it exited. Child processes that are still running may
    /// keep its output open; this doesn't wait for them.
    pub(super) async fn finish(&mut self) {
        loop {
            forward(&mut self.passthrough, &mut self.unforwarded).await;
            if self.lines.is_none() {
                break;
            }
            let more =
                timeout(FINAL_OUTPUT_TIMEOUT, read(&mut self.lines, &mut self.partial)).await;
            self.take_lines(more.unwrap_or(false));
        }
        if let Some(passthrough) = &mut self.passthrough {
            let _ = passthrough.flush().await;
        }
    }

    /// Processes the lines that were read. With `more`, the last one may be incomplete.
    fn take_lines(&mut self, more: bool) {
        let bytes = std::mem::take(&mut self.partial);
        let mut rest = &bytes[..];
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let (line, after) = rest.split_at(end + 1);
            rest = after;
            self.take_line(line);
            self.long = false;
        }

        if !more {
            self.lines = None;
            self.take_line(rest);
        } else if self.long || rest.len() > LINE_MAX_BYTES {
            self.long |= !rest.is_empty();
            self.unforwarded.extend_from_slice(rest);
        } else {
            self.partial = rest.to_vec();
        }
    }

    fn take_line(&mut self, line: &[u8]) {
        match if self.long { Line::Other } else { Line::read(line) } {
            Line::Other => self.unforwarded.extend_from_slice(line),
            Line::Confirms(_) if self.confirm == Confirm::Auto => {}
            Line::Confirms(confirmation) => match self.open.confirm(confirmation) {
                Ok(order) => self.confirmed.push(order),
                Err(why) => {
                    let line = String::from_utf8_lossy(line);
                    self.output
                        .remark(&format!("quorate: the worker wrote {}: {why}", line.trim_end()));
                }
            },
        }
    }
}

/// Writes the rest of an order's line. Returns `false` if the worker has closed its input and gets
/// no more orders.
async fn send_order(
    orders: &mut Option<impl AsyncWrite + Unpin>,
    sending: &mut Option<(Order, Vec<u8>)>,
) -> bool {
    let (Some(to), Some((_, line))) = (&mut *orders, sending) else { return false };
    while !line.is_empty() {
        match to.write(line).await {
            Ok(written) if written > 0 => drop(line.drain(..written)),
            _ => {
                *orders = None;
                return false;
            }
        }
    }
    // An error here will appear again with the next order.
    let _ = to.flush().await;
    true
}

/// Writes the lines that are to be passed on. If that isn't possible any more, they are dropped.
async fn forward(passthrough: &mut Option<impl AsyncWrite + Unpin>, unforwarded: &mut Vec<u8>) {
    while !unforwarded.is_empty() {
        let Some(to) = passthrough else { return unforwarded.clear() };
        match to.write(unforwarded).await {
            Ok(written) if written > 0 => drop(unforwarded.drain(..written)),
            _ => *passthrough = None,
        }
    }
    if let Some(passthrough) = passthrough {
        let _ = passthrough.flush().await;
    }
}

/// Reads more output of the worker. Returns `false` at its end.
async fn read(lines: &mut Option<impl AsyncRead + Unpin>, partial: &mut Vec<u8>) -> bool {
    let Some(lines) = lines else { return false };
    partial.reserve(8 * 1024);
    lines.read_buf(partial).await.is_ok_and(|read| read > 0)
}

/// Confirms orders, and retries until it succeeds. Returns `false` if the membership is lost.
async fn confirm(output: Output, membership: &Membership, orders: &[Order]) -> bool {
    loop {
        match membership.confirm_all(orders).await {
            Ok(_) => return true,
            Err(_) if membership.guard().is_lost() => return false,
            Err(error) if error.retry() == Retry::Never || error.code() == Code::ClientClosed => {
                output.remark(&format!(
                    "quorate: {} orders are not confirmed: {error}",
                    orders.len()
                ));
                return true;
            }
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::{model::Zxid, recipes::assignment::OrderKind};

    use super::*;

    fn order(kind: OrderKind, resource: &str, partition: u32, epoch: u64) -> Order {
        Order {
            kind,
            resource: resource.into(),
            partition,
            epoch: Zxid(epoch),
            state: String::new(),
            leader: None,
        }
    }

    fn short(confirm: u32, resource: Option<&str>) -> Confirmation {
        Confirmation::Partition { confirm, resource: resource.map(Into::into) }
    }

    #[test]
    fn an_order_that_is_written_back_confirms_it_and_other_lines_are_not_touched() {
        let release = order(OrderKind::Release, "orders", 17, 900);
        let line = serde_json::to_vec(&release).expect("serializable");
        assert_eq!(Line::read(&line), Line::Confirms(Confirmation::Order(release)));
        assert_eq!(Line::read(b" {\"confirm\":17}\r\n"), Line::Confirms(short(17, None)));
        for other in [
            "",
            "17",
            "{\"order\":\"x\"}",
            "{\"confirm\":-1}",
            "{",
            "[{\"confirm\":17}]",
            "\u{fffd}{",
        ] {
            assert_eq!(Line::read(other.as_bytes()), Line::Other, "{other}");
        }
    }

    #[test]
    fn the_short_form_confirms_the_oldest_order_of_the_partition() {
        let mut open = Unconfirmed::default();
        let orders = [
            order(OrderKind::Acquire, "orders", 17, 900),
            order(OrderKind::Release, "orders", 17, 900),
            order(OrderKind::Acquire, "orders", 18, 901),
        ];
        orders.iter().cloned().for_each(|order| open.add(order));
        assert_eq!(open.confirm(short(17, None)), Ok(orders[0].clone()));
        assert_eq!(open.confirm(short(17, None)), Ok(orders[1].clone()));
        assert!(open.confirm(short(17, None)).is_err());
        // A second resource with the same partition number.
        open.add(order(OrderKind::Acquire, "returns", 18, 950));
        assert!(open.confirm(short(18, None)).expect_err("which?").contains("orders and returns"));
        assert_eq!(open.confirm(short(18, Some("orders"))), Ok(orders[2].clone()));
        assert!(open.confirm(short(18, None)).is_ok());
    }

    #[test]
    fn an_order_that_is_written_back_settles_those_before_it() {
        let mut open = Unconfirmed::default();
        let acquire = order(OrderKind::Acquire, "a", 1, 9);
        let release = order(OrderKind::Release, "a", 1, 9);
        open.add(acquire);
        open.add(release.clone());
        assert_eq!(open.confirm(Confirmation::Order(release.clone())), Ok(release));
        assert!(open.confirm(short(1, None)).is_err());
    }

    #[tokio::test]
    async fn what_a_worker_writes_goes_through_byte_for_byte() {
        let long = "x".repeat(3 * LINE_MAX_BYTES);
        let text = format!("one\n\u{0}two\n{{\"confirm\":5}}\n{long}\nend without a newline");
        let mut passed = Vec::new();
        let mut exchange = Exchange::new(
            Output::default(),
            Confirm::Auto,
            tokio::io::sink(),
            Some(text.as_bytes()),
            Some(&mut passed),
        );
        exchange.finish().await;
        assert_eq!(String::from_utf8_lossy(&passed), text.replace("{\"confirm\":5}\n", ""));
    }
}
