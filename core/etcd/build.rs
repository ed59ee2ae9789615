//! Compiles the .proto files with protox, so that protoc isn't needed, and writes the descriptor
//! set for the JSON form.

use std::{env, fs, path::PathBuf};

use prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "kv.proto",
        "watch.proto",
        "lease.proto",
        "cluster.proto",
        "maintenance.proto",
        "auth.proto",
        "lock.proto",
        "election.proto",
        "health.proto",
        "migration.proto",
    ];
    println!("cargo:rerun-if-changed=proto");

    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("etcd.bin"), descriptors.encode_to_vec())?;

    prost_build::Config::new().bytes(["."]).enable_type_names().compile_fds(descriptors)?;
    Ok(())
}
