//! Generates the servers of the plugin protocol.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["provider.proto", "controller.proto"], ["proto"])?;
    // Configurations and states contain secrets, so no message implements `Debug`.
    Ok(tonic_prost_build::configure().build_client(false).skip_debug(["."]).compile_fds(files)?)
}
