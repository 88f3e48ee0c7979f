//! Generates the messages and the client from `proto/`, without a protoc to install.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["shards.proto"], ["proto"])?;
    Ok(tonic_prost_build::configure().build_server(false).bytes(".").compile_fds(descriptors)?)
}
