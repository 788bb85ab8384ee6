//! Creates the tenant's instances, credential and resources.

use std::sync::{Arc, OnceLock};

use anyhow::Context;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use twinkeep_client::{Client, v1};

use super::events::{Ack, Change, Resource, Write};
use super::logins::{ROLE, create_role};
use super::{RELEASED, SECRET, Shared, TENANT, Target, audit, reader, secret_value};
use crate::experiment::Experiment;
use crate::history::{Event, Recorder};
use crate::testbed::CALLERS;
use crate::wire::shell;

/// Runs the cluster admin's commands.
pub(super) fn configure(experiment: &Experiment, runtime: &Handle) -> anyhow::Result<()> {
    let steps = [
        format!(
            "twinkeep instance create {TENANT}
             twinkeep instance create {RELEASED} --keys 1
             twinkeep access issue-certificate {TENANT} --out {TENANT}
             mv {TENANT}/{TENANT}.* {CALLERS}
             twinkeep access grant {TENANT} \
                 --role ADMIN --role KEY_ADMIN --role KEY_USER --role AUDITOR --cluster-wide"
        ),
        format!(
            "twinkeep access put-policy --caller {TENANT} --instance {TENANT} \
                 --template secret-admin
             twinkeep access grant {ROLE} --role KEY_USER --instance {TENANT}
             twinkeep instance audit enable {TENANT} --bucket file://{} --interval 5s",
            audit::bucket().display()
        ),
    ];
    for step in steps {
        shell(&format!("export TWINKEEP_CONFIG=admin.toml\n{step}"))?;
        // The next client may ask any node.
        runtime.block_on(experiment.until_healthy()).map_err(anyhow::Error::msg)?;
    }
    Ok(())
}

/// Creates the login role, the keys and the secret, and records the initial states. Each has
/// version 1.
pub(super) async fn create(client: &Client, history: Arc<Recorder>) -> anyhow::Result<Shared> {
    create_role(client).await?;
    let mut targets = Vec::new();
    for resource in Resource::ALL {
        let sent = history.now();
        let key_id = match resource {
            Resource::Secret => create_secret(client).await.map(|()| String::new())?,
            _ => create_key(client, resource).await?,
        };
        let state_index = client.state_index();
        let target = Target {
            resource,
            key_id,
            acked_index: state_index.into(),
            ciphertexts: Mutex::default(),
        };
        let state = reader::describe(client, &target, state_index).await?;
        history.add(&Event::Write(Write {
            resource,
            change: Change::Create,
            sent,
            returned: history.now(),
            attempts: 1,
            result: Ok(Ack { state, state_index, effective_everywhere: false }),
        }));
        targets.push(target);
    }
    Ok(Shared { history, targets, created_index: client.state_index(), deadline: OnceLock::new() })
}

async fn create_key(client: &Client, resource: Resource) -> anyhow::Result<String> {
    let choice = Some(v1::when_stale::Choice::FailClosed(v1::FailClosed {}));
    let request = v1::CreateKeyRequest {
        instance_id: if resource == Resource::Instance { RELEASED } else { TENANT }.to_owned(),
        spec: v1::KeySpec::Aes256.into(),
        when_stale: (!resource.has_grace()).then_some(v1::WhenStale { choice }),
        ..Default::default()
    };
    Ok(client.create_key(request).await?.key.context("the response has no key")?.key_id)
}

async fn create_secret(client: &Client) -> anyhow::Result<()> {
    let request = v1::CreateSecretRequest {
        name: SECRET.to_owned(),
        instance_id: TENANT.to_owned(),
        value: secret_value(1),
        ..Default::default()
    };
    client.create_secret(request).await?;
    Ok(())
}
