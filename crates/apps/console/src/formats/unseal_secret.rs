//! An unseal share with its pinned node keys, or a passphrase.

use twinkeep_client::v1;
use twinkeep_pki::certificate::SpkiSha256;
use zeroize::Zeroizing;

/// The prefixes of files that are often stored next to shares: an operator's key, with and without
/// its comment, and PEM.
const NON_SHARE_PREFIXES: [&str; 3] = ["AGE-SECRET-KEY-", "# public key: age1", "-----BEGIN "];

/// A share or passphrase, and the node keys that its file pins.
pub struct Secret {
    text: Zeroizing<String>,
    /// If not empty, the secret may be sent only to nodes with these keys.
    pub pins: Vec<SpkiSha256>,
}

impl Secret {
    /// Reads a share file, a share or a passphrase.
    ///
    /// # Errors
    /// What is wrong with the text, without quoting it.
    pub fn parse(text: Zeroizing<String>) -> Result<Self, String> {
        let visible = text.trim_start();
        if visible.is_empty() {
            return Err("no share and no passphrase was given".to_owned());
        }
        if NON_SHARE_PREFIXES.iter().any(|beginning| visible.starts_with(beginning)) {
            let problem = "the input is a key, certificate or recovery bundle, and cannot unseal \
                           a node; provide a share, which starts with `tkshare1`, or the \
                           passphrase";
            return Err(problem.to_owned());
        }
        let pins =
            if may_have_pins(&text) { twinkeep_orders::share_pins(&text) } else { Ok(Vec::new()) };
        let pins = pins.map_err(|error| format!("cannot use the share file: {error}"))?;
        Ok(Self { text, pins })
    }

    /// Returns the request that submits it.
    #[must_use]
    pub fn request(&self) -> v1::UnsealRequest {
        match self.share() {
            Some(share) => v1::UnsealRequest { share: share.to_owned(), ..Default::default() },
            None => {
                v1::UnsealRequest { passphrase: self.first_line().to_owned(), ..Default::default() }
            }
        }
    }

    /// Returns the share without its comments and pins; `None` for a passphrase.
    #[must_use]
    pub fn share(&self) -> Option<&str> {
        twinkeep_orders::as_share(&self.text)?.lines().next().map(str::trim_end)
    }

    /// Returns the passphrase, if the text is not a share.
    #[must_use]
    pub fn first_line(&self) -> &str {
        self.text.lines().next().unwrap_or_default()
    }
}

/// Tells whether a text may be a share file. A share behind a label counts too: it would be sent as
/// a passphrase, and must keep its pins.
#[must_use]
pub fn may_have_pins(text: &str) -> bool {
    text.trim_start().starts_with('#')
        || text.as_bytes().windows(7).any(|word| word.eq_ignore_ascii_case(b"tkshare"))
}
