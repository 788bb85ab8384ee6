//! The embedded files.

use std::sync::LazyLock;

use crate::guard::{Response, response};

const ALL: [(&str, &str, &str); 3] = [
    ("/assets/console.css", "text/css; charset=utf-8", include_str!("../../assets/console.css")),
    (
        "/assets/console.js",
        "text/javascript; charset=utf-8",
        include_str!("../../assets/console.js"),
    ),
    ("/assets/logo.svg", "image/svg+xml", include_str!("../../assets/logo.svg")),
];

/// Returns a hash of the files. It is part of their URLs, so browsers can cache them.
pub(crate) fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let content = ALL.map(|(.., content)| content).concat();
        hex::encode(&ring::digest::digest(&ring::digest::SHA256, content.as_bytes()).as_ref()[..6])
    });
    &VERSION
}

pub(crate) fn find(path: &str) -> Option<Response> {
    let (_, media_type, content) = ALL.into_iter().find(|(name, ..)| *name == path)?;
    Some(response(
        http::StatusCode::OK,
        &[("content-type", media_type), ("cache-control", "max-age=86400")],
        content,
    ))
}
