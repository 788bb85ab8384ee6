//! Generates the messages of Alibaba Cloud's instance API.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["alibaba_instance.proto"], ["proto"])?;
    // Most messages contain plaintexts, so none implements `Debug`.
    Ok(tonic_prost_build::configure().bytes(".").skip_debug(["."]).compile_fds(files)?)
}
