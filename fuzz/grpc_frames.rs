//! The framing of gRPC requests, which is parsed before the caller is authenticated.

#![no_main]

// Included as source: the module is private.
#[path = "../crates/frontends/grpc/src/frame.rs"]
mod frame;

const MESSAGE_BYTES_MAX: usize = 1000;

/// Appends the messages of `body` to `again`, up to the first error.
fn copy(body: &[u8], chunk_len: usize, again: &mut Vec<u8>) -> Result<(), frame::FrameError> {
    let mut frames = frame::Deframer::default();
    for chunk in body.chunks(chunk_len) {
        frames.push(chunk.to_vec().into());
        while let Some(message) = frames.pop(MESSAGE_BYTES_MAX)? {
            assert!(message.len() <= MESSAGE_BYTES_MAX);
            frame::start(again, message.len());
            again.extend_from_slice(&message);
        }
    }
    assert!(frames.awaited_len().is_none_or(|len| len <= MESSAGE_BYTES_MAX));
    frames.finish()
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let Some((chunk_len, body)) = bytes.split_first() else { return };
    let (mut whole, mut split) = (Vec::new(), Vec::new());
    let end = copy(body, usize::MAX, &mut whole);
    assert_eq!(copy(body, usize::from(*chunk_len) + 1, &mut split), end);
    assert_eq!(split, whole);
    assert!(body.starts_with(&whole));
    assert_eq!(end.is_ok(), whole == body);
});
