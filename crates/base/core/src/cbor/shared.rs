//! CBOR for a list that clones share. It is written like a `Vec`.

use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder};

pub(crate) fn encode<C, T: Encode<C>, W: minicbor::encode::Write>(
    list: &[T],
    encoder: &mut Encoder<W>,
    context: &mut C,
) -> Result<(), minicbor::encode::Error<W::Error>> {
    list.encode(encoder, context)
}

pub(crate) fn decode<'b, C, T: Decode<'b, C>>(
    decoder: &mut Decoder<'b>,
    context: &mut C,
) -> Result<Arc<[T]>, minicbor::decode::Error> {
    Vec::<T>::decode(decoder, context).map(Arc::from)
}
