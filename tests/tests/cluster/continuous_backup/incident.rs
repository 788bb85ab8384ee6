//! A cluster that is restored several times on a1, and resumes its backup to the same bucket.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE, LOCAL_FOLDER, Verified};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, Ran, eventually, unix_ms};

use super::review::Review;
use super::{now, objects_with, start_restored};

pub(super) const UNDO_TRUST: &str = "--undo-trust-changes";
pub(super) const SEVERAL_HISTORIES: &str = "several histories";

pub(super) struct Incident {
    pub(super) cluster: Cluster,
    /// A `--bundle` flag for each root key so far.
    pub(super) bundles: Vec<String>,
    /// The last incarnation that wrote to the bucket.
    pub(super) incarnation: u64,
    /// Defines the shell commands `a1` and `admin`, which call only a1.
    functions: String,
}

impl Incident {
    /// Starts the backup in incarnation 1.
    pub(super) fn new(cluster: Cluster) -> anyhow::Result<Self> {
        Self::without_backup(cluster)?.enable_backup()
    }

    /// Starts the backup in incarnation 2, which has one node and so needs less CPU.
    pub(super) async fn on_one_node() -> anyhow::Result<Self> {
        Self::shrink(Cluster::small().await?)
    }

    /// As [`Incident::on_one_node`], with the state of a running cluster.
    pub(super) fn shrink(cluster: Cluster) -> anyhow::Result<Self> {
        let mut incident = Self::without_backup(cluster)?;
        eventually(|| incident.run("a1 key describe $KEY; a1 backup save dev.snapshot"))?;
        incident.cluster.kill(incident.cluster.nodes())?;
        incident.restore_file("dev.snapshot")?;
        start_restored(&incident.cluster)?;
        incident.incarnation += 1;
        incident.enable_backup()
    }

    fn without_backup(cluster: Cluster) -> anyhow::Result<Self> {
        let functions = format!(
            r#"a1() {{ twinkeep --endpoint {} --timeout 60 "$@"; }}
               admin() {{ a1 --as admin "$@"; }}"#,
            cluster.node("a1")?.client_address
        );
        Ok(Self { cluster, bundles: vec![FIRST_BUNDLE.to_owned()], incarnation: 1, functions })
    }

    fn enable_backup(self) -> anyhow::Result<Self> {
        // With a recorded admin credential, no restore needs --admin-out.
        eventually(|| self.run("admin access create-token admin -o admin.token"))?;
        self.backup().enable()?;
        Ok(self)
    }

    pub(super) fn backup(&self) -> Backup<'_> {
        Backup::local(&self.cluster)
    }

    /// Runs a script that has to succeed, and returns its trimmed output.
    pub(super) fn run(&self, script: &str) -> anyhow::Result<String> {
        Ok(self.cluster.succeeds(&format!("{}\n{script}", self.functions))?.trim().to_owned())
    }

    pub(super) fn json(&self, command: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{command} --output json"))?)?)
    }

    /// Runs a command until it succeeds, and returns a field at any depth of its output.
    pub(super) fn field(&self, command: &str, name: &str) -> anyhow::Result<String> {
        let json = eventually(|| self.json(command))?;
        let found = find(&json, name).with_context(|| format!("no {name} in {json}"))?;
        Ok(found.as_str().map_or_else(|| found.to_string(), str::to_owned))
    }

    /// Returns the flag that restores the present state.
    pub(super) fn until_now(&self) -> anyhow::Result<String> {
        Ok(format!("--until {}", now(&self.cluster)?))
    }

    pub(super) fn create_key(&self) -> anyhow::Result<String> {
        self.field("a1 key create", "key_id")
    }

    pub(super) fn create_token(&self, file: &str) -> anyhow::Result<String> {
        self.field(&format!("admin access create-token app -o {file}"), "id")
    }

    /// Adds an issuer with a new key, and writes a JWT of that key to `file`.
    pub(super) fn add_issuer(&self, name: &str, file: &str) -> anyhow::Result<()> {
        self.run(&format!(
            r#"url() {{ basenc --base64url -w0 | tr -d =; }}
               openssl genpkey -algorithm ed25519 -out jwt.key
               public=$(openssl pkey -in jwt.key -pubout -outform DER | tail -c32 | url)
               printf '{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"%s"}}]}}' $public >jwks.json
               claims=$(printf '{{"iss":"{name}","aud":"kms","sub":"ci","exp":9999999999}}' | url)
               printf %s.%s $(printf '{{"alg":"EdDSA"}}' | url) $claims >signed
               printf %s.%s $(<signed) \
                   $(openssl pkeyutl -sign -rawin -inkey jwt.key -in signed | url) >{file}
               admin access put-jwt-issuer {name} --issuer {name} --audience kms \
                   --jwks-file jwks.json --claim sub=ci --caller app"#
        ))
        .map(drop)
    }

    /// Tells whether a script succeeds. Any exit code other than 0 and `refusal` is an error.
    pub(super) fn is_accepted(&self, script: &str, refusal: i32) -> anyhow::Result<bool> {
        eventually(|| {
            let ran = self.cluster.shell(&format!("{}\n{script}", self.functions))?;
            ensure!(ran.code == 0 || ran.code == refusal, "`{script}`: {ran:?}");
            Ok(ran.code == 0)
        })
    }

    pub(super) fn encrypts(&self, key: &str) -> anyhow::Result<bool> {
        self.is_accepted(&format!("a1 crypto encrypt --key {key} --base64 <<<text"), 4)
    }

    pub(super) fn signs_in(&self, token_file: &str) -> anyhow::Result<bool> {
        self.is_accepted(&format!("a1 --token-file {token_file} access whoami"), 3)
    }

    /// Waits until the bucket has every write so far. Changes the description of `$KEY`, because an
    /// idle cluster signs a new time only every two minutes.
    pub(super) fn flush(&self) -> anyhow::Result<Verified> {
        let now_ms = unix_ms();
        let verified = eventually(|| {
            self.run(&format!("a1 key update-description $KEY {}; sleep 0.3", unix_ms()))?;
            let verified = self.backup().verify("")?;
            ensure!(verified.complete_until_unix_ms > now_ms, "at {now_ms}: {verified:?}");
            Ok(verified)
        });
        verified.with_context(|| self.cluster.last_messages())
    }

    /// Rotates the root key. Every earlier point, and the state afterwards, can be restored.
    pub(super) fn rotate_root(&mut self) -> anyhow::Result<()> {
        let ceremony = Ceremony::rotate_root(&self.cluster, &format!("root{}", self.bundles.len()));
        ceremony.prepare()?;
        self.flush()?;
        ceremony.switch()?;
        self.bundles.push(format!("--bundle {}", ceremony.bundle()));
        self.backup().pin_keys()?;
        self.flush().map(drop)
    }

    /// Completes the backup, and kills every node.
    pub(super) fn stop(&self) -> anyhow::Result<Verified> {
        let verified = self.flush()?;
        self.cluster.kill(self.cluster.nodes())?;
        Ok(verified)
    }

    /// Keeps the data of the stopped node, as the old host of a move does.
    pub(super) fn keep_old_host(&self) -> anyhow::Result<()> {
        self.run("mv a1/data old-host").map(drop)
    }

    /// Starts the old host again, in place of the stopped new one.
    pub(super) fn start_old_host(&self) -> anyhow::Result<()> {
        self.run("rm -r a1/data; mv old-host a1/data")?;
        start_restored(&self.cluster).map(drop)
    }

    /// As [`Incident::flush`], for the old host: `verify` reads only the highest incarnation.
    pub(super) fn flush_old_host(&self) -> anyhow::Result<()> {
        let applied: u64 = self.field("a1 cluster status", "applied_index")?.parse()?;
        eventually(|| {
            self.run(&format!("a1 key update-description $KEY {}; sleep 0.3", unix_ms()))?;
            objects_with(&self.cluster, LOCAL_FOLDER, applied + 1).map(drop)
        })
    }

    /// Returns a script that restores from the bucket, with all bundles.
    pub(super) fn restore_script(&self, flags: &str) -> String {
        self.backup().restore_on_a1(&format!("{} {flags}", self.restore_flags()))
    }

    pub(super) fn restore(&self, flags: &str) -> anyhow::Result<Review> {
        self.run(&self.restore_script(flags))?;
        self.review()
    }

    pub(super) fn restore_file(&self, file: &str) -> anyhow::Result<Ran> {
        let ran = self.cluster.shell(&format!(
            "rm -rf a1/data
             twinkeep backup restore {file} --config a1/twinkeepd.toml {} --identity \
             operator-1.age --identity operator-2.age",
            self.restore_flags()
        ))?;
        ensure!(ran.code == 0, "restoring {file}: {ran:?}");
        Ok(ran)
    }

    fn restore_flags(&self) -> String {
        format!("{} --incarnation {}", self.bundles.join(" "), self.incarnation + 1)
    }

    /// Reads and prints the last restore's review. With nothing to compare, there may be no file.
    pub(super) fn review(&self) -> anyhow::Result<Review> {
        let path = self.cluster.path("a1/data/restore-review.txt");
        let text = if path.exists() { std::fs::read_to_string(path)? } else { String::new() };
        print!("{text}");
        Review::parse(&text)
    }

    /// Starts the restored node, resumes the schedule, and waits for its snapshot and chain.
    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        start_restored(&self.cluster)?;
        self.incarnation += 1;
        eventually(|| self.run("a1 backup schedule set"))?;
        self.backup().pin_keys()?;
        self.flush().map(drop)
    }
}

fn find<'a>(json: &'a Value, name: &str) -> Option<&'a Value> {
    json.get(name).or_else(|| json.as_object()?.values().find_map(|inner| find(inner, name)))
}

/// Reports every failure among checks that share a cluster.
pub(super) fn all(checks: impl IntoIterator<Item = anyhow::Result<()>>) -> anyhow::Result<()> {
    let failures: Vec<_> =
        checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// As `ensure!`, for [`all`].
pub(super) fn check(holds: bool, failure: &str) -> anyhow::Result<()> {
    ensure!(holds, "{failure}");
    Ok(())
}
