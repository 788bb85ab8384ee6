//! Packets and grants from a MariaDB server. The greeting arrives before TLS.

#![no_main]

#[path = "../crates/node/database/src/mariadb/parse.rs"]
mod parse;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    assert!(
        parse::greeting(bytes)
            .is_none_or(|greeting| !greeting.has_tls || greeting.nonce.len() == 20)
    );
    assert!(
        parse::header(bytes)
            .is_none_or(|header| header.length < 1 << 24 && header.sequence == bytes[3])
    );
    assert!(
        parse::auth_switch(bytes)
            .is_none_or(|(plugin, nonce)| plugin.len() + nonce.len() + 2 <= bytes.len())
    );
    drop((parse::error(bytes), parse::first_column(bytes)));
    let text = String::from_utf8_lossy(bytes);
    assert!(
        parse::greeting(bytes)
            .is_none_or(|greeting| !greeting.is_mysql || !text.starts_with("\nMariaDB"))
    );
    assert!(parse::lifetime_days(&text).is_none() || text.contains("EXPIRE"));
    drop(parse::regrant(&text, "`a`@`%`", "new"));
    let account = parse::account(&text, "%");
    let grant = parse::regrant(&format!("GRANT PROXY ON {account} TO {account}"), &account, "new");
    assert_eq!(grant, Some(format!("GRANT PROXY ON {account} TO new")));
});
