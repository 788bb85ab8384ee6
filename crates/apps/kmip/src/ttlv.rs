//! Tag, type, length, value: KMIP's binary encoding (specification 1.4, section 9.1).
//!
//! | offset | size | field                                      |
//! |-------:|-----:|--------------------------------------------|
//! | 0      | 3    | tag                                        |
//! | 3      | 1    | type                                       |
//! | 4      | 4    | length of the value, big-endian            |
//! | 8      | n    | value, then padding to a multiple of eight |

use std::fmt;

use zeroize::Zeroizing;

use crate::spec::{Reason, Tag};
use crate::{Error, Result, require};

/// The size of an item's tag, type and length.
pub const HEADER_BYTES: usize = 8;
/// The most memory that one byte of an encoding takes once it is decoded.
pub const DECODED_BYTES_PER_BYTE: usize = 6;
/// How deep structures may be nested.
pub const DEPTH_MAX: usize = 16;

/// A tagged value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// A 24-bit number, which need not be a known [`Tag`].
    pub tag: u32,
    /// The value.
    pub value: Value,
}

/// A value of one of the ten types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// Fields in order.
    Structure(Vec<Item>),
    /// An Integer, or a bit mask.
    Integer(i32),
    /// A Long Integer.
    LongInteger(i64),
    /// Big-endian two's complement, a multiple of eight bytes long.
    BigInteger(Bytes),
    /// An Enumeration.
    Enumeration(u32),
    /// A Boolean.
    Boolean(bool),
    /// A Text String.
    Text(String),
    /// A Byte String.
    Bytes(Bytes),
    /// Seconds since 1970.
    DateTime(i64),
    /// Seconds.
    Interval(u32),
}

/// Bytes that may be key material. They are wiped on drop, and `Debug` shows only their length.
#[derive(Clone, PartialEq, Eq)]
pub struct Bytes(Zeroizing<Vec<u8>>);

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec().into())
    }
}

impl Tag {
    /// Returns an item with this tag.
    pub fn is(self, value: impl Into<Value>) -> Item {
        Item { tag: self as u32, value: value.into() }
    }

    /// Returns a structure with this tag.
    pub fn with(self, fields: impl IntoIterator<Item = Item>) -> Item {
        self.is(Value::Structure(fields.into_iter().collect()))
    }
}

/// Returns the size of the whole item that starts with this header.
#[must_use]
pub fn item_bytes(header: [u8; HEADER_BYTES]) -> usize {
    let padded = value_bytes(header).checked_next_multiple_of(8);
    padded.unwrap_or(usize::MAX).saturating_add(HEADER_BYTES)
}

fn value_bytes([.., a, b, c, d]: [u8; HEADER_BYTES]) -> usize {
    u32::from_be_bytes([a, b, c, d]) as usize
}

impl Item {
    /// Decodes exactly one item.
    pub fn decode(mut bytes: &[u8]) -> Result<Self> {
        let item = Self::take(&mut bytes, 0)?;
        require!(bytes.is_empty(), InvalidMessage, "bytes follow the end of the message");
        Ok(item)
    }

    fn take(input: &mut &[u8], depth: usize) -> Result<Self> {
        let truncated = || Reason::InvalidMessage.error("an item is truncated");
        let header = *input.first_chunk::<HEADER_BYTES>().ok_or_else(truncated)?;
        let whole = input.split_off(..item_bytes(header)).ok_or_else(truncated)?;
        let mut body = &whole[HEADER_BYTES..][..value_bytes(header)];
        let tag = u32::from_be_bytes([0, header[0], header[1], header[2]]);
        let invalid = || {
            Reason::InvalidMessage
                .error(format!("item {tag:#x} has an invalid type, length or value"))
        };
        let (four, eight) = (<[u8; 4]>::try_from(body), <[u8; 8]>::try_from(body));
        let value = match (header[3], four, eight) {
            (1, ..) => {
                require!(depth < DEPTH_MAX, InvalidMessage, "over {DEPTH_MAX} nested structures");
                let mut fields = Vec::new();
                while !body.is_empty() {
                    fields.push(Self::take(&mut body, depth + 1)?);
                }
                // Spare capacity would triple the memory of deeply nested structures.
                fields.shrink_to_fit();
                Value::Structure(fields)
            }
            (2, Ok(bytes), _) => Value::Integer(i32::from_be_bytes(bytes)),
            (3, _, Ok(bytes)) => Value::LongInteger(i64::from_be_bytes(bytes)),
            (4, ..) if body.len().is_multiple_of(8) => Value::BigInteger(body.into()),
            (5, Ok(bytes), _) => Value::Enumeration(u32::from_be_bytes(bytes)),
            (6, _, Ok(bytes)) if u64::from_be_bytes(bytes) <= 1 => Value::Boolean(bytes[7] == 1),
            (7, ..) => Value::Text(str::from_utf8(body).map_err(|_| invalid())?.to_owned()),
            (8, ..) => Value::Bytes(body.into()),
            (9, _, Ok(bytes)) => Value::DateTime(i64::from_be_bytes(bytes)),
            (10, Ok(bytes), _) => Value::Interval(u32::from_be_bytes(bytes)),
            _ => return Err(invalid()),
        };
        Ok(Self { tag, value })
    }

    /// Encodes the item, which must be smaller than 4 GiB.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        // A vector that grows would leave copies behind.
        let mut out = Zeroizing::new(Vec::with_capacity(self.encoded_len()));
        self.write(&mut out);
        out
    }

    /// Returns the size of the encoding.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.value.type_and_len().1.next_multiple_of(8)
    }

    fn write(&self, out: &mut Vec<u8>) {
        let (kind, len) = self.value.type_and_len();
        out.extend(((self.tag << 8) | kind).to_be_bytes());
        out.extend((len as u32).to_be_bytes());
        match &self.value {
            Value::Structure(fields) => fields.iter().for_each(|field| field.write(out)),
            Value::Integer(number) => out.extend(number.to_be_bytes()),
            Value::LongInteger(number) | Value::DateTime(number) => {
                out.extend(number.to_be_bytes())
            }
            Value::Enumeration(number) | Value::Interval(number) => {
                out.extend(number.to_be_bytes())
            }
            Value::Boolean(is_true) => out.extend(u64::from(*is_true).to_be_bytes()),
            Value::Text(text) => out.extend_from_slice(text.as_bytes()),
            Value::Bytes(bytes) | Value::BigInteger(bytes) => out.extend_from_slice(&bytes.0),
        }
        out.resize(out.len().next_multiple_of(8), 0);
    }
}

impl Value {
    fn type_and_len(&self) -> (u32, usize) {
        match self {
            Self::Structure(fields) => (1, fields.iter().map(Item::encoded_len).sum()),
            Self::Integer(_) => (2, 4),
            Self::LongInteger(_) => (3, 8),
            Self::BigInteger(bytes) => (4, bytes.0.len()),
            Self::Enumeration(_) => (5, 4),
            Self::Boolean(_) => (6, 8),
            Self::Text(text) => (7, text.len()),
            Self::Bytes(bytes) => (8, bytes.0.len()),
            Self::DateTime(_) => (9, 8),
            Self::Interval(_) => (10, 4),
        }
    }

    /// Returns the value as a Rust type, if it has the matching KMIP type.
    #[must_use]
    pub fn get<'a, T: FromValue<'a>>(&'a self) -> Option<T> {
        T::from_value(self)
    }
}

/// A sequence of encoded items. It takes far less memory than the items, and is never copied.
#[derive(Default)]
pub struct Encoded(Vec<Zeroizing<Vec<u8>>>);

impl Encoded {
    const CHUNK_BYTES_MAX: usize = 64 << 10;

    /// Returns the number of bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.chunks().map(<[u8]>::len).sum()
    }

    /// Returns the bytes, in order.
    pub fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|chunk| chunk.as_slice())
    }

    /// Returns this sequence, followed by another.
    #[must_use]
    pub fn then(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Returns a structure with these fields.
    #[must_use]
    pub fn within(self, tag: Tag) -> Self {
        let header = [((tag as u32) << 8) | 1, self.size() as u32].map(u32::to_be_bytes);
        Self(vec![header.concat().into()]).then(self)
    }
}

impl FromIterator<Item> for Encoded {
    fn from_iter<T: IntoIterator<Item = Item>>(items: T) -> Self {
        let (mut chunks, mut size) = (Vec::<Zeroizing<Vec<u8>>>::new(), 0);
        for item in items {
            let len = item.encoded_len();
            match chunks.last_mut().filter(|last| last.capacity() - last.len() >= len) {
                Some(last) => item.write(last),
                None => {
                    let mut chunk =
                        Vec::with_capacity(len.max((size / 8).min(Self::CHUNK_BYTES_MAX)));
                    item.write(&mut chunk);
                    chunks.push(chunk.into());
                }
            }
            size += len;
        }
        Self(chunks)
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.size())
    }
}

/// A Rust type that stands for a KMIP type: `u32` for Enumeration, `i64` for Date-Time, and so on.
pub trait FromValue<'a>: Sized {
    /// Returns `None` for a value of another type.
    fn from_value(value: &'a Value) -> Option<Self>;
}

macro_rules! conversions {
    ($($rust:ty: $variant:ident($inner:ident) => $read:expr, $write:expr;)*) => {$(
        impl<'a> FromValue<'a> for $rust {
            fn from_value(value: &'a Value) -> Option<Self> {
                if let Value::$variant($inner) = value { Some($read) } else { None }
            }
        }

        impl<'a> From<$rust> for Value {
            fn from($inner: $rust) -> Self {
                Self::$variant($write)
            }
        }
    )*};
}

conversions! {
    i32: Integer(number) => *number, number;
    u32: Enumeration(number) => *number, number;
    i64: DateTime(time) => *time, time;
    bool: Boolean(is_true) => *is_true, is_true;
    &'a str: Text(text) => text.as_str(), text.to_owned();
    &'a [u8]: Bytes(bytes) => bytes.0.as_slice(), bytes.into();
    Fields<'a>: Structure(fields) => Fields(fields), fields.0.to_vec();
}

impl<'a> FromValue<'a> for &'a Value {
    fn from_value(value: &'a Value) -> Option<Self> {
        Some(value)
    }
}

/// The fields of a structure. Their order does not matter.
#[derive(Debug, Clone, Copy, Default)]
pub struct Fields<'a>(pub &'a [Item]);

impl<'a> Fields<'a> {
    /// Returns the values of a repeated field.
    pub fn all<T: FromValue<'a>>(self, tag: Tag) -> Result<Vec<T>> {
        let wrong_type = || Reason::InvalidField.error(format!("{tag:?} has the wrong type"));
        let found = self.0.iter().filter(|field| field.tag == tag as u32);
        found.map(|field| field.value.get().ok_or_else(wrong_type)).collect()
    }

    /// Returns a field that may be absent, but not repeated.
    pub fn optional<T: FromValue<'a>>(self, tag: Tag) -> Result<Option<T>> {
        let mut found = self.all(tag)?;
        require!(found.len() <= 1, InvalidField, "{tag:?} is repeated");
        Ok(found.pop())
    }

    /// Returns a required field.
    pub fn one<T: FromValue<'a>>(self, tag: Tag) -> Result<T> {
        self.optional(tag)?.ok_or_else(|| Reason::MissingData.error(format!("{tag:?} is missing")))
    }

    /// Returns an optional Integer that must not be negative.
    pub fn count(self, tag: Tag) -> Result<Option<usize>> {
        let count = self.optional::<i32>(tag)?.map(usize::try_from).transpose();
        count.map_err(|_| Reason::InvalidField.error(format!("{tag:?} is negative")))
    }

    /// Refuses all other fields. Ignoring a request for key wrapping, say, would be a false
    /// success.
    pub fn only(self, tags: &[Tag]) -> Result<()> {
        let other = self.0.iter().find(|field| !tags.iter().any(|tag| *tag as u32 == field.tag));
        other.map_or(Ok(()), |field| Err(unsupported(field.tag)))
    }
}

fn unsupported(tag: u32) -> Error {
    let name = Tag::of(tag).map_or_else(|| format!("{tag:#x}"), |tag| format!("{tag:?}"));
    Reason::FeatureNotSupported.error(format!("the field {name} is not supported here"))
}
