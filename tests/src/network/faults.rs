//! Network faults: packet filters in the router that drop silently.

use std::io::Write as _;
use std::process::Stdio;

use anyhow::{Context, ensure};

use super::namespace::{Namespace, output_of};
use super::subnet;

/// Deletes the router's table of faults. Declaring it first makes this work if it does not exist.
const CLEAR: &str = "table inet faults\ndelete table inet faults\n";

/// Which packets are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault<'a> {
    /// All to and from a zone. Its nodes still reach each other.
    Silent(&'a str),
    /// Those between a zone and all other nodes. Clients still reach it.
    Isolated(&'a str),
    /// Those between two zones. Both stay reachable from elsewhere.
    Cut(&'a str, &'a str),
    /// Those from the first zone to the second. The other direction works.
    OneWay(&'a str, &'a str),
    /// Those between two zones that are longer than this many bytes, as in an MTU black hole.
    LargerThan(&'a str, &'a str, u16),
    /// This percentage of those between two zones, at random.
    Loss(&'a str, &'a str, u8),
    /// Those between two zones that exceed this many bytes a second in their direction.
    Throttle(&'a str, &'a str, u32),
}

impl Fault<'_> {
    fn rules(self) -> anyhow::Result<Vec<String>> {
        let way =
            |from, to| anyhow::Ok(format!("ip saddr {} ip daddr {}", subnet(from)?, subnet(to)?));
        let both = |one, other, condition: &str| {
            anyhow::Ok(vec![way(one, other)? + condition, way(other, one)? + condition])
        };
        Ok(match self {
            Self::Silent(zone) => {
                let net = subnet(zone)?;
                vec![format!("ip saddr {net}"), format!("ip daddr {net}")]
            }
            Self::Isolated(zone) => {
                let (net, clients) = (subnet(zone)?, subnet("clients")?);
                vec![
                    format!("ip saddr {net} ip daddr != {clients}"),
                    format!("ip saddr != {clients} ip daddr {net}"),
                ]
            }
            Self::Cut(one, other) => both(one, other, "")?,
            Self::OneWay(from, to) => vec![way(from, to)?],
            // With segmentation offload, the router sees several segments as one packet. A limit
            // above the sender's segment size therefore drops more than a real link would.
            Self::LargerThan(one, other, bytes) => {
                both(one, other, &format!(" meta length > {bytes}"))?
            }
            Self::Loss(one, other, percent) => {
                both(one, other, &format!(" numgen random mod 100 < {percent}"))?
            }
            Self::Throttle(one, other, bytes) => {
                both(one, other, &format!(" limit rate over {bytes} bytes/second"))?
            }
        })
    }

    fn table(self) -> anyhow::Result<String> {
        let rules: Vec<_> = self.rules()?.into_iter().map(|rule| rule + " counter drop").collect();
        Ok(format!(
            "{CLEAR}table inet faults {{\n chain forward {{\n  type filter hook forward priority \
             0; policy accept;\n  {}\n }}\n}}\n",
            rules.join("\n  ")
        ))
    }
}

/// Injects a fault, and replaces the previous one.
pub(super) fn inject(router: &Namespace, fault: Fault<'_>) -> anyhow::Result<()> {
    nft(router, &fault.table()?)
}

/// Ends the fault and returns how many packets it dropped.
pub(super) fn heal(router: &Namespace) -> anyhow::Result<u64> {
    // Lists the whole ruleset, because the table may not exist.
    let listed = output_of(router.command("nft").args(["list", "ruleset"]))?;
    nft(router, CLEAR)?;
    Ok(dropped(&listed))
}

/// Adds up the counters of a table as `nft list` prints it.
fn dropped(listed: &str) -> u64 {
    let drops = listed.lines().filter(|rule| rule.ends_with(" drop"));
    let counts = drops.filter_map(|rule| rule.split("packets ").nth(1));
    counts.filter_map(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).sum()
}

fn nft(router: &Namespace, script: &str) -> anyhow::Result<()> {
    let mut command = router.command("nft");
    let mut child = command
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run nft: `scripts/setup test` installs it")?;
    // Dropped at the end of the statement, which closes it.
    child.stdin.take().context("nft has no standard input")?.write_all(script.as_bytes())?;
    let output = child.wait_with_output()?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "nft refused the packet filters: {}", complaint.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_zone_neither_sends_nor_receives_and_a_cut_leaves_the_witness_alone() {
        let silent = Fault::Silent("a").table().unwrap();
        assert!(silent.contains("ip saddr 10.66.1.0/24 counter drop"), "{silent}");
        assert!(silent.contains("ip daddr 10.66.1.0/24 counter drop"), "{silent}");
        let cut = Fault::Cut("a", "b").table().unwrap();
        assert!(cut.contains("ip saddr 10.66.1.0/24 ip daddr 10.66.2.0/24 counter drop"), "{cut}");
        assert!(cut.contains("ip saddr 10.66.2.0/24 ip daddr 10.66.1.0/24 counter drop"), "{cut}");
        assert!(!cut.contains("10.66.3.0"), "{cut}");
        assert!(Fault::Silent("c").table().is_err());
    }

    #[test]
    fn dropped_packets_of_both_directions_are_added_up() {
        let listed = "ip saddr 10.66.1.0/24 counter packets 12 bytes 700 drop\nip daddr \
                      10.66.1.0/24 counter packets 3 bytes 180 drop\n";
        assert_eq!(dropped(listed), 15);
        assert_eq!(dropped(""), 0);
    }
}
