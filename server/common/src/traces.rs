//! [`Traces`]: sends a span for each write to an OpenTelemetry collector, over gRPC.
//!
//! A request that carries a trace context continues that trace; reads are only traced if they carry
//! one. Other writes begin a trace of their own. While no collector is set, this costs one
//! comparison per request. If the collector is slow or down, spans are dropped and counted, and
//! requests are not delayed.
//!
//! Not here: spans of the client program, which its own libraries create.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{ExportTraceServiceRequest, trace_service_client::TraceServiceClient},
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
    resource::v1::Resource,
    trace::v1::{ResourceSpans, ScopeSpans, Span, Status, span::SpanKind, status::StatusCode},
};
use parking_lot::Mutex;
use quorate_model::{Code, SessionId, Zxid};
use tokio::{sync::mpsc, time::sleep};
use tonic::transport::Endpoint;

use crate::counters::Op;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::traces";

/// Maximum number of spans that wait for the collector.
const WAITING_MAX: usize = 10_000;

/// Maximum number of spans in one message, and how long the first of them waits for others.
const BATCH_MAX: usize = 1_000;
const BATCH_EVERY: Duration = Duration::from_millis(500);

/// Time limit for the collector to accept a connection, and a message.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
const EXPORT_DEADLINE: Duration = Duration::from_secs(10);

/// Lengths in a trace context: trace id, span id, flags.
const TRACE_ID: usize = 16;
const SPAN_ID: usize = 8;

/// The flag of a trace that is recorded.
const SAMPLED: u8 = 1;

/// Settings of traces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Address of the collector, such as `http://127.0.0.1:4317`; empty: no traces.
    pub endpoint: String,
    /// Percentage of the writes without a trace context that begin a trace.
    pub percent: u32,
}

/// The trace contexts of the unanswered requests of one connection, by xid.
#[derive(Debug, Default)]
pub struct Contexts(Mutex<BTreeMap<u64, Vec<u8>>>);

/// A finished request.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// Its number on the connection.
    pub xid: u64,
    /// Its operation.
    pub op: Op,
    /// Its session; 0 if there is none.
    pub session: SessionId,
    /// The resulting log entry, or the state that was read.
    pub zxid: Zxid,
    /// Why it failed.
    pub code: Option<Code>,
    /// How long it took.
    pub took: Duration,
}

/// The traces of one node.
#[derive(Debug, Default)]
pub struct Traces {
    queue: OnceLock<Queue>,
}

#[derive(Debug)]
struct Queue {
    sender: mpsc::Sender<Span>,
    percent: u64,
    /// Number of writes without a context so far.
    writes: AtomicU64,
    /// Number of ids so far. Their hashes are the ids.
    ids: AtomicU64,
    random: RandomState,
    dropped: AtomicU64,
}

impl Traces {
    /// Begins to record, and returns the task that sends spans to the collector. Returns `None` if
    /// there is no collector.
    ///
    /// Errors: an invalid address.
    pub fn start(&self, settings: &Settings, node: String) -> Result<Option<Exporter>, String> {
        if settings.endpoint.is_empty() {
            return Ok(None);
        }
        let endpoint =
            Endpoint::from_shared(settings.endpoint.clone()).map_err(|error| error.to_string())?;
        if endpoint.uri().scheme_str() != Some("http") {
            return Err("expected an address such as http://127.0.0.1:4317".into());
        }

        let (sender, spans) = mpsc::channel(WAITING_MAX);
        let queue = Queue {
            sender,
            percent: settings.percent.into(),
            writes: AtomicU64::new(0),
            ids: AtomicU64::new(0),
            random: RandomState::new(),
            dropped: AtomicU64::new(0),
        };
        // A node starts once.
        let _ = self.queue.set(queue);

        Ok(Some(Exporter {
            endpoint: endpoint.connect_timeout(CONNECT_DEADLINE).timeout(EXPORT_DEADLINE),
            spans,
            node,
        }))
    }

    /// Whether requests are recorded.
    pub fn is_on(&self) -> bool {
        self.queue.get().is_some()
    }

    /// Returns the number of spans that were dropped since the last call, because the collector was
    /// too slow.
    pub fn dropped(&self) -> u64 {
        self.queue.get().map_or(0, |queue| queue.dropped.swap(0, Ordering::Relaxed))
    }

    /// Remembers the trace context that a request carries.
    pub fn remember(&self, contexts: &Contexts, xid: u64, context: &[u8]) {
        if self.is_on() && context.len() == TRACE_ID + SPAN_ID + 1 {
            contexts.0.lock().insert(xid, context.to_vec());
        }
    }

    /// Records a finished request.
    pub fn record(&self, contexts: &Contexts, request: Request) {
        let Some(queue) = self.queue.get() else { return };
        let context = contexts.0.lock().remove(&request.xid);
        let (trace, parent) = match &context {
            Some(context) if context[TRACE_ID + SPAN_ID] & SAMPLED == 0 => return,
            Some(context) => {
                (context[..TRACE_ID].to_vec(), context[TRACE_ID..TRACE_ID + SPAN_ID].to_vec())
            }
            None if !request.op.is_write() || !queue.begins_trace() => return,
            None => ([queue.id(), queue.id()].concat(), Vec::new()),
        };

        let end = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let mut attributes = vec![
            text("quorate.session", request.session.to_string()),
            text("quorate.zxid", request.zxid.to_string()),
        ];
        attributes.extend(request.code.map(|code| text("quorate.code", code.name())));
        let failed = request
            .code
            .map(|code| Status { message: code.text().into(), code: StatusCode::Error.into() });

        let span = Span {
            trace_id: trace,
            span_id: queue.id(),
            parent_span_id: parent,
            name: request.op.label().into(),
            kind: SpanKind::Server.into(),
            start_time_unix_nano: nanoseconds(end.saturating_sub(request.took)),
            end_time_unix_nano: nanoseconds(end),
            attributes,
            status: failed,
            ..Span::default()
        };

        if queue.sender.try_send(span).is_err() {
            queue.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Queue {
    /// Whether the next write without a context begins a trace: evenly distributed, so that the
    /// percentage is right.
    fn begins_trace(&self) -> bool {
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        (number * self.percent) % 100 < self.percent
    }

    /// Returns eight random bytes that are not all zero.
    fn id(&self) -> Vec<u8> {
        let number = self.ids.fetch_add(1, Ordering::Relaxed);
        self.random.hash_one(number).max(1).to_be_bytes().to_vec()
    }
}

fn text(key: &str, value: impl Into<String>) -> KeyValue {
    let value = AnyValue { value: Some(Value::StringValue(value.into())) };
    KeyValue { key: key.into(), value: Some(value), ..KeyValue::default() }
}

/// Sends the spans of a node to the collector.
#[derive(Debug)]
pub struct Exporter {
    endpoint: Endpoint,
    spans: mpsc::Receiver<Span>,
    node: String,
}

impl Exporter {
    /// Runs until the node ends.
    pub async fn run(mut self) {
        let address = self.endpoint.uri().to_string();
        let mut collector = TraceServiceClient::new(self.endpoint.connect_lazy());
        let resource = Resource {
            attributes: vec![
                text("service.name", "quorate"),
                text("service.version", env!("CARGO_PKG_VERSION")),
                text("service.instance.id", self.node),
            ],
            ..Resource::default()
        };

        let mut spans = Vec::new();
        let mut was_reached = true;
        while self.spans.recv_many(&mut spans, BATCH_MAX).await > 0 {
            if spans.len() < BATCH_MAX {
                sleep(BATCH_EVERY).await;
                while spans.len() < BATCH_MAX
                    && let Ok(span) = self.spans.try_recv()
                {
                    spans.push(span);
                }
            }

            let scope =
                InstrumentationScope { name: "quorate".into(), ..InstrumentationScope::default() };
            let scoped = ScopeSpans {
                scope: Some(scope),
                spans: std::mem::take(&mut spans),
                schema_url: String::new(),
            };
            let message = ResourceSpans {
                resource: Some(resource.clone()),
                scope_spans: vec![scoped],
                schema_url: String::new(),
            };

            let sent =
                collector.export(ExportTraceServiceRequest { resource_spans: vec![message] }).await;
            match &sent {
                Err(status) if was_reached => {
                    let error = status.message();
                    tracing::warn!(
                        target: LOG_TARGET,
                        address,
                        error,
                        "traces are lost: the collector doesn't accept them (traces.endpoint)"
                    );
                }
                Ok(_) if !was_reached => {
                    tracing::info!(
                        target: LOG_TARGET,
                        address,
                        "the collector accepts traces again"
                    )
                }
                _ => {}
            }
            was_reached = sent.is_ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(op: Op) -> Request {
        Request {
            xid: 7,
            op,
            session: SessionId(1),
            zxid: Zxid(2),
            code: None,
            took: Duration::from_millis(1),
        }
    }

    fn started(percent: u32) -> (Traces, Exporter) {
        let traces = Traces::default();
        let settings = Settings { endpoint: "http://127.0.0.1:1".into(), percent };
        let exporter =
            traces.start(&settings, "n".into()).expect("a valid address").expect("an address");
        (traces, exporter)
    }

    #[test]
    fn contexts_decide_and_other_writes_are_sampled() {
        let (traces, mut exporter) = started(25);
        let contexts = Contexts::default();
        let mut context = [5; TRACE_ID + SPAN_ID + 1];
        for flags in [0, 1] {
            context[TRACE_ID + SPAN_ID] = flags;
            traces.remember(&contexts, 7, &context);
            traces.record(&contexts, request(Op::Get));
        }

        let span = exporter.spans.try_recv().expect("the sampled read");
        assert_eq!((span.trace_id, span.parent_span_id), (vec![5; TRACE_ID], vec![5; SPAN_ID]));
        assert!(exporter.spans.try_recv().is_err(), "the other read isn't sampled");
        for _ in 0..100 {
            traces.record(&contexts, request(Op::Set));
            traces.record(&contexts, request(Op::Get));
        }

        let mut spans = Vec::new();
        while let Ok(span) = exporter.spans.try_recv() {
            spans.push(span);
        }
        assert_eq!(spans.len(), 25);
        assert!(spans.iter().all(|span| span.name == "set" && span.parent_span_id.is_empty()));

        spans.sort_by(|one, other| one.trace_id.cmp(&other.trace_id));
        spans.dedup_by(|one, other| one.trace_id == other.trace_id);
        assert_eq!(spans.len(), 25, "each has its own trace");
    }

    #[test]
    fn a_slow_collector_costs_spans_and_no_time() {
        let (traces, _exporter) = started(100);
        for _ in 0..WAITING_MAX + 3 {
            traces.record(&Contexts::default(), request(Op::Create));
        }
        assert_eq!((traces.dropped(), traces.dropped()), (3, 0));
    }

    #[test]
    fn wrong_addresses_are_refused() {
        for endpoint in ["https://collector:4317", "collector:4317", "http://"] {
            let settings = Settings { endpoint: endpoint.into(), percent: 100 };
            assert!(Traces::default().start(&settings, String::new()).is_err(), "{endpoint}");
        }
        assert!(
            Traces::default().start(&Settings::default(), String::new()).expect("none").is_none()
        );
    }
}
