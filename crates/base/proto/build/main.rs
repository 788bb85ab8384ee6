//! Generates the crate from `proto/`, without a system `protoc`.
//!
//! Beside what prost and tonic make, it writes a redacting `Debug` for each message with a field
//! marked `secret` (`redaction.rs`) and the table of methods with their permissions (`methods.rs`).
//! `rpc_lists.rs` and `fields.rs` write the macros from which the server and the client generate
//! their code for each RPC and message. A missing option fails the build.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use protox::Compiler;
use protox::prost_reflect::{DynamicMessage, ReflectMessage as _, Value};

mod fields;
mod methods;
mod redaction;
mod rpc_lists;

const ROOT: &str = "../../../proto";
const PUBLIC: &str = "twinkeep.v1";
const PUBLIC_FILES: &[&str] = &[
    "access",
    "access_point",
    "approval",
    "audit",
    "cluster",
    "common",
    "crypto",
    "data_key",
    "database",
    "external",
    "hsm",
    "instance",
    "key",
    "login",
    "network",
    "options",
    "credential",
    "policy",
    "secret",
];
const LOCAL_FILES: &[&str] = &["twinkeep/local/v1/local.proto"];
/// Messages of the local service that carry secrets and may not be printed.
const LOCAL_SECRETS: &[&str] = &["InitRequest", "Passphrase", "InitResponse"];
/// Responses that report a forgery in a field, not as an error. Ignoring one is a warning.
const VERDICTS: [(&str, &str); 4] = [
    ("VerifyResponse", "an invalid signature is not an error; check `valid`"),
    ("VerifyMacResponse", "an invalid MAC is not an error; check `valid`"),
    ("VerifyBatchResponse", "an invalid signature is not an error; check each result"),
    ("VerifyMacBatchResponse", "an invalid MAC is not an error; check each result"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={ROOT}/twinkeep/v1");
    println!("cargo:rerun-if-changed={ROOT}/twinkeep/local");
    println!("cargo:rerun-if-changed=build");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    public(&out)?;
    let secrets = LOCAL_SECRETS.iter().map(|name| format!(".twinkeep.local.v1.{name}"));
    generate(&compile(LOCAL_FILES)?, secrets.collect())
}

fn public(out: &Path) -> Result<(), Box<dyn Error>> {
    let files = PUBLIC_FILES.iter().map(|name| format!("twinkeep/v1/{name}.proto"));
    let compiler = compile(files)?;
    // Encoded by protox, not by prost: prost drops options that it does not know, and clients shall
    // see the permissions.
    let descriptors = compiler.encode_file_descriptor_set();
    fs::write(out.join("twinkeep.v1.descriptors.bin"), descriptors)?;

    let pool = compiler.descriptor_pool();
    let redacted = redaction::messages(&pool, PUBLIC);
    fs::write(out.join("twinkeep.v1.debug.rs"), redaction::source(&redacted)?)?;
    fs::write(out.join("twinkeep.v1.methods.rs"), methods::source(&pool, PUBLIC)?)?;
    let macros = rpc_lists::source(&pool, PUBLIC)? + &fields::source(&pool, PUBLIC)?;
    fs::write(out.join("twinkeep.v1.rpcs.rs"), macros)?;

    let names = redacted.iter().map(|message| format!(".{}", message.full_name()));
    generate(&compiler, names.collect())
}

fn compile<I>(files: I) -> Result<Compiler, Box<dyn Error>>
where
    I: IntoIterator,
    I::Item: AsRef<Path>,
{
    let mut compiler = Compiler::new([ROOT])?;
    compiler.include_imports(true).include_source_info(true).open_files(files)?;
    Ok(compiler)
}

fn generate(compiler: &Compiler, skip_debug: Vec<String>) -> Result<(), Box<dyn Error>> {
    let mut builder = tonic_prost_build::configure().bytes(".").skip_debug(skip_debug);
    for (name, advice) in VERDICTS {
        let attribute = format!("#[must_use = {advice:?}]");
        builder = builder.message_attribute(format!(".{PUBLIC}.{name}"), attribute);
    }
    Ok(builder.compile_fds(compiler.file_descriptor_set())?)
}

/// Returns the value of an option that `options.proto` defines, if it is set.
fn option(options: &DynamicMessage, name: &str) -> Option<Value> {
    let extension = options.descriptor().get_extension_by_full_name(&format!("{PUBLIC}.{name}"));
    let extension = extension.unwrap_or_else(|| panic!("options.proto defines no `{name}`"));
    options.has_extension(&extension).then(|| options.get_extension(&extension).into_owned())
}

fn flag(options: &DynamicMessage, name: &str) -> bool {
    option(options, name) == Some(Value::Bool(true))
}

fn text(options: &DynamicMessage, name: &str) -> Option<String> {
    option(options, name)?.as_str().map(str::to_owned)
}
