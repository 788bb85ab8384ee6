//! Generates the server of Kubernetes' KMS v2 protocol.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["kms.proto"], ["proto"])?;
    // Messages contain plaintexts, so none implements `Debug`.
    let builder = tonic_prost_build::configure().build_client(false).bytes(".").skip_debug(["."]);
    Ok(builder.compile_fds(files)?)
}
