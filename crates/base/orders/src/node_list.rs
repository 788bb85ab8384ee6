//! Several admission orders in one file, which an operator approves with one command.
//!
//! The file is TOML: `order = "node-list"`, and a table `[nodes.NAME]` with the fields of an
//! [`OrderFile`] for each node. Each order is signed on its own, so the cluster verifies the same
//! approvals as for a single node. Names are labels and are not signed.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use serde::Deserialize;
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::name::ZoneName;
use twinkeep_files::text::from_toml;

use crate::order::{OrderError, OrderFile, date_time, wrong};

const KIND: &str = "node-list";

/// Admission orders by node name. All have the same cluster, incarnation and expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeList(BTreeMap<String, OrderFile>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    order: String,
    nodes: BTreeMap<String, toml::Table>,
}

impl NodeList {
    /// Maximum number of nodes.
    pub const NODES_MAX: usize = 16;

    /// Creates a list.
    ///
    /// # Errors
    /// If it is empty or too long, has an invalid name or a repeated key, or mixes clusters or
    /// expiry times.
    pub fn new(nodes: BTreeMap<String, OrderFile>) -> Result<Self, OrderError> {
        if !(1..=Self::NODES_MAX).contains(&nodes.len()) {
            return Err(wrong("nodes", format!("list 1 to {} nodes", Self::NODES_MAX)));
        }
        let shared = |order: &AdmissionOrder| (order.cluster, order.incarnation, order.expires_ms);
        for (at, (name, file)) in nodes.iter().enumerate() {
            Self::check_name(name)?;
            for (other, earlier) in nodes.iter().take(at) {
                let problem = if shared(earlier.order()) != shared(file.order()) {
                    "differ in cluster, incarnation or expiry"
                } else if earlier.order().spki_sha256 == file.order().spki_sha256 {
                    "have the same key"
                } else {
                    continue;
                };
                return Err(wrong("nodes", format!("{other} and {name} {problem}")));
            }
        }
        Ok(Self(nodes))
    }

    /// Checks a node's name, which follows the rules for zone names.
    ///
    /// # Errors
    /// With those rules.
    pub fn check_name(name: &str) -> Result<(), OrderError> {
        let rules = "a node's name must have 1 to 32 characters from a-z, 0-9, `-`, `.` and `_`, \
                     and start with a letter or digit";
        ZoneName::parse(name).map(drop).map_err(|_| wrong("nodes", rules))
    }

    /// Tells whether a text declares itself a node list.
    #[must_use]
    pub fn is_one(text: &str) -> bool {
        let table = from_toml::<toml::Table>(text);
        table.is_ok_and(|table| table.get("order").and_then(toml::Value::as_str) == Some(KIND))
    }

    /// Parses a list.
    ///
    /// # Errors
    /// With the first problem.
    pub fn parse(text: &str) -> Result<Self, OrderError> {
        let fields: Fields = from_toml(text)?;
        if fields.order != KIND {
            return Err(wrong("order", format!("expected `{KIND}`")));
        }
        let mut nodes = BTreeMap::new();
        for (name, table) in fields.nodes {
            let text = toml::to_string(&table).map_err(|error| wrong("nodes", error))?;
            let file = OrderFile::parse(&text)
                .map_err(|error| wrong("nodes", format!("{name}: {error}")))?;
            nodes.insert(name, file);
        }
        Self::new(nodes)
    }

    /// Returns the file's text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format!(
            "# Lets these nodes join the cluster. For an operator: compare each spki-sha256 with \
             what the node itself\n# prints (`twinkeepd identity`), then `twinkeep operator \
             approve --key FILE --name YOU THIS-FILE`.\norder = \"{KIND}\"\n"
        );
        for (name, file) in &self.0 {
            text += &format!("\n[nodes.\"{name}\"]\n");
            text.extend(file.to_text().split_inclusive('\n').skip_while(|l| l.starts_with('#')));
        }
        text
    }

    /// Returns the orders by node name.
    #[must_use]
    pub fn nodes(&self) -> &BTreeMap<String, OrderFile> {
        &self.0
    }

    /// Returns the first order, whose cluster, incarnation and expiry apply to all.
    #[must_use]
    pub fn first(&self) -> &AdmissionOrder {
        self.0.values().next().expect("`new` refuses an empty list").order()
    }

    /// Returns the node whose order an approval signs under an operator's key. The cluster verifies
    /// it again.
    #[must_use]
    pub fn approved_node(&self, approval: &Approval, signing_key: &[u8; 32]) -> Option<&str> {
        let key = UnparsedPublicKey::new(&ED25519, signing_key);
        let signs = |file: &OrderFile| key.verify(&file.order().message(), &approval.signature);
        self.0.iter().find(|(_, file)| signs(file).is_ok()).map(|(name, _)| name.as_str())
    }
}

/// Shows every signed field.
impl fmt::Display for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AdmissionOrder { cluster, incarnation, expires_ms, .. } = self.first();
        writeln!(f, "cluster      {cluster}, incarnation {incarnation}")?;
        for (name, file) in &self.0 {
            let AdmissionOrder { spki_sha256, role, zone, .. } = file.order();
            let key = hex::encode(spki_sha256);
            writeln!(f, "node's key   {key}  {role} in zone {zone} ({name})")?;
        }
        write!(f, "expires      {}", date_time(*expires_ms).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const GOLDEN: &str = include_str!("node_list.golden");

    #[test]
    fn format_is_stable_and_every_signed_field_is_shown() {
        let list = NodeList::parse(GOLDEN).unwrap();
        assert_eq!(list.to_text(), GOLDEN);
        assert!(NodeList::is_one(GOLDEN) && !NodeList::is_one(&list.0["w"].to_text()));
        let key = |name: &str| hex::encode(list.0[name].order().spki_sha256);
        let shown = format!(
            "cluster      clu-10101010101010101010101010101010, incarnation 1\nnode's key   {}  \
             data in zone b (b1)\nnode's key   {}  witness in zone w (w)\nexpires      \
             2027-01-15T08:00:00Z",
            key("b1"),
            key("w")
        );
        assert_eq!(list.to_string(), shown);
        assert_eq!(NodeList::parse(&GOLDEN.replace('\n', "\r\n")).unwrap().to_string(), shown);
    }

    #[test]
    fn list_that_would_mislead_an_operator_is_refused() {
        for (from, to, problem) in [
            ("clu-10", "clu-11", "b1 and w differ"),
            ("incarnation = 1", "incarnation = 2", "b1 and w differ"),
            ("2027", "2028", "b1 and w differ"),
            ("\"b1\"", "\"\\u001b[2J\"", "a node's name"),
            ("\"data\"", "\"leader\"", "b1: role"),
        ] {
            let error = NodeList::parse(&GOLDEN.replacen(from, to, 1)).unwrap_err().to_string();
            assert!(error.contains(problem), "{to}: {error}");
        }
        let mut nodes = NodeList::parse(GOLDEN).unwrap().0;
        nodes.insert("b2".to_owned(), nodes["b1"].clone());
        assert!(NodeList::new(nodes).unwrap_err().to_string().contains("same key"));
        NodeList::new(BTreeMap::new()).unwrap_err();
    }

    #[test]
    fn approval_counts_for_one_node_under_one_key() {
        let list = NodeList::parse(GOLDEN).unwrap();
        let [ann, bob] = [1, 2].map(|n| Ed25519KeyPair::from_seed_unchecked(&[n; 32]).unwrap());
        let signature = ann.sign(&list.0["w"].order().message()).as_ref().try_into().unwrap();
        let approval = Approval { operator: "ann".parse().unwrap(), signature };
        for (key, node) in [(ann, Some("w")), (bob, None)] {
            let key = key.public_key().as_ref().try_into().unwrap();
            assert_eq!(list.approved_node(&approval, key), node);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn edited_list_is_refused_or_round_trips(at in 0..GOLDEN.len(), edit in "[ -~\n]{0,2}") {
            if let Ok(list) = NodeList::parse(&[&GOLDEN[..at], &edit, &GOLDEN[at + 1..]].concat()) {
                prop_assert_eq!(NodeList::parse(&list.to_text()).ok(), Some(list));
            }
        }
    }
}
