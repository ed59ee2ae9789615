//! Compiles the .proto files with protox, so that protoc isn't needed, and writes the descriptor
//! set for reflection.

use std::{env, fs, path::PathBuf};

use prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "quorate/v1/session.proto",
        "quorate/v1/cluster.proto",
        "quorate/v1/recipes.proto",
        "quorate/v1/access.proto",
        "quorate/v1/peer.proto",
        "flagd/sync/v1/sync.proto",
    ];
    for file in files {
        println!("cargo:rerun-if-changed=proto/{file}");
    }

    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("quorate.bin"), descriptors.encode_to_vec())?;

    let grpc = env::var_os("CARGO_FEATURE_GRPC").is_some();
    tonic_prost_build::configure()
        .build_client(grpc)
        .build_server(grpc)
        .build_transport(false)
        .bytes(".")
        // Their Debug is written by hand in src/convert.rs: secrets never reach a log.
        .skip_debug([
            "quorate.v1.OpenSession",
            "quorate.v1.AttachSession",
            "quorate.v1.Credential",
            "quorate.v1.CreateTokenReply",
        ])
        .compile_fds(descriptors)?;
    Ok(())
}
