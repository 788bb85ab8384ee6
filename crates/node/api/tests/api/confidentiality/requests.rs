//! Generates a random request for any action from its schema and the pool.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};
use twinkeep_testkit::crashfs::Rng;

use super::actions::{Action, Api, Schema};
use super::client::text;
use super::facts::{Facts, bytes, kind};
use super::pick;
use super::pool::{Pool, usual};

/// Fields with these words stay empty. They would make the node connect somewhere, wait, or
/// refuse a checksum.
const NEVER_SET: [&str; 11] = [
    "crc32c",
    "address",
    "bucket",
    "endpoint",
    "host",
    "issuer",
    "proxy",
    "uri",
    "url",
    "stateindex",
    "timeout",
];

/// Returns the alternative sets of fields to omit, for messages whose fields exclude each other.
fn omissions(message: &str) -> &'static [&'static str] {
    match message {
        "Grant" => &["key_id", "instance_id"],
        "PolicyTarget" => {
            &["key_id secret_name", "caller name key_id", "caller name secret_name instance_id"]
        }
        "ImportKeyRequest" => &[
            "key_id history public_key_der",
            "key_id history public_key_der",
            "key_id history public_key_der usage",
            "spec usage setup history public_key_der",
        ],
        "CreateSecretRequest" => &["rotation", "rotation key_id"],
        "SignRequest" | "VerifyRequest" => &["digest"],
        _ => &[""],
    }
}

struct Generator<'a> {
    rng: &'a mut Rng,
    pool: &'a Pool,
    caller: &'a str,
    api: Api,
    refusal: &'a str,
    /// A field that is not a usual one is set once in this many times.
    rarity: u64,
}

/// `refusal` is the error of the previous attempt, which may name a required field.
pub(super) fn random_request(
    rng: &mut Rng,
    pool: &Pool,
    caller: &str,
    action: &Action,
    refusal: &str,
) -> Value {
    let rarity = *pick(rng, &[3, 10, 100, 100, 100]);
    let mut generator = Generator { rng, pool, caller, api: action.api, refusal, rarity };
    match &action.schema {
        Schema::Messages(input, _) => generator.message(input),
        Schema::Parameters(names) => generator.parameters(names),
    }
}

impl Generator<'_> {
    fn sets_unusual(&mut self, field: &str) -> bool {
        let is_required = |word: &&str| self.refusal.contains(&format!("{field} is {word}"));
        ["missing", "required", "0"].iter().any(is_required) || self.rng.once_in(self.rarity)
    }

    fn parameters(&mut self, names: &[&str]) -> Value {
        let linked =
            self.pool.linked(self.rng, &names.iter().map(|name| kind(name)).collect::<Vec<_>>());
        let fields =
            names.iter().filter_map(|name| Some(((*name).to_owned(), self.value(name, linked)?)));
        let mut fields: Map<_, _> = fields.collect();
        if fields.contains_key("batch_input") {
            fields["batch_input"] = json!([fields]);
        }
        fields.into()
    }

    fn message(&mut self, message: &MessageDescriptor) -> Value {
        let kinds: Vec<_> = message.fields().map(|field| kind(field.name())).collect();
        let linked = self.pool.linked(self.rng, &kinds);
        let (omitted, branch) =
            (pick(self.rng, omissions(message.name())), self.rng.index(1 << 16));
        let is_chosen = |field: &FieldDescriptor| {
            omitted.split(' ').all(|name| name != field.name())
                && field.containing_oneof().is_none_or(|oneof| {
                    oneof.fields().nth(branch % oneof.fields().len()).as_ref() == Some(field)
                })
        };
        let fields = message.fields().filter(is_chosen).filter_map(|field| {
            let value = self.field(&field, linked)?;
            Some((field.name().to_owned(), if field.is_list() { json!([value]) } else { value }))
        });
        fields.collect::<Map<_, _>>().into()
    }

    /// Returns a value of the field's type.
    fn field(&mut self, field: &FieldDescriptor, linked: Option<&Facts>) -> Option<Value> {
        if let Kind::Message(message) = field.kind() {
            let names_resource = message
                .fields()
                .any(|one| ["key_id", "ciphertext", "alias", "name"].contains(&one.name()));
            let is_set = names_resource && !(field.name() == "setup" && self.rng.once_in(2))
                || self.sets_unusual(field.name());
            return (is_set && !field.is_map()).then(|| self.message(&message));
        }
        let value = text(&self.value(field.name(), linked)?);
        Some(match field.kind() {
            Kind::Enum(set) if set.get_value_by_name(&value).is_none() => {
                set.values().nth(self.rng.index(set.values().len()))?.name().into()
            }
            Kind::Bytes if bytes(&value).is_none() => "eA==".into(),
            Kind::Enum(_) | Kind::String | Kind::Bytes => value.into(),
            Kind::Bool => true.into(),
            _ => value.parse::<u8>().unwrap_or(1).into(),
        })
    }

    fn value(&mut self, field: &str, linked: Option<&Facts>) -> Option<Value> {
        let kind = kind(field);
        if NEVER_SET.iter().any(|word| kind.contains(word)) {
            return None;
        }
        let mut value = match usual(self.caller, self.api, &kind) {
            Some(values) => pick(self.rng, values).clone(),
            None if self.sets_unusual(field) => json!("?"),
            None => return None,
        };
        let is_destination = field.to_ascii_lowercase().starts_with("destination");
        let keeps_link = if is_destination { self.rng.once_in(4) } else { !self.rng.once_in(16) };
        let link = |kind: &str| linked?.get(kind).map(String::as_str);
        if let Some(earlier) = link(&kind).filter(|_| keeps_link) {
            value = earlier.into();
        } else if let Some(other) = value.as_str().and_then(|text| text.strip_prefix('?')) {
            let result =
                self.pool.result(self.rng, other).or_else(|| self.pool.result(self.rng, &kind));
            let guess = pick(self.rng, &[json!(1), json!(7), json!(true), json!("abcd")]).clone();
            value = result.map_or(guess, Value::from);
        }
        if self.api == Api::Vault && ["ciphertext", "signature", "mac"].contains(&kind.as_str()) {
            value = format!("vault:v{}:{}", link("keyversion").unwrap_or("1"), text(&value)).into();
        }
        Some(value).filter(|value| !value.is_null())
    }
}
