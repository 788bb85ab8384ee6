//! The OpenAPI 3.1 document, generated from the protos.

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};
use twinkeep_api::EncodedRpc;

use crate::json::{self, PATH_PREFIX, TIMEOUT_HEADER};

/// The files whose requests have their required fields marked.
const MARKED_FILES: [&str; 4] = ["/key.proto", "/crypto.proto", "/data_key.proto", "/secret.proto"];
/// A request's first field is required if it has one of these names, unless [`REQUIRED`] differs.
const SUBJECTS: [&str; 4] = ["keyId", "name", "alias", "items"];
const REQUIRED: &[(&str, &[&str])] = &[
    ("CreateAlias", &["alias", "keyId"]),
    ("CreateKey", &["spec"]),
    ("Decapsulate", &["keyId", "ciphertext"]),
    ("Decrypt", &["ciphertext"]),
    ("DeriveSharedSecret", &["keyId", "publicKeyDer"]),
    ("Encrypt", &["keyId", "plaintext"]),
    ("ExportDataKey", &["ciphertext", "publicKeyDer"]),
    ("ForgetAlias", &["alias", "keyId"]),
    ("GenerateAndExportDataKey", &["keyId", "publicKeyDer"]),
    ("GenerateDataKeyPair", &["keyId", "keyPairSpec"]),
    ("GenerateDataKeyPairWithoutPlaintext", &["keyId", "keyPairSpec"]),
    ("GenerateMac", &["keyId", "message"]),
    ("GenerateRandom", &["lengthBytes"]),
    ("PatchSecretValue", &["name", "patch"]),
    ("ReEncrypt", &["ciphertext", "destinationKeyId"]),
    ("SetDeletionProtection", &["keyId", "enabled"]),
    ("Sign", &["keyId", "message"]),
    ("TagKey", &["keyId", "tags"]),
    ("UntagKey", &["keyId", "tagKeys"]),
    ("UpdateAlias", &["alias", "keyId"]),
    ("UpdateSecretVersionStage", &["name", "stage"]),
    ("Verify", &["keyId", "message", "signature"]),
    ("VerifyMac", &["keyId", "message", "mac"]),
];

/// Returns the document.
#[must_use]
pub fn document() -> Value {
    let (mut paths, mut schemas) = (Map::new(), Map::new());
    schemas.insert("Error".to_owned(), error_schema());
    for rpc in EncodedRpc::all() {
        let method = json::descriptor(rpc.method);
        let mut body = |message| {
            json!({
                "application/json": { "schema": schema(&Kind::Message(message), &mut schemas) },
            })
        };
        let permission = rpc.method.permission.as_str_name().trim_start_matches("PERMISSION_");
        let post = json!({
            "operationId": method.name(),
            "tags": [rpc.method.service],
            "description": format!(
                "{} Needs the permission {permission}.",
                comment(&method.parent_file(), method.path())
            ),
            "parameters": [{ "$ref": "#/components/parameters/Timeout" }],
            "requestBody": { "required": true, "content": body(method.input()) },
            "responses": {
                "200": { "description": "Success.", "content": body(method.output()) },
                "default": {
                    "description": "Failure.",
                    "content": { "application/json": { "schema": reference("Error") } },
                },
            },
        });
        paths.insert(format!("{PATH_PREFIX}{}", method.name()), json!({ "post": post }));
    }
    let ok = json!({ "description": "Yes." });
    let check = |id, text, responses| {
        json!({
            "get": {
                "operationId": id,
                "description": text,
                "security": [],
                "responses": responses,
            },
        })
    };
    paths.insert(
        "/healthz".to_owned(),
        check("Health", "Whether the node is running.", json!({ "200": ok })),
    );
    let responses = json!({ "200": ok, "503": { "description": "No." } });
    let mut ready = check("Readiness", "Whether the node is unsealed and serves calls.", responses);
    ready["get"]["parameters"] = json!([{
        "name": "fresh",
        "in": "query",
        "description": "Also requires a freshness lease, which a node loses without a leader.",
        "allowEmptyValue": true,
        "schema": { "type": "boolean" },
    }]);
    paths.insert("/readyz".to_owned(), ready);
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Twinkeep", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "clientCertificate": [] }, { "bearerToken": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "clientCertificate": { "type": "mutualTLS" },
                "bearerToken": { "type": "http", "scheme": "bearer" },
            },
            "parameters": { "Timeout": {
                "name": TIMEOUT_HEADER,
                "in": "header",
                "description":
                    "The call's timeout in milliseconds: 10000 by default, at most 60000.",
                "schema": { "type": "integer", "minimum": 1 },
            } },
            "schemas": schemas,
        },
    })
}

fn error_schema() -> Value {
    let text = |description| json!({ "type": "string", "description": description });
    json!({ "type": "object", "properties": {
        "code": text("The gRPC status code's name."),
        "reason": text("An ErrorReason without its prefix. Programs should test this."),
        "message": text("An explanation for people."),
        "requestId": text("The call's id in the audit log; empty if the request was malformed."),
    } })
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Returns the schema of a type, and adds the named schemas that it needs.
fn schema(kind: &Kind, schemas: &mut Map<String, Value>) -> Value {
    match kind {
        Kind::Bool => json!({ "type": "boolean" }),
        Kind::String => json!({ "type": "string" }),
        Kind::Bytes => json!({ "type": "string", "format": "byte", "contentEncoding": "base64" }),
        Kind::Double | Kind::Float => json!({ "type": "number" }),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
            json!({ "type": "integer", "format": "int32" })
        }
        Kind::Uint32 | Kind::Fixed32 => {
            json!({ "type": "integer", "format": "int64", "minimum": 0 })
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
            json!({ "type": "string", "format": "int64" })
        }
        Kind::Uint64 | Kind::Fixed64 => json!({ "type": "string", "format": "uint64" }),
        Kind::Enum(set) => {
            let names: Vec<_> = set.values().map(|value| value.name().to_owned()).collect();
            let description = comment(&set.parent_file(), set.path());
            schemas.insert(
                set.name().to_owned(),
                json!({ "type": "string", "description": description, "enum": names }),
            );
            reference(set.name())
        }
        Kind::Message(message) => {
            if !schemas.contains_key(message.name()) {
                schemas.insert(message.name().to_owned(), Value::Null);
                let properties: Map<_, _> = message
                    .fields()
                    .map(|field| (field.json_name().to_owned(), property(&field, schemas)))
                    .collect();
                let description = comment(&message.parent_file(), message.path());
                schemas[message.name()] = json!({
                    "type": "object", "description": description, "properties": properties,
                });
                if let Some(required) = required_fields(message) {
                    schemas[message.name()]["required"] = required;
                }
            }
            reference(message.name())
        }
    }
}

fn required_fields(message: &MessageDescriptor) -> Option<Value> {
    let file = message.parent_file();
    let is_marked = MARKED_FILES.iter().any(|name| file.name().ends_with(name));
    let rpc = message.name().strip_suffix("Request").filter(|_| is_marked)?;
    if let Some((_, fields)) = REQUIRED.iter().find(|(name, _)| *name == rpc) {
        return Some(json!(fields));
    }
    let first = message.get_field(1)?;
    SUBJECTS.contains(&first.json_name()).then(|| json!([first.json_name()]))
}

fn property(field: &FieldDescriptor, schemas: &mut Map<String, Value>) -> Value {
    let single = schema(&field.kind(), schemas);
    let mut property =
        if field.is_list() { json!({ "type": "array", "items": single }) } else { single };
    property["description"] = comment(&field.parent_file(), field.path()).into();
    property
}

/// Returns the comment above an element of a proto file, as one line.
#[must_use]
pub fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations =
        file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text = locations
        .find(|location| location.path == path)
        .map(|location| location.leading_comments());
    text.unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}
