//! CBOR for a field that was added to a released record. Its default value is not written, so such
//! records keep their bytes.

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};

/// Writes the value.
pub fn encode<C, T: Encode<C>, W: minicbor::encode::Write>(
    value: &T,
    encoder: &mut Encoder<W>,
    context: &mut C,
) -> Result<(), minicbor::encode::Error<W::Error>> {
    value.encode(encoder, context)
}

/// Reads the value, or the default for null.
pub fn decode<'b, C, T: Decode<'b, C> + Default>(
    decoder: &mut Decoder<'b>,
    context: &mut C,
) -> Result<T, minicbor::decode::Error> {
    if decoder.datatype()? == Type::Null {
        return decoder.skip().map(|()| T::default());
    }
    T::decode(decoder, context)
}

/// Returns the value of an absent field.
pub fn nil<T: Default>() -> Option<T> {
    Some(T::default())
}

/// Tells whether the value is left out.
pub fn is_nil<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
