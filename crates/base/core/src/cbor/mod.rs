//! CBOR encodings that several stored types share.

pub mod omit_default;
pub(crate) mod shared;
pub(crate) mod text;

/// Decodes a value that the bytes hold and nothing else.
pub fn decode_exact<T: for<'b> minicbor::Decode<'b, ()>>(
    bytes: &[u8],
) -> Result<T, minicbor::decode::Error> {
    let mut decoder = minicbor::Decoder::new(bytes);
    let value = decoder.decode()?;
    if decoder.position() != bytes.len() {
        return Err(minicbor::decode::Error::message("bytes follow the value"));
    }
    Ok(value)
}
