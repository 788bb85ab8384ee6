//! The software backend against conformance tests, other libraries and published vectors.

mod conformance;
mod differential;
mod import;
mod wycheproof;
