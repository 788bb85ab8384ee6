//! Encodings of payloads that all front ends share.

use std::sync::LazyLock;

use base64::engine::general_purpose::PAD;
pub(crate) use twinkeep_pipeline::message::wiped;

/// Standard base64 with padding, on the processor's vector instructions.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
pub(crate) static BASE64: LazyLock<base64::engine::Simd> =
    LazyLock::new(|| base64::engine::Simd::standard(PAD));
/// Standard base64 with padding.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(crate) static BASE64: LazyLock<base64::engine::GeneralPurpose> =
    LazyLock::new(|| base64::engine::GeneralPurpose::new(&base64::alphabet::STANDARD, PAD));
