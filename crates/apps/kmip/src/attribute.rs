//! Attributes (specification 1.4, section 3). A client cannot set an attribute that would need
//! enforcing, such as Extractable.

use crate::message::Version;
use crate::spec::Tag;
use crate::ttlv::{Fields, Item, Value};
use crate::{Result, require};

/// A name that is unique among a client's objects.
pub const NAME: &str = "Name";
/// Symmetric Key, Secret Data or Template.
pub const OBJECT_TYPE: &str = "Object Type";
/// A group of objects.
pub const OBJECT_GROUP: &str = "Object Group";
/// A reference to another object.
pub const LINK: &str = "Link";
/// Values of Link Type.
pub(crate) const REPLACEMENT: u32 = 0x106;
pub(crate) const REPLACED: u32 = 0x107;
pub(crate) const ID: &str = "Unique Identifier";
pub(crate) const STATE: &str = "State";
pub(crate) const ALGORITHM: &str = "Cryptographic Algorithm";
pub(crate) const LENGTH: &str = "Cryptographic Length";
pub(crate) const PARAMETERS: &str = "Cryptographic Parameters";
pub(crate) const USAGE_MASK: &str = "Cryptographic Usage Mask";
pub(crate) const INITIAL_DATE: &str = "Initial Date";
pub(crate) const LAST_CHANGE_DATE: &str = "Last Change Date";
pub(crate) const ACTIVATION_DATE: &str = "Activation Date";
pub(crate) const DEACTIVATION_DATE: &str = "Deactivation Date";
pub(crate) const COMPROMISE_DATE: &str = "Compromise Date";
pub(crate) const COMPROMISE_OCCURRENCE_DATE: &str = "Compromise Occurrence Date";
pub(crate) const REVOCATION_REASON: &str = "Revocation Reason";
pub(crate) const DIGEST: &str = "Digest";
/// A field of Locate, which MySQL Enterprise sends as an attribute.
pub(crate) const STORAGE_STATUS_MASK: &str = "Storage Status Mask";
const ALTERNATIVE_NAME: &str = "Alternative Name";
/// Attributes that are the same for all keys, because a client can fetch any key unwrapped.
pub(crate) const CONSTANTS: [(&str, bool); 4] = [
    ("Sensitive", false),
    ("Always Sensitive", false),
    ("Extractable", true),
    ("Never Extractable", false),
];

/// One instance of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attribute {
    /// The attribute's name.
    pub name: String,
    /// Tells the instances of one attribute apart, and never changes.
    pub index: i32,
    /// The value.
    pub value: Value,
}

/// How a client may set an attribute.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Never: only the server does.
    Server,
    /// One instance, when the object is created.
    Fixed,
    Single,
    Multiple,
}

impl Attribute {
    /// Returns the first instance of an attribute.
    pub fn new(name: &str, value: impl Into<Value>) -> Self {
        Self { name: name.to_owned(), index: 0, value: value.into() }
    }

    /// Reads an Attribute structure.
    pub fn parse(fields: Fields<'_>) -> Result<Self> {
        let value: &Value = fields.one(Tag::AttributeValue)?;
        let index = fields.optional(Tag::AttributeIndex)?.unwrap_or(0);
        Ok(Self { index, ..Self::new(fields.one(Tag::AttributeName)?, value.clone()) })
    }

    /// Reads all attributes among the fields of a structure.
    pub fn all(fields: Fields<'_>) -> Result<Vec<Self>> {
        fields.all(Tag::Attribute)?.into_iter().map(Self::parse).collect()
    }

    /// Returns the Attribute structure.
    #[must_use]
    pub fn item(&self) -> Item {
        let mut fields = vec![Tag::AttributeName.is(self.name.as_str())];
        fields.extend((self.index != 0).then(|| Tag::AttributeIndex.is(self.index)));
        fields.push(Tag::AttributeValue.is(self.value.clone()));
        Tag::Attribute.with(fields)
    }

    /// Returns the text of a Name attribute.
    #[must_use]
    pub fn as_name(&self) -> Option<&str> {
        self.value.get::<Fields<'_>>().filter(|_| self.name == NAME)?.one(Tag::NameValue).ok()
    }

    /// Returns the text of a Name that must be unique. PyKMIP names every unnamed object after its
    /// type, and Percona's library sends an empty name, so those names may repeat.
    #[must_use]
    pub fn as_unique_name(&self) -> Option<&str> {
        self.as_name().filter(|name| !matches!(*name, "" | "Symmetric Key" | "Secret Data"))
    }

    /// Checks that a client may set this attribute, and that the value has the right type.
    pub(crate) fn rule(&self) -> Result<Rule> {
        let rule = self.classify()?;
        let name = &self.name;
        require!(!is_constant(name), InvalidField, "unsupported attribute {name:?}");
        require!(rule != Rule::Server, PermissionDenied, "only the server sets {name}");
        Ok(rule)
    }

    /// Tells whether a version of the protocol defines this attribute.
    pub(crate) fn exists_in(&self, version: Version) -> bool {
        match self.name.as_str() {
            ALTERNATIVE_NAME => version >= Version(2),
            name => !is_constant(name) || version >= Version(4),
        }
    }

    /// Tells whether Get Attributes returns this attribute only if the request names it. PyKMIP
    /// cannot decode a Revocation Reason, and some of its versions know no Extractable.
    pub(crate) fn needs_request(&self, version: Version) -> bool {
        self.name == REVOCATION_REASON || is_constant(&self.name) || self.is_unlisted(version)
    }

    /// Tells whether Get Attribute List omits this attribute too. The server adds these without
    /// being asked, and PyKMIP cannot decode them.
    pub(crate) fn is_unlisted(&self, version: Version) -> bool {
        match (self.name.as_str(), &self.value) {
            (DIGEST, _) => version == Version(0),
            (LINK, Value::Structure(fields)) => {
                [REPLACEMENT, REPLACED].iter().any(|kind| fields.contains(&Tag::LinkType.is(*kind)))
            }
            _ => false,
        }
    }

    /// Checks that the server knows this attribute, and that the value has the right type.
    pub(crate) fn classify(&self) -> Result<Rule> {
        let (name, value) = (self.name.as_str(), &self.value);
        let (rule, is_valid) = match name {
            ALGORITHM | OBJECT_TYPE => (Rule::Fixed, matches!(value, Value::Enumeration(_))),
            LENGTH | USAGE_MASK => (Rule::Fixed, matches!(value, Value::Integer(_))),
            OBJECT_GROUP => (Rule::Multiple, matches!(value, Value::Text(_))),
            ACTIVATION_DATE | DEACTIVATION_DATE => {
                (Rule::Single, matches!(value, Value::DateTime(_)))
            }
            "Contact Information" | "Operation Policy Name" => {
                (Rule::Single, matches!(value, Value::Text(_)))
            }
            NAME => (Rule::Multiple, self.as_name().is_some()),
            PARAMETERS | "Application Specific Information" | LINK | ALTERNATIVE_NAME => {
                (Rule::Multiple, matches!(value, Value::Structure(_)))
            }
            ID => (Rule::Server, matches!(value, Value::Text(_))),
            STATE => (Rule::Server, matches!(value, Value::Enumeration(_))),
            INITIAL_DATE | LAST_CHANGE_DATE | COMPROMISE_DATE | COMPROMISE_OCCURRENCE_DATE => {
                (Rule::Server, matches!(value, Value::DateTime(_)))
            }
            REVOCATION_REASON | DIGEST => (Rule::Server, matches!(value, Value::Structure(_))),
            _ if is_constant(name) => (Rule::Server, matches!(value, Value::Boolean(_))),
            _ => {
                require!(name.starts_with("x-"), InvalidField, "unsupported attribute {name:?}");
                (Rule::Multiple, true)
            }
        };
        require!(is_valid, InvalidField, "the value of {name} has the wrong type");
        Ok(rule)
    }

    /// Compares this attribute with `filter`, which is one of Locate's `filters`.
    pub(crate) fn matches(&self, filter: &Self, filters: &[Self]) -> bool {
        if self.name != filter.name {
            return false;
        }
        match (&self.value, &filter.value) {
            (Value::Integer(own), Value::Integer(bits)) if self.name == USAGE_MASK => {
                own & bits == *bits
            }
            (Value::Structure(own), Value::Structure(wanted)) => {
                wanted.iter().all(|field| own.contains(field))
            }
            // Two dates for one attribute are a range.
            (Value::DateTime(own), Value::DateTime(_)) => {
                let same = filters.iter().filter(|other| other.name == self.name);
                let mut dates = same.filter_map(|other| other.value.get::<i64>());
                dates.clone().any(|date| date <= *own) && dates.any(|date| date >= *own)
            }
            (own, wanted) => own == wanted,
        }
    }
}

fn is_constant(name: &str) -> bool {
    CONSTANTS.iter().any(|(constant, _)| *constant == name)
}
