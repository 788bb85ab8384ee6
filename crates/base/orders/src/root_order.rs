//! The order to rotate the root key, as the TOML file that operators review and approve.
//!
//! | field                            | holds                                                        |
//! |----------------------------------|--------------------------------------------------------------|
//! | `order`                          | `root-rotation`                                              |
//! | `cluster`, `incarnation`         | the cluster's id and incarnation                             |
//! | `number`                         | counts the cluster's staged orders, from 1                   |
//! | `from-epoch`, `from-command-key` | the root key to replace; the key is in hex                   |
//! | `hsm-seal`                       | whether the new root key gets an HSM seal                    |
//! | `expires`                        | date and time in UTC                                         |
//! | `[approvers]`, `[operators]`     | the current and the new operators: `threshold`, and `members` as `NAME=KEY` |
//! | `[holders]`                      | the new share holders; absent with a passphrase seal         |
//! | `[[nodes]]`                      | each member's `id`, `role` and `spki-sha256`                 |
//! | `[compromised]`                  | optional: the new admin's `caller`, `spki-sha256` and `csr`  |
//!
//! Everything except `csr` is signed.

use std::fmt;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use toml::value::Datetime;
use twinkeep_core::admission::Approval;
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, CommandKey, Operator};
use twinkeep_core::root::{Group, Member, NewAdmin, RootLabel, RootOrder};
use twinkeep_files::text::from_toml;
use twinkeep_pki::certificate::sha256;

use crate::order::{OrderError, date_time, requested_key, unix_ms, wrong};

const KIND: &str = "root-rotation";
/// Length of an age X25519 recipient, with its prefix.
const RECIPIENT_LEN: usize = 62;

/// A [`RootOrder`] that can be written as a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootOrderFile {
    order: RootOrder,
    csr_pem: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Fields {
    order: String,
    cluster: String,
    incarnation: u64,
    number: u64,
    from_epoch: u32,
    from_command_key: String,
    hsm_seal: bool,
    expires: Datetime,
    approvers: GroupFields,
    operators: GroupFields,
    holders: Option<GroupFields>,
    nodes: Vec<NodeFields>,
    compromised: Option<AdminFields>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupFields {
    threshold: u8,
    members: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct NodeFields {
    id: u64,
    role: String,
    spki_sha256: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct AdminFields {
    caller: String,
    spki_sha256: String,
    csr: Option<String>,
}

impl RootOrderFile {
    /// Size limit of the file, in bytes.
    pub const BYTES_MAX: usize = 64 << 10;

    /// Wraps an order without a signing request.
    ///
    /// # Errors
    /// As [`Self::with_csr`].
    pub fn new(order: RootOrder) -> Result<Self, OrderError> {
        Self::with_csr(order, None)
    }

    /// Pairs an order with the signing request of the admin that it names after a compromise.
    ///
    /// # Errors
    /// If the request is not for that admin's key, or TOML cannot hold a number or the expiry.
    pub fn with_csr(order: RootOrder, csr_pem: Option<String>) -> Result<Self, OrderError> {
        date_time(order.expires_ms)?;
        let nodes = order.members.iter().map(|member| member.node.get());
        if nodes.chain([order.number, order.incarnation.get()]).any(|n| i64::try_from(n).is_err()) {
            return Err(wrong("order", "a number is too large"));
        }
        if let Some(csr_pem) = &csr_pem {
            let named = order.compromised.as_ref().map(|admin| admin.spki_sha256);
            if named != Some(requested_key(csr_pem)?.sha256()) {
                return Err(OrderError::OtherKey);
            }
        }
        Ok(Self { order, csr_pem })
    }

    /// Tells whether a text declares itself this kind of order.
    #[must_use]
    pub fn is_one(text: &str) -> bool {
        let table = from_toml::<toml::Table>(text);
        table.is_ok_and(|table| table.get("order").and_then(toml::Value::as_str) == Some(KIND))
    }

    /// Parses an order. The cluster checks its thresholds and members.
    ///
    /// # Errors
    /// With the first problem.
    pub fn parse(text: &str) -> Result<Self, OrderError> {
        if text.len() > Self::BYTES_MAX {
            return Err(wrong("order", format!("it is over {} KiB", Self::BYTES_MAX >> 10)));
        }
        if !Self::is_one(text) {
            let expected = "expected the file root.order of `twinkeep cluster rotate-root`";
            return Err(wrong("order", expected));
        }
        let fields: Fields = from_toml(text)?;
        let order = RootOrder {
            cluster: fields.cluster.parse().map_err(|e| wrong("cluster", e))?,
            incarnation: Incarnation::new(fields.incarnation)
                .map_err(|e| wrong("incarnation", e))?,
            number: fields.number,
            from: CommandKey {
                epoch: Epoch::new(fields.from_epoch).map_err(|e| wrong("from-epoch", e))?,
                public: unhex("from-command-key", &fields.from_command_key)?,
            },
            approvers: fields.approvers.parse("approvers")?,
            operators: fields.operators.parse("operators")?,
            holders: fields.holders.map(|holders| holders.parse("holders")).transpose()?,
            hsm_seal: fields.hsm_seal,
            members: fields.nodes.iter().map(NodeFields::parse).collect::<Result<_, _>>()?,
            expires_ms: unix_ms(&fields.expires)?,
            compromised: fields.compromised.as_ref().map(AdminFields::parse).transpose()?,
        };
        Self::with_csr(order, fields.compromised.and_then(|admin| admin.csr))
    }

    /// Returns the file's text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let order = &self.order;
        let node = |member: &Member| NodeFields {
            id: member.node.get(),
            role: member.role.to_string(),
            spki_sha256: hex::encode(member.spki_sha256),
        };
        let fields = Fields {
            order: KIND.to_owned(),
            cluster: order.cluster.to_string(),
            incarnation: order.incarnation.get(),
            number: order.number,
            from_epoch: order.from.epoch.get(),
            from_command_key: hex::encode(order.from.public),
            hsm_seal: order.hsm_seal,
            expires: date_time(order.expires_ms).expect("`with_csr` has checked it"),
            approvers: GroupFields::of(&order.approvers),
            operators: GroupFields::of(&order.operators),
            holders: order.holders.as_ref().map(GroupFields::of),
            nodes: order.members.iter().map(node).collect(),
            compromised: order.compromised.as_ref().map(|admin| AdminFields {
                caller: admin.caller.to_string(),
                spki_sha256: hex::encode(admin.spki_sha256),
                csr: self.csr_pem.clone(),
            }),
        };
        let fields = toml::to_string_pretty(&fields).expect("`with_csr` has checked the numbers");
        format!(
            "# Replaces the root key, and gives its shares and recovery bundle to the people \
             below. Operators: confirm each\n# new key with its owner, then run `twinkeep \
             operator approve --key FILE --name YOU THIS-FILE`.\n{fields}"
        )
    }

    /// Returns what the operators sign.
    #[must_use]
    pub fn order(&self) -> &RootOrder {
        &self.order
    }

    /// Returns the new admin's signing request, in PEM.
    #[must_use]
    pub fn csr_pem(&self) -> Option<&str> {
        self.csr_pem.as_deref()
    }
}

/// Shows every signed field, and marks the operators who are added or removed.
impl fmt::Display for RootOrderFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = &self.order;
        let (before, after) = (&order.approvers, &order.operators);
        let person = |f: &mut fmt::Formatter<'_>, mark: &str, person: &Operator| {
            writeln!(f, "  {mark:<10} {} {}", person.name, public_key(person))
        };
        writeln!(f, "cluster      {}, incarnation {}", order.cluster, order.incarnation)?;
        writeln!(f, "order        {}", order.number)?;
        writeln!(f, "replaces     root key {}", RootLabel::of(&order.from))?;
        writeln!(f, "operators    {}, now {}", quorum(after), quorum(before))?;
        for operator in &after.members {
            person(f, if before.members.contains(operator) { "kept" } else { "ADDED" }, operator)?;
        }
        for operator in before.members.iter().filter(|old| !after.members.contains(old)) {
            person(f, "REMOVED", operator)?;
        }
        match &order.holders {
            None => writeln!(f, "shares       none; a passphrase unseals")?,
            Some(holders) => {
                writeln!(f, "shares       {}", quorum(holders))?;
                holders.members.iter().try_for_each(|holder| person(f, "holder", holder))?;
            }
        }
        writeln!(f, "HSM seal     {}", if order.hsm_seal { "yes, with a new key" } else { "no" })?;
        for Member { node, role, spki_sha256 } in &order.members {
            writeln!(f, "node {:<7} {} {role}", node.get(), hex::encode(spki_sha256))?;
        }
        if let Some(NewAdmin { caller, spki_sha256 }) = &order.compromised {
            writeln!(f, "COMPROMISED  replaces the CAs and revokes every credential")?;
            writeln!(f, "new admin    {caller} {}", hex::encode(spki_sha256))?;
        }
        write!(f, "expires      {}", date_time(order.expires_ms).map_err(|_| fmt::Error)?)
    }
}

/// Returns the SHA-256 of the bytes that approvers sign.
#[must_use]
pub fn digest(order: &RootOrder) -> [u8; 32] {
    sha256(&order.message())
}

/// Returns a person's public key as `twinkeep operator key` prints it.
#[must_use]
pub fn public_key(person: &Operator) -> String {
    format!("{}:{}", person.recipient, hex::encode(person.signing_key))
}

/// Parses a name and the text of [`public_key`]. The keyring validates the key itself.
///
/// # Errors
/// Without quoting the key, which may be a private key that was pasted by mistake.
pub fn parse_operator(name: &str, key: &str) -> Result<Operator, OrderError> {
    let invalid = || wrong("key", "expected the public key that `twinkeep operator key` prints");
    let (recipient, digits) = key.split_once(':').ok_or_else(invalid)?;
    let is_recipient = recipient.len() == RECIPIENT_LEN
        && recipient.starts_with("age1")
        && recipient.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let signing_key = unhex("key", digits).ok().filter(|_| is_recipient).ok_or_else(invalid)?;
    let name = CallerName::parse(name).map_err(|e| wrong("name", e))?;
    Ok(Operator { name, recipient: recipient.to_owned(), signing_key })
}

/// Parses `NAME=KEY`.
///
/// # Errors
/// As [`parse_operator`].
pub fn parse_named_key(text: &str) -> Result<Operator, OrderError> {
    let (name, key) = text.split_once('=').ok_or_else(|| wrong("key", "write NAME=KEY"))?;
    parse_operator(name, key)
}

/// Tells whether a person signed a message. The cluster verifies the signature again.
#[must_use]
pub fn is_signed_by(person: &Operator, message: &[u8], approval: &Approval) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, &person.signing_key);
    approval.operator == person.name && key.verify(message, &approval.signature).is_ok()
}

impl GroupFields {
    fn of(group: &Group) -> Self {
        let member = |person: &Operator| format!("{}={}", person.name, public_key(person));
        Self { threshold: group.threshold, members: group.members.iter().map(member).collect() }
    }

    fn parse(&self, field: &'static str) -> Result<Group, OrderError> {
        let max = ClusterRecord::OPERATORS_MAX;
        if self.members.len() > max {
            return Err(wrong(field, format!("list at most {max} members")));
        }
        let members = self.members.iter().map(|member| parse_named_key(member));
        let members = members.collect::<Result<_, _>>().map_err(|e| wrong(field, e))?;
        Ok(Group { threshold: self.threshold, members })
    }
}

impl NodeFields {
    fn parse(&self) -> Result<Member, OrderError> {
        Ok(Member {
            node: NodeId::new(self.id).map_err(|e| wrong("nodes.id", e))?,
            role: self.role.parse().map_err(|e| wrong("nodes.role", e))?,
            spki_sha256: unhex("nodes.spki-sha256", &self.spki_sha256)?,
        })
    }
}

impl AdminFields {
    fn parse(&self) -> Result<NewAdmin, OrderError> {
        Ok(NewAdmin {
            caller: self.caller.parse().map_err(|e| wrong("compromised.caller", e))?,
            spki_sha256: unhex("compromised.spki-sha256", &self.spki_sha256)?,
        })
    }
}

fn quorum(group: &Group) -> String {
    format!("{} of {}", group.threshold, group.members.len())
}

fn unhex(field: &'static str, digits: &str) -> Result<[u8; 32], OrderError> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(digits, &mut bytes).map_err(|_| wrong(field, "not 64 hex digits"))?;
    Ok(bytes)
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use twinkeep_core::id::ClusterId;
    use twinkeep_core::topology::NodeRole;
    use twinkeep_pki::{PrivateKey, pem};

    use super::*;
    use crate::{AdminOrderFile, NodeList, OrderFile};

    const GOLDEN: &str = include_str!("root_order.golden");

    fn person(name: &str, n: u8) -> Operator {
        let recipient = format!("age1{n:058}");
        Operator { name: name.parse().unwrap(), recipient, signing_key: [n; 32] }
    }

    /// The order of the golden file: it replaces bob with cy.
    pub(crate) fn order() -> RootOrder {
        let group = |other| Group { threshold: 2, members: vec![person("ann", 1), other] };
        RootOrder {
            cluster: ClusterId::from_bytes([0x10; 16]),
            incarnation: Incarnation::FIRST,
            number: 1,
            from: CommandKey { epoch: Epoch::FIRST, public: [0xaa; 32] },
            approvers: group(person("bob", 2)),
            operators: group(person("cy", 3)),
            holders: Some(group(person("dee", 4))),
            hsm_seal: false,
            members: vec![Member {
                node: NodeId::FIRST,
                role: NodeRole::Data,
                spki_sha256: [0xbb; 32],
            }],
            expires_ms: 1_800_000_000_000,
            compromised: None,
        }
    }

    #[test]
    fn golden_file_parses_and_is_no_other_kind_of_order() {
        assert_eq!(RootOrderFile::parse(GOLDEN).unwrap().order(), &order());
        assert!(!crate::order::is_recovery(GOLDEN) && OrderFile::parse(GOLDEN).is_err());
        assert!(!AdminOrderFile::is_one(GOLDEN) && !NodeList::is_one(GOLDEN));
    }

    #[test]
    fn approvers_see_additions_removals_and_every_key() {
        let shown = RootOrderFile::new(order()).unwrap().to_string();
        for (mark, name, n) in
            [("kept", "ann", 1), ("REMOVED", "bob", 2), ("ADDED", "cy", 3), ("holder", "dee", 4)]
        {
            let line = format!("  {mark:<10} {name} {}\n", public_key(&person(name, n)));
            assert!(shown.contains(&line), "{line}{shown}");
        }
        assert!(shown.contains(&"bb".repeat(32)) && shown.contains("1-aaaaaaaa"), "{shown}");
    }

    #[test]
    fn signing_request_must_be_for_the_new_admin() {
        let key = PrivateKey::generate().unwrap();
        let csr = Some(pem::certificate_request(&key.certificate_request().unwrap()));
        let for_key = |spki_sha256| RootOrder {
            compromised: Some(NewAdmin { caller: "eve".parse().unwrap(), spki_sha256 }),
            ..order()
        };
        for csr in [csr.clone(), None] {
            let file = RootOrderFile::with_csr(for_key(key.public_key().sha256()), csr).unwrap();
            assert_eq!(RootOrderFile::parse(&file.to_text()).unwrap(), file);
            assert!(file.to_string().contains("new admin    eve "), "{file}");
        }
        for order in [order(), for_key([0; 32])] {
            let refused = RootOrderFile::with_csr(order, csr.clone());
            assert!(matches!(refused, Err(OrderError::OtherKey)), "{refused:?}");
        }
    }

    #[test]
    fn invalid_field_is_named() {
        for (from, to, start) in [
            ("root-rotation", "recovery", "order: "),
            ("from-epoch = 1", "from-epoch = 0", "from-epoch: "),
            ("\"aaaa", "\"aa", "from-command-key: "),
            ("hsm-seal", "hsm", "the text is not a valid order"),
            ("bob=age1", "bob=AGE-SECRET-KEY-1", "approvers: key: "),
            ("cy=", "cy ", "operators: key: "),
            ("dee=", "\\u001b[2J=", "holders: name: "),
            ("id = 1", "id = 0", "nodes.id: "),
            ("\"data\"", "\"leader\"", "nodes.role: "),
        ] {
            let error =
                RootOrderFile::parse(&GOLDEN.replacen(from, to, 1)).unwrap_err().to_string();
            assert!(error.starts_with(start), "{to}: {error}");
            assert!(!error.contains(char::is_control) && !error.contains("SECRET"), "{error:?}");
        }
        let long = format!("{GOLDEN}{}", "#".repeat(RootOrderFile::BYTES_MAX));
        assert!(RootOrderFile::parse(&long).unwrap_err().to_string().contains("64 KiB"));
    }

    fn group() -> impl Strategy<Value = Group> {
        let member = ("[a-z][a-z0-9._-]{0,60}[a-z]", any::<u8>());
        let member = member.prop_map(|(name, n)| person(&name, n));
        (any::<u8>(), proptest::collection::vec(member, 0..=ClusterRecord::OPERATORS_MAX))
            .prop_map(|(threshold, members)| Group { threshold, members })
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn order_round_trips_unless_toml_cannot_hold_it(
            operators in group(),
            holders in proptest::option::of(group()),
            hsm_seal in any::<bool>(),
            number in any::<u64>(),
            expires_ms in 0..253_402_300_799_999_u64,
        ) {
            let order = RootOrder { operators, holders, hsm_seal, number, expires_ms, ..order() };
            let file = RootOrderFile::new(order);
            prop_assert_eq!(file.is_ok(), i64::try_from(number).is_ok());
            if let Ok(file) = file {
                prop_assert_eq!(RootOrderFile::parse(&file.to_text()).unwrap(), file);
            }
        }

        #[test]
        fn edited_order_is_refused_or_round_trips(at in 0..GOLDEN.len(), edit in "\\PC{0,3}") {
            let text = format!("{}{edit}{}", &GOLDEN[..at], &GOLDEN[at + 1..]);
            if let Ok(file) = RootOrderFile::parse(&text) {
                prop_assert_eq!(RootOrderFile::parse(&file.to_text()).unwrap(), file);
            }
        }
    }
}
