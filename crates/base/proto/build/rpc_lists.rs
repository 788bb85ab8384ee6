//! One macro for each service that lists its RPCs, so that other crates generate their code for
//! each.
//!
//! `key_service_rpcs!(callback { arguments })` expands to:
//!
//! ```text
//! callback! {
//!     { arguments }
//!     unary {
//!         /// Comment.
//!         create_key CreateKey CREATE_KEY CreateKeyRequest CreateKeyResponse
//!             Synced WithToken;
//!         …
//!     }
//!     batch {
//!         /// Comment.
//!         sign_batch Sign SIGN_BATCH SignBatchRequest SignBatchResponse
//!             SignResult sign_result;
//!         …
//!     }
//!     stream {
//!         /// Comment.
//!         tail_audit TailAudit TAIL_AUDIT TailAuditRequest TailAuditResponse
//!             Queued TailAuditStream;
//!         …
//!     }
//! }
//! ```
//!
//! The last words of a unary row are its `audit` and `retry` options. RPCs that take a stream of
//! requests are not listed.

use protox::prost_reflect::{DescriptorPool, MethodDescriptor, ServiceDescriptor};

use crate::methods::{constant, declared};

/// Writes the macros, or says which method lacks an option.
pub(crate) fn source(pool: &DescriptorPool, package: &str) -> Result<String, String> {
    let services = pool.services().filter(|service| service.package_name() == package);
    services.map(|service| list(&service)).collect()
}

fn list(service: &ServiceDescriptor) -> Result<String, String> {
    let (mut unary, mut batch, mut stream) = (String::new(), String::new(), String::new());
    for method in service.methods().filter(|method| !method.is_client_streaming()) {
        let name = method.name();
        let (rows, operation, rest) = if method.is_server_streaming() {
            (&mut stream, name, format!("{} {name}Stream", declared(&method, "audit")?))
        } else if let Some(item) = name.strip_suffix("Batch") {
            (&mut batch, item, format!("{item}Result {}_result", snake(item)))
        } else {
            let (audit, retry) = (declared(&method, "audit")?, declared(&method, "retry")?);
            (&mut unary, name, format!("{audit} {retry}"))
        };
        let (request, response) = (method.input(), method.output());
        *rows += &format!(
            "#[doc = {:?}] {} {operation} {} {} {} {rest};\n",
            comment(&method),
            snake(name),
            constant(name),
            request.name(),
            response.name()
        );
    }
    let (service, name) = (service.name(), snake(service.name()));
    Ok(format!(
        "/// Passes the RPCs of `{service}` to a macro. The format is described in \
         `build/rpc_lists.rs`.
#[macro_export]
macro_rules! {name}_rpcs {{
    ($callback:ident {{ $($arguments:tt)* }}) => {{
        $callback! {{ {{ $($arguments)* }} unary {{ {unary} }} batch {{ {batch} }} stream {{ \
         {stream} }} }}
    }};
}}
"
    ))
}

fn comment(method: &MethodDescriptor) -> String {
    let file = method.parent_file();
    let mut locations =
        file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let location = locations.find(|location| location.path == method.path());
    location.map(|location| location.leading_comments().trim_end().to_owned()).unwrap_or_default()
}

fn snake(name: &str) -> String {
    constant(name).to_lowercase()
}
