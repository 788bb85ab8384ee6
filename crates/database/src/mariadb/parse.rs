//! Parsers for what a MariaDB server sends.

use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;

/// The server's first packet.
pub(crate) struct Greeting {
    pub(crate) has_tls: bool,
    pub(crate) nonce: Vec<u8>,
}

/// Parses protocol 10's handshake. mysql_common's parser overflows on some nonce lengths, and this packet precedes TLS.
pub(crate) fn greeting(packet: &[u8]) -> Option<Greeting> {
    let after_version = packet.strip_prefix(&[10])?.splitn(2, |byte| *byte == 0).nth(1)?;
    let fields: &[u8; 43] = after_version.first_chunk()?;
    let capabilities = u32::from(u16::from_le_bytes([fields[13], fields[14]]));
    Some(Greeting {
        has_tls: capabilities & CapabilityFlags::CLIENT_SSL.bits() != 0,
        nonce: [&fields[4..12], &fields[31..]].concat(),
    })
}

/// Returns the code and message of an error packet.
pub(crate) fn error(packet: &[u8]) -> Option<(u16, String)> {
    let (code, rest) = packet.strip_prefix(&[0xff])?.split_first_chunk()?;
    let after_state = rest.strip_prefix(b"#").and_then(|rest| rest.get(5..));
    Some((u16::from_le_bytes(*code), String::from_utf8_lossy(after_state.unwrap_or(rest)).into()))
}

/// Returns the first column of a row. NULL is empty.
pub(crate) fn first_column(row: &[u8]) -> Option<String> {
    String::from_utf8(ParseBuf(row).checked_eat_lenenc_str()?.to_vec()).ok()
}

/// Rewrites a line of SHOW GRANTS for another account, without the credential. Both accounts are quoted as by [`account`].
pub(crate) fn regrant(line: &str, from: &str, to: &str) -> Option<String> {
    // A table's name can contain anything, so only a match outside backticks is the grantee.
    let mut opening = line.match_indices('`').step_by(2).map(|(at, _)| line.split_at(at));
    let (head, mut tail) = opening.find_map(|(head, rest)| {
        let is_grantee = head.ends_with(" TO ") || head.ends_with(" FOR ");
        Some((head, rest.strip_prefix(from).filter(|_| is_grantee)?))
    })?;
    if tail.starts_with(" IDENTIFIED ") {
        let options = tail.find(" REQUIRE ").or_else(|| tail.find(" WITH "));
        tail = options.map_or("", |at| &tail[at..]);
    }
    Some(format!("{head}{to}{tail}"))
}

/// Quotes an account with backticks, whose meaning does not depend on `sql_mode`.
pub(crate) fn account(user: &str, host: &str) -> String {
    format!("`{}`@`{}`", user.replace('`', "``"), host.replace('`', "``"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn only_the_grantee_and_credential_change(user in "([`'\\\\@表a]| TO | WITH ){1,6}") {
            let (from, to) = (account(&user, "%"), account("new", "%"));
            let table = format!(" TO {from}").replace('`', "``");
            let head = format!("GRANT SELECT ON `shop`.`{table}` TO ");
            let line = format!("{head}{from} IDENTIFIED BY PASSWORD '*AB' REQUIRE SSL");
            prop_assert_eq!(regrant(&line, &from, &to), Some(format!("{head}{to} REQUIRE SSL")));
        }

        #[test]
        fn packets_parse_only_when_complete(bytes: Vec<u8>) {
            let after = |head: &[u8]| [head, &bytes].concat();
            prop_assert_eq!(greeting(&after(b"\x0a11\0")).is_some(), bytes.len() >= 43);
            prop_assert_eq!(error(&after(b"\xff")).is_some(), bytes.len() >= 2);
            prop_assert!(first_column(&bytes).is_none_or(|text| text.len() < bytes.len()));
        }
    }
}
