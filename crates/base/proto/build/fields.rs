//! Two macros that pass on the options of the RPCs' messages and fields.
//!
//! `audited_messages!(request, response)` calls one of its arguments for each message. `a` is the
//! pipeline's `AuditFields`:
//!
//! ```text
//! request!(TagKeyRequest, |m, a| { a.add("key", &m.key_id); }, size [], code [], wipe []);
//! response!(SignResponse, |m, a| {}, size [signature], code [], age [state_age_ms]);
//! ```
//!
//! `code` holds the message's name if it has `audited_in_code`.
//!
//! `located_requests!(callback)` lists the requests that have a field with `locates`:
//!
//! ```text
//! callback! {
//!     requests { ListAliasesRequest instance [instance_id unless key_id] keys [key_id]; … }
//!     batches { SignBatchRequest … }
//! }
//! ```

use protox::prost_reflect::{
    DescriptorPool, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};

use crate::flag;
use crate::redaction::is_secret;

/// Fields that name a request's resource. Omitting their options would lose the call from an
/// instance's audit trail, or send it to another instance, so it fails the build.
const RESOURCES: [&str; 2] = ["instance_id", "key_id"];
/// The services whose requests are about keys or secrets, and so use a client's instance.
const LOCATED: [&str; 5] =
    ["CryptoService", "DataKeyService", "DatabaseService", "KeyService", "SecretService"];

/// Writes the macros, or says which field has a wrong option or lacks one.
pub(crate) fn source(pool: &DescriptorPool, package: &str) -> Result<String, String> {
    let (mut audited, mut located, mut batches) = (String::new(), String::new(), String::new());
    let mut methods = crate::methods::all(pool, package);
    // The client tries the requests in this order, and crypto calls are the most frequent.
    methods.sort_by_key(|method| method.parent_service().name() != "CryptoService");
    for method in methods.iter().filter(|method| !method.is_client_streaming()) {
        let (request, response) = (method.input(), method.output());
        if method.name().ends_with("Batch") {
            batches += &format!("{} ", request.name());
            continue;
        }
        check_resources(method)?;
        let is_wiped = |field: &FieldDescriptor| is_secret(field) && field.kind() == Kind::String;
        let wiped = names(&request, is_wiped);
        let age = names(&response, |field| field.name() == "state_age_ms");
        audited += &format!("$request!({}, wipe [{wiped}]);\n", audit_row(&request)?);
        audited += &format!("$response!({}, age [{age}]);\n", audit_row(&response)?);
        located += &location_row(&request)?;
    }
    Ok(format!(
        "/// Passes each message's audit options to a macro, as `build/fields.rs` describes.
#[macro_export]
macro_rules! audited_messages {{
    ($request:ident, $response:ident) => {{ {audited} }};
}}

/// Passes the fields that locate a key or secret to a macro, as `build/fields.rs` describes.
#[macro_export]
macro_rules! located_requests {{
    ($callback:ident) => {{ $callback! {{ requests {{ {located} }} batches {{ {batches} }} }} }};
}}
"
    ))
}

fn check_resources(method: &MethodDescriptor) -> Result<(), String> {
    let request = method.input();
    let needed = [
        ("audited", !flag(&request.options(), "audited_in_code")),
        ("locates", LOCATED.contains(&method.parent_service().name())),
    ];
    for field in request.fields().filter(|field| RESOURCES.contains(&field.name())) {
        for (name, is_needed) in needed {
            if is_needed && text(&field, name).is_none() {
                return Err(format!("{} needs the option `({name})`", field.full_name()));
            }
        }
    }
    Ok(())
}

fn audit_row(message: &MessageDescriptor) -> Result<String, String> {
    let name = message.name();
    let statements = message.fields().map(|field| audit(&field)).collect::<Result<String, _>>()?;
    let size = names(message, |field| flag(&field.options(), "audited_size"));
    let code = if flag(&message.options(), "audited_in_code") { name } else { "" };
    Ok(format!("{name}, |m, a| {{ {statements} }}, size [{size}], code [{code}]"))
}

/// Returns the statement that adds a field to the audit record.
fn audit(field: &FieldDescriptor) -> Result<String, String> {
    let Some(kind) = text(field, "audited").filter(|kind| !kind.is_empty()) else {
        return Ok(String::new());
    };
    if is_secret(field) {
        return Err(format!("{} is secret and cannot be audited", field.full_name()));
    }
    let value = format!("m.r#{}", field.name());
    Ok(match (kind.split_once('='), field.kind()) {
        (Some((kind, text)), _) => format!("if {value} {{ a.detail({kind:?}, {text:?}); }}"),
        (_, Kind::Enum(_)) if kind == "algorithm" => format!("a.algorithm({value});"),
        (_, Kind::Enum(set)) => {
            let prefix = crate::methods::constant(set.name());
            format!("a.choice({kind:?}, {value}().as_str_name(), \"{prefix}_\");")
        }
        _ => format!("a.add({kind:?}, &{value});"),
    })
}

fn location_row(request: &MessageDescriptor) -> Result<String, String> {
    let mut instance = String::new();
    let keys = names(request, |field| text(field, "locates").as_deref() == Some("key"));
    for field in request.fields() {
        match text(&field, "locates").as_deref() {
            None | Some("key") => {}
            Some("instance") => instance = field.name().to_owned(),
            Some("instance-unless-key") => instance = format!("{} unless {keys}", field.name()),
            Some(other) => return Err(format!("{} cannot locate `{other}`", field.full_name())),
        }
    }
    if instance.is_empty() && keys.is_empty() {
        return Ok(String::new());
    }
    Ok(format!("{} instance [{instance}] keys [{keys}];\n", request.name()))
}

/// Returns the names of the chosen fields, separated by spaces.
fn names(message: &MessageDescriptor, is_chosen: impl Fn(&FieldDescriptor) -> bool) -> String {
    message.fields().filter(is_chosen).map(|field| format!("r#{} ", field.name())).collect()
}

fn text(field: &FieldDescriptor, name: &str) -> Option<String> {
    crate::text(&field.options(), name)
}
