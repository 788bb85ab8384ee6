//! Passes a bucket and its credential from one program to another through a pipe, so that the
//! secret is in no argument list or environment.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::bucket::{Access, BucketError, text};
use crate::url::BucketUrl;

/// Largest document. It has room for a system's whole list of CAs.
const BYTES_MAX: u64 = 2 << 20;

#[derive(Serialize, Deserialize)]
struct Fields<T> {
    url: T,
    access_key_id: T,
    secret: T,
    session_token: Option<T>,
    ca_pem: T,
}

impl Access {
    /// Writes one line of JSON, which contains the secret.
    ///
    /// # Errors
    /// When `out` fails.
    pub fn danger_write_json(&self, mut out: impl Write) -> io::Result<()> {
        let url = self.url.to_string();
        let fields = Fields {
            url: url.as_str(),
            access_key_id: self.access_key_id.as_str(),
            secret: self.secret.as_str(),
            session_token: self.session_token.as_ref().map(|token| token.as_str()),
            ca_pem: self.ca_pem.as_str(),
        };
        serde_json::to_writer(&mut out, &fields)?;
        out.write_all(b"\n")
    }

    /// Reads the output of [`Self::danger_write_json`].
    ///
    /// # Errors
    /// [`BucketError`], which never repeats the input.
    pub fn read_json(input: impl Read) -> Result<Self, BucketError> {
        let fields: Fields<String> =
            serde_json::from_reader(input.take(BYTES_MAX)).map_err(|_| {
                text("the bucket's URL and credential are not valid JSON of at most 2 MiB")
            })?;
        let (secret, session_token) =
            (Zeroizing::new(fields.secret), fields.session_token.map(Zeroizing::new));
        Ok(Self {
            url: fields.url.parse::<BucketUrl>().map_err(text)?,
            access_key_id: fields.access_key_id,
            secret,
            session_token,
            ca_pem: fields.ca_pem,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_survives_the_pipe_and_errors_show_no_secret() {
        for url in ["file:///mnt/my%20backups", "s3://keys/a/b?endpoint=http://127.0.0.1:9000"] {
            let sent = Access {
                url: url.parse().unwrap(),
                access_key_id: "id".to_owned(),
                secret: Zeroizing::new("hunter\"2".to_owned()),
                session_token: Some(Zeroizing::new("token".to_owned())),
                ca_pem: "two\nlines".to_owned(),
            };
            let mut line = Vec::new();
            sent.danger_write_json(&mut line).unwrap();
            let got = Access::read_json(line.as_slice()).unwrap();
            assert_eq!((got.url, got.access_key_id), (sent.url, sent.access_key_id));
            assert_eq!((got.secret, got.session_token), (sent.secret, sent.session_token));
            assert_eq!(got.ca_pem, sent.ca_pem);
        }
        let error = Access::read_json(&br#""hunter2""#[..]).err().unwrap();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}
