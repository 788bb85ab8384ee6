//! Generates `access::Permission` and its options from the enum of that name in `options.proto`.
//!
//! The enum is read line by line, because a protobuf compiler would delay the build of every crate
//! that depends on this one. A line in any other form fails the build.

use std::path::Path;
use std::{env, fs};

const OPTIONS: &str = "../../../proto/twinkeep/v1/options.proto";
const FORM: &str = "PERMISSION_NAME = 1 [(kind) = \"KIND\", (other_option) = VALUE];";

/// A permission, as Rust source.
struct Value {
    number: u32,
    /// Its variant, in the syntax of `closed_set!`.
    variant: String,
    /// Its arm in `Permission::options`.
    arm: String,
}

fn main() {
    println!("cargo::rerun-if-changed={OPTIONS}");
    let proto = fs::read_to_string(OPTIONS).expect("options.proto is readable");
    let (variants, arms): (String, String) =
        values(&proto).into_iter().map(|value| (value.variant, value.arm)).unzip();
    let code = format!(
        "closed_set! {{
            /// The permission that an RPC requires. Generated from `options.proto`.
            Permission, \"permission\", {{\n{variants}}}
        }}

        impl Permission {{
            const fn options(self) -> &'static Options {{
                match self {{\n{arms}}}
            }}
        }}"
    );
    let out_dir = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&out_dir).join("permission.rs"), code).expect("OUT_DIR is writable");
}

/// Returns the values, ordered by number and without the zero.
fn values(proto: &str) -> Vec<Value> {
    let lines = proto.lines().map(str::trim).skip_while(|line| *line != "enum Permission {");
    let mut values = Vec::new();
    let mut docs = String::new();
    for line in lines.skip(1).take_while(|line| *line != "}") {
        if let Some(comment) = line.strip_prefix("//") {
            docs += &format!("#[doc = {comment:?}]\n");
            continue;
        }
        if !(line.is_empty() || line.starts_with("reserved ") || line.ends_with(" = 0;")) {
            let value = value(line, &docs);
            values.push(value.unwrap_or_else(|| panic!("{OPTIONS}: `{line}` is not `{FORM}`")));
        }
        docs.clear();
    }
    assert!(!values.is_empty(), "{OPTIONS} has no `enum Permission`");
    values.sort_by_key(|value| value.number);
    values
}

/// Parses a line of the form [`FORM`].
fn value(line: &str, docs: &str) -> Option<Value> {
    let (name, rest) = line.strip_prefix("PERMISSION_")?.strip_suffix("];")?.split_once(" = ")?;
    let (number, options) = rest.split_once(" [(kind) = ")?;
    let mut options = options.split(", ");
    let kind = camel_case(options.next()?.trim_matches('"'));
    let fields = options.map(field).collect::<Option<String>>()?;
    let variant = camel_case(name);
    Some(Value {
        number: number.parse().ok()?,
        variant: format!("{docs}{variant} = {number}, {name:?};\n"),
        arm: format!(
            "Self::{variant} => &const {{ Options {{ {fields}..Options::of(Kind::{kind}) }} }},\n"
        ),
    })
}

/// Turns `(roles) = "ADMIN"` into `roles: &[Role::Admin], `.
fn field(option: &str) -> Option<String> {
    let (name, value) = option.strip_prefix('(')?.split_once(") = ")?;
    let value = match (name, value.trim_matches('"')) {
        ("roles", "ALL") => "Role::ALL".to_owned(),
        ("roles", roles) => {
            let roles = roles.split(' ').map(|role| format!("Role::{},", camel_case(role)));
            format!("&[{}]", roles.collect::<String>())
        }
        ("included_in", broader) => format!("Some(Self::{})", camel_case(broader)),
        (_, literal) => literal.to_owned(),
    };
    Some(format!("{name}: {value}, "))
}

fn camel_case(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_owned() + &word[1..].to_ascii_lowercase()).collect()
}
