//! `twinkeep unseal` and `twinkeep seal`. Shares and passphrases are read without echo or from a
//! file.

use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::join_all;
use serde::Serialize;
use twinkeep_client::{Client, Fault, v1};
use twinkeep_console::formats::unseal_secret::{Secret, may_have_pins};
use twinkeep_keyring::recovery_file;
use twinkeep_pki::certificate::SpkiSha256;
use twinkeep_proto::local::v1::{self as local, unseal_request};

use crate::context::Context;
use crate::service::status::named_address;
use crate::system::admin_socket;
use crate::ui::exit::Advice;
use crate::ui::output::{Show, columns, plain, said, show};
use crate::ui::prompt::read_lines;

/// How long a sealed node has to report its id.
const IDENTIFY_LIMIT: Duration = Duration::from_secs(2);

/// An address and the result of calling it.
type CallResult = (String, Result<String, twinkeep_client::Error>);

/// Unseals.
#[derive(Debug, clap::Args)]
pub(crate) struct Unseal {
    /// Nodes to unseal, as `address:port`. Default: all configured nodes.
    #[arg(value_parser = address)]
    nodes: Vec<String>,
    /// File with the share or passphrase. Default: standard input, or a terminal prompt. If the
    /// file has `# node-key` lines, the share is sent only to nodes with those keys.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Send only to a node with this key, or with a key in the share file: the SHA-256 of the
    /// public key in its `node.pem`. Can be repeated.
    #[arg(
        long = "node-key",
        value_name = "HEX",
        value_parser = node_key,
        conflicts_with = "socket"
    )]
    node_keys: Vec<SpkiSha256>,
    /// Discard the shares submitted so far, without submitting a new one.
    #[arg(long, conflicts_with = "from")]
    forget: bool,
    /// Unseal through the node's local socket, `admin.sock` in its data directory. Use this when
    /// the node's endpoint has no valid certificate.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "forget"])]
    socket: Option<PathBuf>,
}

/// Seals.
#[derive(Debug, clap::Args)]
pub(crate) struct Seal {
    /// Nodes to seal, `address:port`.
    #[arg(required_unless_present = "all", value_parser = address)]
    nodes: Vec<String>,
    /// Discover and seal every data node, which stops all service. Fails unless all are sealed.
    #[arg(long, conflicts_with = "nodes", requires = "yes")]
    all: bool,
    /// Confirm `--all`.
    #[arg(long)]
    yes: bool,
}

fn address(text: &str) -> Result<String, &'static str> {
    let port = text.trim_end_matches('/').rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    if matches!(port, Some(Ok(_))) { Ok(text.to_owned()) } else { Err("expected ADDRESS:PORT") }
}

fn node_key(text: &str) -> Result<SpkiSha256, &'static str> {
    let mut key = [0; 32];
    hex::decode_to_slice(text.trim(), &mut key).map_err(|_| "expected 64 hex digits")?;
    Ok(key)
}

impl Unseal {
    /// Sends the share or passphrase to each node.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        if let Some(socket) = &self.socket {
            return unseal_at(context, socket, read_secret(self.from)?).await;
        }
        let connect =
            |keys: &[SpkiSha256]| context.connect_with((!keys.is_empty()).then(|| keys.to_vec()));
        // A wrong context is reported before anybody types a share.
        if self.from.is_none() && io::stdin().is_terminal() {
            connect(&self.node_keys)?;
        }
        let mut keys = self.node_keys;
        let request = if self.forget {
            v1::UnsealRequest { forget_shares: true, ..Default::default() }
        } else {
            let secret = read_secret(self.from)?;
            keys.extend(&secret.pins);
            secret.request()
        };
        let (client, configured) = connect(&keys)?;
        let nodes = if self.nodes.is_empty() { configured } else { self.nodes };
        let call = async |node: Client| {
            let response = node.unseal(request.clone()).await?;
            Ok(match response.sealed {
                true => format!("{} of {} shares", response.shares_given, response.shares_needed),
                false => "unsealed".to_owned(),
            })
        };
        let unsealed = report(context, each(&client, &nodes, call).await?);
        let unsealed = advise(unsealed, is_not_pinned, NOT_PINNED);
        advise(unsealed, is_not_connected, NOT_CONNECTED)
    }
}

/// Adds `advice` to an error that matches `is_of_kind`.
fn advise(
    done: anyhow::Result<()>,
    is_of_kind: fn(&anyhow::Error) -> bool,
    advice: Advice,
) -> anyhow::Result<()> {
    done.map_err(|error| if is_of_kind(&error) { error.context(advice) } else { error })
}

/// The advice for an endpoint whose key is not pinned.
const NOT_PINNED: Advice = Advice {
    what: "nothing was sent to an endpoint whose key is not pinned",
    hint: "if the node joined after the share was issued, get its key on its host with `openssl \
           x509 -in node.pem -noout -pubkey | openssl pkey -pubin -outform DER | sha256sum` and \
           pass it with `--node-key`, or run `twinkeep unseal --socket <data \
           directory>/admin.sock` there",
};

fn is_not_pinned(error: &anyhow::Error) -> bool {
    error.chain().find_map(|cause| cause.downcast_ref()).is_some_and(is_unpinned_endpoint)
}

fn is_unpinned_endpoint(error: &twinkeep_client::Error) -> bool {
    use twinkeep_client::Error::CertificateRefused;
    matches!(error, CertificateRefused { refusal, .. } if refusal.fault == Fault::NotPinned)
}

/// The advice for a node that accepts no connection.
const NOT_CONNECTED: Advice = Advice {
    what: "no node accepts connections at this address",
    hint: "check the address. If the node just started, retry in a few seconds. Otherwise it is \
           not running, or it is sealed and has no valid endpoint certificate; in that case run \
           `twinkeep unseal --socket <data directory>/admin.sock` on its host, as its user",
};

/// Whether the call never reached a node. A node that responds gives a reason.
fn is_not_connected(error: &anyhow::Error) -> bool {
    use twinkeep_client::{Error, Outcome};
    let called = error.chain().find_map(|cause| cause.downcast_ref::<Error>());
    called.is_some_and(|error| {
        matches!(error, Error::Unavailable { outcome: Outcome::NotDone, .. })
            && error.reason().is_none()
    })
}

/// Sends the share or passphrase over a node's admin socket.
async fn unseal_at(context: &Context, socket: &Path, given: Secret) -> anyhow::Result<()> {
    let secret = match given.share() {
        Some(share) => unseal_request::Secret::Share(share.to_owned()),
        None => unseal_request::Secret::Passphrase(given.first_line().to_owned()),
    };
    let channel = admin_socket::connect(socket).await?;
    let request = local::UnsealRequest { secret: Some(secret) };
    let response =
        local::local_service_client::LocalServiceClient::new(channel).unseal(request).await;
    let response = response.map_err(|status| anyhow::anyhow!("{}", status.message()))?.into_inner();
    said(
        context.format(),
        match response.sealed {
            true => format!("{} of {} shares", response.shares_given, response.shares_needed),
            false => "unsealed".to_owned(),
        },
    )
}

impl Seal {
    /// Seals each node.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, configured) = context.connect()?;
        let mut nodes = if self.all { configured } else { self.nodes };
        let listed = if self.all { data_nodes(&client).await } else { Ok(Vec::new()) };
        // The configured nodes are sealed even if the others cannot be found.
        let members = listed.as_deref().unwrap_or_default();
        for (_, place) in members {
            if !nodes.contains(&place.client_address) {
                nodes.push(place.client_address.clone());
            }
        }
        let mut results = each(&client, &nodes, seal_node).await?;
        let names: Vec<_> = members
            .iter()
            .filter(|(_, place)| {
                results.iter().any(|(at, result)| *at == place.client_address && result.is_err())
            })
            .filter_map(|(_, place)| named_address(place))
            .filter(|name| !nodes.contains(name))
            .collect();
        let by_name = each(&client, &names, seal_node).await.unwrap_or_default();
        results.extend(by_name.into_iter().filter(|(_, result)| result.is_ok()));
        // Nodes are identified afterwards, so that a slow node cannot delay sealing the others.
        if self.all && results.len() > members.len() {
            let ids = join_all(results.iter().map(|result| sealed_id(&client, result))).await;
            results = one_per_node(results, &ids, members);
        }
        advise(report(context, results), is_unreachable, MAY_BE_UNSEALED)?;
        listed.map(drop).context(
            "the members could not be listed, so nodes that are not configured may still be \
             unsealed",
        )
    }
}

async fn seal_node(node: Client) -> Result<String, twinkeep_client::Error> {
    node.seal(v1::SealRequest::default()).await?;
    Ok("sealed".to_owned())
}

/// Returns the id of the node that a call sealed, if the node confirms that it is sealed.
async fn sealed_id(client: &Client, (address, result): &CallResult) -> Option<u64> {
    result.as_ref().ok()?;
    let node = client.at(address)?.any_state().with_deadline(IDENTIFY_LIMIT);
    let status = node.get_status(v1::GetStatusRequest::default()).await.ok()?;
    status.sealed.then_some(status.node_id)
}

/// Merges the results of nodes that were called at several addresses. `sealed` has the
/// [`sealed_id`] of each result.
fn one_per_node(
    results: Vec<CallResult>,
    sealed: &[Option<u64>],
    members: &[(u64, v1::Placement)],
) -> Vec<CallResult> {
    let owner = |address: &str| {
        let member = members.iter().find(|(_, place)| {
            place.client_address == address || named_address(place).as_deref() == Some(address)
        });
        member.map(|(id, _)| *id)
    };
    // If a node responds at another member's address, a failure could belong to any node.
    let is_outdated = results
        .iter()
        .zip(sealed)
        .any(|((address, _), id)| owner(address).zip(*id).is_some_and(|(owner, id)| owner != id));
    if is_outdated {
        return results;
    }
    let (mut shown, mut merged) = (Vec::new(), Vec::new());
    for ((address, result), id) in results.into_iter().zip(sealed) {
        let id = if result.is_ok() { *id } else { owner(&address) };
        let is_redundant = shown.contains(&id) || (result.is_err() && sealed.contains(&id));
        if id.is_none() || !is_redundant {
            shown.push(id);
            merged.push((address, result));
        }
    }
    merged
}

/// Returns the id and placement of each data node.
async fn data_nodes(client: &Client) -> Result<Vec<(u64, v1::Placement)>, twinkeep_client::Error> {
    let members = client.list_members(v1::ListMembersRequest::default()).await?.members;
    let is_data = |member: &v1::Member| {
        member.role() == v1::NodeRole::Data && member.standing() != v1::Standing::Removed
    };
    Ok(members
        .into_iter()
        .filter(is_data)
        .filter_map(|member| Some((member.node_id, member.placement?)))
        .collect())
}

/// The hint for a node that the seal request did not reach.
const MAY_BE_UNSEALED: Advice = Advice {
    what: "an unreachable node may still be serving",
    hint: "retry, and power off any node that still does not report `sealed`",
};

fn is_unreachable(error: &anyhow::Error) -> bool {
    error.chain().find_map(|cause| cause.downcast_ref()).is_some_and(is_unavailable)
}

fn is_unavailable(error: &twinkeep_client::Error) -> bool {
    use twinkeep_client::Error;
    matches!(error, Error::Unavailable { .. } | Error::DeadlineExceeded { .. })
}

/// Calls all nodes in parallel.
async fn each(
    client: &Client,
    nodes: &[String],
    call: impl AsyncFn(Client) -> Result<String, twinkeep_client::Error>,
) -> anyhow::Result<Vec<CallResult>> {
    let client = client.any_state();
    let calls = nodes.iter().map(async |address| {
        let node =
            client.at(address).with_context(|| format!("`{address}` is not a valid address"))?;
        anyhow::Ok((address.clone(), call(node).await))
    });
    join_all(calls).await.into_iter().collect()
}

/// Prints the results, and fails if any call failed.
fn report(context: &Context, results: Vec<CallResult>) -> anyhow::Result<()> {
    let mut failed = None;
    let mut shown = Vec::new();
    for (node, result) in results {
        let (outcome, error) = match result {
            Ok(outcome) => (Some(outcome), None),
            Err(error) => {
                let text = error.to_string();
                // One that was not reached matters most: nobody knows what it does.
                if !failed.as_ref().is_some_and(is_unavailable) {
                    failed = Some(error);
                }
                (None, Some(text))
            }
        };
        shown.push(NodeResult { node, outcome, error });
    }
    show(context.format(), &NodeResults { nodes: shown })?;
    match failed {
        Some(error) => {
            Err(anyhow::Error::from(error).context("the operation failed on some nodes"))
        }
        None => Ok(()),
    }
}

#[derive(Debug, Serialize)]
struct NodeResults {
    nodes: Vec<NodeResult>,
}

#[derive(Debug, Serialize)]
struct NodeResult {
    node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Show for NodeResults {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let text = |result: &NodeResult| result.outcome.clone().or_else(|| result.error.clone());
        let row =
            |result: &NodeResult| [result.node.clone(), plain(&text(result).unwrap_or_default())];
        columns(out, ["NODE", "RESULT"], &self.nodes.iter().map(row).collect::<Vec<_>>())
    }
}

fn read_secret(path: Option<PathBuf>) -> anyhow::Result<Secret> {
    let has_more = |line: &str| may_have_pins(line) || recovery_file::is_encrypted(line);
    let text = read_lines(path, "share or passphrase", has_more)?;
    let text = recovery_file::open(text, None).context("cannot read the share")?;
    Secret::parse(text).map_err(anyhow::Error::msg)
}

#[cfg(test)]
mod tests {
    use twinkeep_client::{Error, Outcome};

    use twinkeep_client::Detail;

    use super::*;

    #[test]
    fn socket_is_suggested_only_if_no_node_was_reached() {
        let suggests = |message: Detail, outcome| {
            is_not_connected(&Error::Unavailable { message, attempts: 1, outcome }.into())
        };
        assert!(suggests("any wording of the operating system".into(), Outcome::NotDone));
        let hsm = Detail::from("login refused").with_reason(v1::ErrorReason::HsmUnavailable);
        assert!(!suggests(hsm, Outcome::NotDone));
        assert!(!suggests("the stream was refused".into(), Outcome::Unknown));
    }

    #[test]
    fn each_node_is_listed_once_and_no_unsealed_node_is_hidden() {
        let members = [1, 2].map(|id| {
            let (client_address, peer_host) = (format!("10.0.0.{id}:7"), format!("n{id}"));
            (id, v1::Placement { client_address, peer_host, ..Default::default() })
        });
        let listed = |sealed: [Option<u64>; 4]| -> Vec<String> {
            let addresses = ["n1:7", "10.0.0.1:7", "10.0.0.2:7", "n2:7"].map(str::to_owned);
            let error = || twinkeep_client::Error::Denied("".into());
            let results = sealed.map(|id| id.map(|_| String::new()).ok_or_else(error));
            let merged =
                one_per_node(addresses.into_iter().zip(results).collect(), &sealed, &members);
            merged.into_iter().map(|(address, _)| address).collect()
        };
        assert_eq!(listed([Some(1), Some(1), None, Some(2)]), ["n1:7", "n2:7"], "node 2 moved");
        assert_eq!(
            listed([Some(1), Some(1), None, None]),
            ["n1:7", "10.0.0.2:7"],
            "node 2 is down"
        );
        assert_eq!(listed([Some(2), Some(2), None, None]).len(), 4, "exchanged addresses");
    }

    fn refused(message: &str) -> anyhow::Error {
        anyhow::Error::from(twinkeep_client::Error::Unavailable {
            message: message.into(),
            attempts: 1,
            outcome: twinkeep_client::Outcome::NotDone,
        })
    }

    #[test]
    fn unreachable_node_is_distinguished_from_a_refusal() {
        assert!(is_unreachable(&refused("nobody answers").context("not every node did it")));
        assert!(!is_unreachable(&twinkeep_client::Error::Denied("no role".into()).into()));
    }

    #[test]
    fn empty_secret_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("share");
        std::fs::write(&path, "\n").unwrap();
        assert!(read_secret(Some(path)).is_err());
    }

    #[test]
    fn pins_are_read_with_the_share_and_passphrases_keep_their_comment_sign() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            read_secret(Some(file.path().to_owned()))
        };
        let pin = format!("# node-key 1 {}\n", "07".repeat(32));
        for (start, share) in [
            ("tkshare1qq\r\nmore\n", Some("tkshare1qq")),
            ("\n# Ann\ntkshare1qq\n", Some("tkshare1qq")),
            ("Ann: tkshare1qq\n", None),
        ] {
            let secret = read(&format!("{start}{pin}")).unwrap();
            assert_eq!(secret.share(), share, "{start}");
            assert_eq!(secret.pins, [[7; 32]], "{start}");
        }
        let secret = read("#pass # word \nmore").unwrap();
        assert_eq!((secret.share(), secret.first_line()), (None, "#pass # word"));
        let refused = read("tkshare1qq\n# node-key 1 07").err().unwrap();
        assert!(format!("{refused:#}").contains("line 2 is not a valid pin"), "{refused:#}");
    }

    #[test]
    fn file_that_is_not_a_share_is_not_sent() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        for other in [
            "# public key: age1qqq\nAGE-SECRET-KEY-1QQQ\n",
            "AGE-SECRET-KEY-1QQQ\n",
            "-----BEGIN PRIVATE KEY-----\nQQQQ\n",
        ] {
            std::fs::write(&path, other).unwrap();
            let refused = read_secret(Some(path.clone())).err().unwrap().to_string();
            assert!(refused.contains("tkshare1") && !refused.contains("QQQ"), "{refused}");
        }
    }
}
