//! Whole nodes inside the test's process, over loopback. Real processes are tested by `tests/cli`.

mod access;
mod assignment;
mod backlog_metrics;
mod bad_input;
mod client;
mod console;
mod etcd;
mod flags_client;
mod flags_serving;
mod frames;
mod grants;
mod holders;
mod namespaces;
mod node;
mod out_of_service;
mod planners;
mod reads;
mod recipes;
mod services;
mod settings;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod traces;
mod writes;
mod zookeeper;
