//! Tests traces with a collector that speaks OpenTelemetry's protocol: requests continue the trace
//! of their caller.
//!
//! Not here: which requests begin a trace of their own (`src/traces.rs`).

use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use quorate_client::Client;
use quorate_server::{testing::LocalCluster, traces};
use tokio::{net::TcpListener, sync::mpsc, time::timeout};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

use crate::support::TIMEOUT;

/// Address of the collector, for the options of the nodes.
static COLLECTOR: OnceLock<String> = OnceLock::new();

struct Collector(mpsc::UnboundedSender<Span>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request
            .into_inner()
            .resource_spans
            .into_iter()
            .flat_map(|resource| resource.scope_spans);
        for span in scopes.flat_map(|scope| scope.spans) {
            // The test may be over.
            let _ = self.0.send(span);
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test]
async fn requests_continue_the_trace_of_their_caller() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let _ = COLLECTOR.set(format!("http://{}", listener.local_addr()?));
    let (sender, mut spans) = mpsc::unbounded_channel();
    let collector = Server::builder().add_service(TraceServiceServer::new(Collector(sender)));
    tokio::spawn(collector.serve_with_incoming(TcpListenerStream::new(listener)));
    let cluster = LocalCluster::start_with(1, |options| {
        let endpoint = COLLECTOR.get().cloned().unwrap_or_default();
        options.traces = traces::Settings { endpoint, percent: 0 };
    })
    .await?;

    let client = Client::connect(&cluster.target()).await?;
    let traced = client.traced("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")?;
    let unsampled = client.traced("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00")?;
    client.create("/a", "untraced").await?;
    unsampled.create("/b", "not sampled").await?;
    let created = traced.create("/c", "traced").await?;
    ensure!(traced.get("/none").await.is_err(), "there is no such znode");

    let mut received = Vec::new();
    while received.len() < 2 {
        received.push(timeout(TIMEOUT, spans.recv()).await?.context("the collector runs")?);
    }
    let names: Vec<&str> = received.iter().map(|span| span.name.as_str()).collect();
    ensure!(names == ["create", "get"], "{received:?}");
    for span in &received {
        ensure!(
            span.trace_id[..2] == [0x4b, 0xf9] && span.parent_span_id[..2] == [0x00, 0xf0],
            "{span:?}"
        );
        ensure!(
            span.span_id.len() == 8 && span.start_time_unix_nano <= span.end_time_unix_nano,
            "{span:?}"
        );
    }
    let attributes = format!("{:?}", received[0].attributes);
    ensure!(attributes.contains(&created.stat.czxid.to_string()), "{attributes}");
    ensure!(format!("{:?}", received[1].attributes).contains("NoNode"), "{received:?}");
    Ok(())
}
