//! Parsers for what a MariaDB server sends.

/// The capability flag that only MariaDB clears.
const CLIENT_MYSQL: u32 = 1;
/// The capability flag for TLS.
pub(crate) const CLIENT_SSL: u32 = 0x800;
/// Length of a packet's [`Header`].
pub(crate) const HEADER_BYTES: usize = 4;

/// What precedes each packet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// Length of the packet, without the header.
    pub(crate) length: usize,
    /// Counts the packets of one command, in both directions.
    pub(crate) sequence: u8,
}

/// Parses the header at the start of `bytes`, if it is complete.
pub(crate) fn header(bytes: &[u8]) -> Option<Header> {
    let [low, middle, high, sequence] = *bytes.first_chunk::<HEADER_BYTES>()?;
    let length = u32::from_le_bytes([low, middle, high, 0]).try_into().ok()?;
    Some(Header { length, sequence })
}

/// The server's first packet.
pub(crate) struct Greeting {
    pub(crate) is_mysql: bool,
    pub(crate) has_tls: bool,
    pub(crate) nonce: Vec<u8>,
}

/// Parses protocol 10's handshake. This packet precedes TLS, so anyone on the network can have sent
/// it.
pub(crate) fn greeting(packet: &[u8]) -> Option<Greeting> {
    let mut parts = packet.strip_prefix(&[10])?.splitn(2, |byte| *byte == 0);
    let version = String::from_utf8_lossy(parts.next()?);
    let fields: &[u8; 43] = parts.next()?.first_chunk()?;
    let capabilities = u32::from(u16::from_le_bytes([fields[13], fields[14]]));
    Some(Greeting {
        // A server can be given another version text, and a proxy can send other flags.
        is_mysql: capabilities & CLIENT_MYSQL != 0 && !version.contains("MariaDB"),
        has_tls: capabilities & CLIENT_SSL != 0,
        nonce: [&fields[4..12], &fields[31..]].concat(),
    })
}

/// Returns the plugin name and the nonce of a request to switch the authentication plugin.
pub(crate) fn auth_switch(packet: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = packet.strip_prefix(&[0xfe])?.splitn(2, |byte| *byte == 0);
    let (plugin, nonce) = (fields.next()?, fields.next()?);
    Some((plugin, nonce.strip_suffix(&[0]).unwrap_or(nonce)))
}

/// Returns the code and message of an error packet.
pub(crate) fn error(packet: &[u8]) -> Option<(u16, String)> {
    let (code, rest) = packet.strip_prefix(&[0xff])?.split_first_chunk()?;
    let after_state = rest.strip_prefix(b"#").and_then(|rest| rest.get(5..));
    Some((u16::from_le_bytes(*code), String::from_utf8_lossy(after_state.unwrap_or(rest)).into()))
}

/// Returns the first column of a row. NULL is empty.
pub(crate) fn first_column(row: &[u8]) -> Option<String> {
    let (first, rest) = row.split_first()?;
    // The length is the first byte, or the little-endian number that this byte announces.
    let (digits, rest) = match first {
        0..=0xfa => (std::slice::from_ref(first), rest),
        0xfb | 0xff => return Some(String::new()),
        0xfc => rest.split_at_checked(2)?,
        0xfd => rest.split_at_checked(3)?,
        0xfe => rest.split_at_checked(8)?,
    };
    let length = digits.iter().rfold(0, |length, digit| (length << 8) | u64::from(*digit));
    String::from_utf8(rest.get(..usize::try_from(length).ok()?)?.to_vec()).ok()
}

/// Rewrites a line of SHOW GRANTS for another account, without the credential. Both accounts are
/// quoted as by [`account`].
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

/// Returns the password lifetime in a row of SHOW CREATE USER: 0 for unlimited, `None` for the
/// server's default.
pub(crate) fn lifetime_days(statement: &str) -> Option<u32> {
    match statement.rsplit_once(" PASSWORD EXPIRE ")?.1 {
        "NEVER" => Some(0),
        clause => clause.strip_prefix("INTERVAL ")?.strip_suffix(" DAY")?.parse().ok(),
    }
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

    #[test]
    fn first_column_has_a_length_in_any_encoding() {
        for length in [&b"\x02"[..], b"\xfc\x02\0", b"\xfd\x02\0\0", b"\xfe\x02\0\0\0\0\0\0\0"] {
            let row = [length, b"ab\x01c"].concat();
            assert_eq!(first_column(&row).as_deref(), Some("ab"));
            assert!((0..length.len() + 2).all(|end| first_column(&row[..end]).is_none()));
        }
        let long = "a".repeat(0x0102);
        assert_eq!(first_column(&[b"\xfc\x02\x01", long.as_bytes()].concat()), Some(long));
        assert_eq!(first_column(b"\xfb\x01c").as_deref(), Some(""));
        assert_eq!(first_column(b"\xfe\xff\xff\xff\xff\xff\xff\xff\xffa"), None);
    }

    #[test]
    fn header_is_a_little_endian_length_and_a_sequence_number() {
        assert_eq!(header(&[1, 2, 3, 4, 5]), Some(Header { length: 0x03_0201, sequence: 4 }));
    }

    #[test]
    fn auth_switch_drops_only_the_terminator_of_the_nonce() {
        let expected = Some((&b"plugin"[..], &b"a\0b"[..]));
        assert_eq!(auth_switch(b"\xfeplugin\0a\0b\0"), expected);
        assert_eq!(auth_switch(b"\xfeplugin\0a\0b"), expected);
        assert_eq!(auth_switch(b"\0plugin\0a"), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn only_the_grantee_and_credential_change(user in "([`'\\\\@表a]| TO | WITH ){1,6}") {
            let (from, to) = (account(&user, "%"), account("new", "%"));
            let table = format!(" TO {from}").replace('`', "``");
            let head = format!("GRANT SELECT ON `shop`.`{table}` TO ");
            let line = format!("{head}{from} IDENTIFIED BY PASSWORD '*AB' REQUIRE SSL");
            prop_assert_eq!(regrant(&line, &from, &to), Some(format!("{head}{to} REQUIRE SSL")));
        }

        #[test]
        fn only_the_last_clause_is_a_lifetime(
            user in "(`| PASSWORD EXPIRE |NEVER|INTERVAL 1 DAY){1,4}",
            days: u32,
        ) {
            let with = |clause: &str| {
                lifetime_days(&format!("CREATE USER {}{clause}", account(&user, "%")))
            };
            prop_assert_eq!(with(""), None);
            prop_assert_eq!(with(" PASSWORD EXPIRE NEVER"), Some(0));
            prop_assert_eq!(with(&format!(" PASSWORD EXPIRE INTERVAL {days} DAY")), Some(days));
        }

        #[test]
        fn packets_parse_only_when_complete(bytes: Vec<u8>) {
            let after = |head: &[u8]| [head, &bytes].concat();
            prop_assert_eq!(greeting(&after(b"\x0a11\0")).is_some(), bytes.len() >= 43);
            prop_assert_eq!(header(&bytes).is_some(), bytes.len() >= HEADER_BYTES);
            prop_assert_eq!(auth_switch(&after(b"\xfe")).is_some(), bytes.contains(&0));
            prop_assert_eq!(error(&after(b"\xff")).is_some(), bytes.len() >= 2);
            prop_assert!(first_column(&bytes).is_none_or(|text| text.len() < bytes.len()));
        }
    }
}
