//! [`report`]: what this node knows about itself, for `quorate debug bundle`. It holds no secrets and no data.

use quorate_proto::v1;

use crate::{metrics, node::Shell, recent_log::RECENT};

/// Returns settings, the newest events of the log, and metrics.
pub(crate) async fn report(shell: &Shell) -> v1::DebugReply {
    let settings = shell.options().settings.iter().map(|setting| v1::Setting {
        key: setting.key.into(),
        value: setting.value.clone(),
        origin: setting.origin.clone(),
    });
    let numbers = crate::cluster::health::numbers::numbers(shell).await;
    v1::DebugReply {
        settings: settings.collect(),
        log: RECENT.all(),
        warnings: RECENT.warnings(),
        metrics: metrics::to_text_format(&metrics::encode(numbers, shell.meters().clone())),
    }
}
