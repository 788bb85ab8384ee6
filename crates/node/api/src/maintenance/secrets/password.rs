//! Generates passwords.

use twinkeep_crypto::random;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_proto::v1;

/// Generates a random password.
pub async fn generate(request: &v1::GetRandomPasswordRequest) -> Result<String, CallError> {
    let length = match request.length {
        0 => 32,
        length @ 8..=128 => length as usize,
        length => {
            return Err(Invalid::OutOfRange {
                field: "length",
                number: length.into(),
                range: "give 8 to 128",
            }
            .into());
        }
    };
    check("exclude_characters", request.exclude_characters.len(), 128, "list each character once")?;
    let class = |is_excluded: bool, is_member: fn(&u8) -> bool| -> Vec<u8> {
        (b'!'..=b'~')
            .filter(|c| {
                !is_excluded && is_member(c) && !request.exclude_characters.as_bytes().contains(c)
            })
            .collect()
    };
    let classes = [
        class(request.exclude_lowercase, u8::is_ascii_lowercase),
        class(request.exclude_uppercase, u8::is_ascii_uppercase),
        class(request.exclude_numbers, u8::is_ascii_digit),
        class(request.exclude_punctuation, u8::is_ascii_punctuation),
    ];
    let alphabet = classes.concat();
    if alphabet.len() < 10 {
        return Err(Invalid::Text {
            field: "exclude_characters",
            problem: "fewer than 10 characters are left; exclude less".to_owned(),
        }
        .into());
    }
    // Bytes and passwords that do not fit are sampled again, so every valid password is equally
    // likely.
    let unbiased = 256 - 256 % alphabet.len();
    loop {
        let bytes = random::bytes(4 * length)?;
        let sampled = bytes
            .iter()
            .map(|byte| usize::from(*byte))
            .filter(|number| *number < unbiased)
            .map(|number| char::from(alphabet[number % alphabet.len()]));
        let mut password = String::with_capacity(length);
        password.extend(sampled.take(length));
        if password.len() == length
            && classes
                .iter()
                .all(|class| class.is_empty() || password.bytes().any(|c| class.contains(&c)))
        {
            return Ok(password);
        }
        tokio::task::yield_now().await;
    }
}
