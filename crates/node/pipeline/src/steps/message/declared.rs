//! Implements the message traits from the options in the protos, which `options.proto` describes.

use std::any::Any;

use bytes::Bytes;
use twinkeep_audit::call::Context;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::access_point::ClientKeyId;
use twinkeep_core::approvals::ApprovalId;
use twinkeep_core::credential::Serial;
use twinkeep_core::id::{Accessor, TokenId};
use twinkeep_core::lifecycle::AliasName;
use twinkeep_core::name::{CallerName, ConnectionName, IssuerName, NetworkRuleName, PolicyName};
use twinkeep_core::network::Cidr;
use twinkeep_core::secret::{SecretName, VersionId};
use twinkeep_delivery::BucketUrl;
use twinkeep_proto::v1;

use super::{AuditFields, RequestMessage, ResponseMessage, SECRET};

/// A message that has the option `audited_in_code`.
pub(super) trait AuditedInCode {}

/// The audit details that follow a message's `audited` fields. `in_code!` implements it.
pub(super) trait Details: AuditedInCode {
    fn add_details(&self, fields: &mut AuditFields);
}

/// The type of a field that can have the option `audited`.
trait Audited {
    fn add_to(&self, fields: &mut AuditFields, kind: &'static str);
}

impl AuditFields {
    fn add(&mut self, kind: &'static str, value: &impl Audited) {
        value.add_to(self, kind);
    }
}

impl<T: Audited> Audited for Option<T> {
    fn add_to(&self, fields: &mut AuditFields, kind: &'static str) {
        self.iter().for_each(|value| fields.add(kind, value));
    }
}

/// A text is recorded only if it is valid for its kind.
impl Audited for String {
    fn add_to(&self, fields: &mut AuditFields, kind: &'static str) {
        match kind {
            "key" => fields.key(self),
            "instance" => fields.instance(self),
            "instance-or-name" => fields.instance_or_name(self),
            SECRET | "search-secret" => fields.parsed::<SecretName>(kind, self),
            "access-key" => fields.parsed::<AccessKeyId>(kind, self),
            "approval" => fields.parsed::<ApprovalId>(kind, self),
            "approver" => fields.parsed::<CallerName>(kind, self),
            "bucket" => fields.parsed::<BucketUrl>(kind, self),
            "caller" => fields.caller(self),
            "cidr" => fields.parsed::<Cidr>(kind, self),
            "client-key" => fields.parsed::<ClientKeyId>(kind, self),
            "connection" => fields.parsed::<ConnectionName>(kind, self),
            "description" => fields.description(self),
            "former-alias" => fields.parsed::<AliasName>(kind, self),
            "issuer" => fields.parsed::<IssuerName>(kind, self),
            "named-serial" => fields.parsed::<Serial>(kind, self),
            "network-rule" => fields.parsed::<NetworkRuleName>(kind, self),
            "policy" => fields.parsed::<PolicyName>(kind, self),
            "secret-id" => fields.parsed::<Accessor>(kind, self),
            "secret-version" => fields.parsed::<VersionId>(kind, self),
            "token-id" => fields.parsed::<TokenId>(kind, self),
            "zone" => fields.zone(self),
            _ => fields.word(kind, self),
        }
    }
}

macro_rules! audited {
    ($($type:ty, |$value:ident, $fields:ident, $kind:pat_param| $add:expr;)*) => {$(
        impl Audited for $type {
            fn add_to(&self, $fields: &mut AuditFields, $kind: &'static str) {
                let $value = self;
                $add
            }
        }
    )*};
}

audited! {
    bool, |value, a, kind| a.detail(kind, value);
    u32, |value, a, kind| a.detail(kind, value);
    u64, |value, a, kind| if kind == "node" { a.node(*value) } else { a.detail(kind, value) };
    Bytes, |bytes, a, kind| match kind {
        "context" if bytes.is_empty() => {}
        "context" => a.context = Some(Context::from_bytes(bytes)),
        _ => a.derivation(kind, bytes),
    };
    Vec<String>, |texts, a, kind| match kind {
        "cidr" | "add-cidr" | "remove-cidr" => a.cidrs(kind, texts),
        "tag" => a.tag_keys(texts),
        _ => a.words(kind, texts),
    };
    Vec<v1::ContextPair>, |pairs, a, _| if !pairs.is_empty() {
        let pairs = pairs.iter().map(|pair| (pair.key.as_str(), pair.value.as_str()));
        a.context = Some(Context::from_pairs(pairs));
    };
    Vec<v1::Approval>, |signatures, a, kind| a.signers(kind, signatures);
    Vec<v1::SecretVersion>, |versions, a, kind| versions.iter().for_each(|one| a.add(kind, one));
    Vec<v1::Tag>, |tags, a, _| a.tags(tags);
    v1::LoginRoleName, |role, a, _| a.login_role(role);
    v1::PolicyTarget, |target, a, _| a.target(target);
    v1::SecretVersion, |version, a, kind| a.detail(kind, &version.version_id);
}

macro_rules! request {
    (
        $name:ident, |$message:ident, $fields:ident| $audited:block,
        size [$($size:ident)*], code [$($in_code:ident)?], wipe [$($secret:ident)*]
    ) => {
        $(impl AuditedInCode for v1::$in_code {})?

        impl RequestMessage for v1::$name {
            fn min_state_index(&self) -> u64 {
                self.min_state_index
            }

            #[allow(unused_variables, reason = "some messages have no audited field")]
            fn annotate(&self, $fields: &mut AuditFields) {
                let $message = self;
                $audited
                $(v1::$in_code::add_details(self, $fields);)?
                $fields.input_bytes = 0 $(+ self.$size.len())*;
            }

            fn wipe(&mut self) {
                $(zeroize::Zeroize::zeroize(&mut self.$secret);)*
            }

            fn encoded(&self) -> Option<Vec<u8>> {
                Some(prost::Message::encode_to_vec(self))
            }

            fn login(&self) -> Option<&v1::LoginRequest> {
                (self as &dyn Any).downcast_ref()
            }
        }
    };
}

macro_rules! response {
    (
        $name:ident, |$message:ident, $fields:ident| $audited:block,
        size [$($size:ident)*], code [$($in_code:ident)?], age [$($age:ident)?]
    ) => {
        $(impl AuditedInCode for v1::$in_code {})?

        impl ResponseMessage for v1::$name {
            fn state_index(&mut self) -> &mut u64 {
                &mut self.state_index
            }

            $(fn state_age_ms(&mut self) -> Option<&mut u64> {
                Some(&mut self.$age)
            })?

            #[allow(unused_variables, reason = "most responses have no audited field")]
            fn annotate(&self, $fields: &mut AuditFields) {
                let $message = self;
                $audited
                $(v1::$in_code::add_details(self, $fields);)?
            }

            fn output_bytes(&self) -> usize {
                0 $(+ self.$size.len())*
            }
        }
    };
}

twinkeep_proto::audited_messages!(request, response);
