//! Generates `access::Permission` from the enum of the same name in `options.proto`.
//!
//! The enum is read line by line, because a protobuf compiler would delay the build of every crate
//! that depends on this one. A line in any other form fails the build.

use std::path::Path;
use std::{env, fs};

const OPTIONS: &str = "../../../proto/twinkeep/v1/options.proto";

fn main() {
    println!("cargo::rerun-if-changed={OPTIONS}");
    let proto = fs::read_to_string(OPTIONS).expect("options.proto is readable");
    let code = format!(
        "closed_set! {{
            /// The permission that an RPC requires. Generated from `options.proto`.
            Permission, \"permission\", {{\n{}}}
        }}",
        variants(&proto)
    );
    let out_dir = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&out_dir).join("permission.rs"), code).expect("OUT_DIR is writable");
}

/// Returns the variants in the syntax of `closed_set!`, ordered by number and without the zero.
fn variants(proto: &str) -> String {
    let lines = proto.lines().map(str::trim).skip_while(|line| *line != "enum Permission {");
    let mut variants = Vec::new();
    let mut docs = String::new();
    for line in lines.skip(1).take_while(|line| *line != "}") {
        if let Some(comment) = line.strip_prefix("//") {
            docs += &format!("#[doc = {comment:?}]\n");
        } else if line.is_empty() || line.starts_with("reserved ") {
            docs.clear();
        } else {
            let (name, number) = value(line)
                .unwrap_or_else(|| panic!("{OPTIONS}: `{line}` is not `PERMISSION_NAME = 1;`"));
            if number != 0 {
                let variant = camel_case(name);
                variants.push((number, format!("{docs}{variant} = {number}, {name:?};\n")));
            }
            docs.clear();
        }
    }
    assert!(!variants.is_empty(), "{OPTIONS} has no `enum Permission`");
    variants.sort();
    variants.into_iter().map(|(_, code)| code).collect()
}

/// Parses `PERMISSION_CREATE_KEY = 1;` into `CREATE_KEY` and 1.
fn value(line: &str) -> Option<(&str, u32)> {
    let (name, number) = line.strip_prefix("PERMISSION_")?.strip_suffix(';')?.split_once(" = ")?;
    Some((name, number.parse().ok()?))
}

fn camel_case(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_owned() + &word[1..].to_ascii_lowercase()).collect()
}
