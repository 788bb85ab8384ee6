//! Stores addresses and address ranges as text.

use std::fmt::Display;
use std::str::FromStr;

use minicbor::decode::{Decoder, Error};
use minicbor::encode::{Encoder, Write};

pub(crate) fn encode<T: Display, C, W: Write>(
    value: &T,
    e: &mut Encoder<W>,
    _: &mut C,
) -> Result<(), minicbor::encode::Error<W::Error>> {
    e.str(&value.to_string())?.ok()
}

pub(crate) fn decode<T: FromStr, C>(d: &mut Decoder<'_>, _: &mut C) -> Result<T, Error>
where
    T::Err: Display,
{
    d.str()?.parse().map_err(Error::message)
}
