//! [`report`]: what this node knows about itself, for `quorate debug bundle`. It holds no secrets
//! and no data.

use quorate_proto::v1;

use crate::{metrics, node::NodeContext, recent_log::RECENT};

/// Returns settings, the newest events of the log, and metrics.
pub(crate) async fn report(context: &NodeContext) -> v1::DebugReply {
    let settings = context.options().settings.iter().map(|setting| v1::Setting {
        key: setting.key.into(),
        value: setting.value.clone(),
        origin: setting.origin.clone(),
    });
    let numbers = crate::cluster::health::numbers::numbers(context).await;
    v1::DebugReply {
        settings: settings.collect(),
        log: RECENT.all(),
        warnings: RECENT.warnings(),
        metrics: metrics::to_text_format(&metrics::encode(numbers, context.meters().clone())),
    }
}
