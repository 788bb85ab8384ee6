//! The memory budgets and HTTP/2 limits of the listeners, blocked logs, and the systemd units.
//! Most checks are in `tests/python/listeners`.

use anyhow::{Context as _, Result, ensure};
use twinkeep_testkit::tier::sized;
use twinkeep_tests::{Cluster, in_private_network, tools};

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/listeners");

async fn run(checks: &str) -> Result<()> {
    let python = format!("'{}'", tools()?.join("venv/bin/python").display());
    if !in_private_network(&[&python])? {
        return Ok(());
    }
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let node = cluster.node("a1")?;
    let https = node.https_address.context("no HTTPS address")?;
    let (grpc, peer, count) = (node.client_address, node.peer_address, sized(6_000, 20_000));
    let metrics = node.metrics_address;
    let values =
        format!("GRPC={grpc} HTTPS={https} PEER={peer} METRICS={metrics} SIGNATURES={count}");
    let ran = cluster.shell(&format!("ulimit -n 4096; {values} {python} -B '{SUITE}' {checks}"))?;
    print!("{}", ran.out);
    ensure!(ran.code == 0, "{}", ran.err);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_without_a_credential_take_little_memory_and_fail_no_call() -> Result<()> {
    run("senders_without_a_credential agent_with_senders_without_a_credential").await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_without_a_valid_credential_get_their_responses_and_keep_their_connection()
-> Result<()> {
    run("large_calls_with_an_invalid_token health_checks_beside_a_watch").await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_logins_do_not_wait_for_stalled_uploads() -> Result<()> {
    run("logins_beside_stalled_uploads").await
}

#[tokio::test(flavor = "multi_thread")]
async fn large_first_calls_succeed_beside_a_flood_that_names_their_access_key() -> Result<()> {
    run("large_first_calls_beside_a_flood_that_names_their_access_key").await
}

/// 74 KiB of valid calls whose responses were not read used to hold 765 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_are_charged_on_every_front_end() -> Result<()> {
    run("unread_responses").await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_charged_by_their_decoded_size() -> Result<()> {
    run("decoded_requests").await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_greedy_tenant_stays_within_its_share_and_fails_no_other_call() -> Result<()> {
    run("greedy_tenant").await
}

#[tokio::test(flavor = "multi_thread")]
async fn small_frames_without_a_credential_take_little_memory() -> Result<()> {
    run("small_frames").await
}

#[tokio::test(flavor = "multi_thread")]
async fn large_calls_wait_for_memory_and_expired_calls_close_no_connection() -> Result<()> {
    run("many_large_calls calls_that_expire_during_a_pause requests_that_are_reset_during_a_pause")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_with_thousands_of_queued_signatures_gets_backpressure() -> Result<()> {
    run("queued_signatures").await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_and_agent_serve_and_stop_while_their_logs_are_blocked() -> Result<()> {
    run("agent_with_a_blocked_log node_with_a_blocked_log").await
}

#[test]
fn systemd_units_filter_system_calls() -> Result<()> {
    for unit in ["twinkeepd", "twinkeep-agent@", "twinkeep-renew"] {
        let path = format!("{}/../deploy/systemd/{unit}.service", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path)?;
        for wanted in [
            "RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX",
            "RestrictNamespaces=yes",
            "SystemCallArchitectures=native",
            "SystemCallErrorNumber=EPERM",
            "SystemCallFilter=~@clock @cpu-emulation @debug @module @mount @obsolete @raw-io \
             @reboot @swap",
        ] {
            ensure!(text.lines().any(|line| line == wanted), "{unit} lacks {wanted}");
        }
    }
    Ok(())
}
