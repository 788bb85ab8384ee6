//! Generates the crate from `peer.proto`, without a system `protoc`.

use std::error::Error;

const ROOT: &str = "../../../proto";
const FILE: &str = "twinkeep/peer/v1/peer.proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ROOT}/{FILE}");
    let descriptors = protox::compile([FILE], [ROOT])?;
    Ok(tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?)
}
