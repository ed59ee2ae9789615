//! `monitoring`: prints the files that connect a cluster to Prometheus and Grafana.

use clap::Subcommand;
use quorate_cli::{Globals, exit::Outcome};

use crate::monitoring::{alerts, dashboard};

/// Commands of `monitoring`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Print alert rules for Prometheus.
    ///
    /// Example: quorate monitoring alerts > /etc/prometheus/quorate.yaml
    Alerts,
    /// Print a dashboard for Grafana.
    ///
    /// Example: quorate monitoring dashboard > quorate.json
    Dashboard,
}

/// Runs a `monitoring` command.
///
/// Errors: the output is closed.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    let text = match command {
        Commands::Alerts => alerts::rules(),
        Commands::Dashboard => format!("{:#}\n", dashboard::dashboard()),
    };
    globals.output().raw(text.as_bytes())
}
