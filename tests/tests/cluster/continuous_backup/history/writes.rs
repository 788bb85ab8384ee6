//! The random writes, each applied to the cluster and to the model.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use twinkeep_tests::eventually;

use super::History;
use super::model::{Kind, Record, Step};

const ISSUERS: [&str; 2] = ["corp", "ci"];
/// The field that holds a secret's value.
pub(super) const VERSIONS: &str = "versions";

pub(super) fn certificate_sign_in(id: Step) -> String {
    format!("a1 --certificate r{id}/app.pem --private-key r{id}/app.key access whoami")
}

impl History {
    pub(super) fn populate(&mut self) -> anyhow::Result<()> {
        self.incident.run(
            "cp -r callers callers-0
             admin access-point create sdk
             a1 alias create alias/moving --key $KEY",
        )?;
        for kind in
            [Kind::Key, Kind::Key, Kind::Secret, Kind::Caller].into_iter().chain(Kind::CREDENTIALS)
        {
            self.model.step += 1;
            self.create(kind)?;
        }
        Ok(())
    }

    pub(super) fn write(&mut self, may_rotate: bool) -> anyhow::Result<()> {
        self.model.step += 1;
        let credential = Kind::CREDENTIALS[self.rng.random_range(..Kind::CREDENTIALS.len())];
        match self.rng.random_range(0..if may_rotate { 40 } else { 38 }) {
            0..2 => self.create(Kind::Key),
            2 => self.create(Kind::Secret),
            3..10 => self.create(credential),
            10..17 => self.revoke(credential),
            17..19 => self.create(Kind::JwtIssuer),
            19..28 => self.switch_key(),
            28..30 => self.set(Kind::Key, "description", "a1 key update-description $name $value"),
            30..32 => self.set(Kind::Secret, VERSIONS, "printf $value | a1 secret put $name"),
            32..34 => self.toggle(
                Kind::Key,
                "tags",
                "a1 key tag $name share=yes",
                "a1 key untag $name share",
            ),
            34..36 => self.toggle(
                Kind::Caller,
                "role",
                "admin access grant $name --role KEY_USER --cluster-wide",
                "admin access revoke $name --role KEY_USER --cluster-wide",
            ),
            36..38 => self.move_alias(),
            38 => self.rotate_root(),
            _ => self.rotate_cas(),
        }
    }

    fn existing(&self, kind: Kind, filter: impl Fn(&Record) -> bool) -> Vec<Step> {
        let records = self.model.state.records.iter();
        let found =
            records.filter(|(id, record)| self.model.resources[id].kind == kind && filter(record));
        found.map(|(id, _)| *id).collect()
    }

    fn choose(&mut self, kind: Kind) -> Step {
        *self.existing(kind, |_| true).choose(&mut self.rng).expect("every point has each kind")
    }

    /// Runs a script with a resource's `$name` and a new `$value`.
    fn run_on(&self, id: Step, script: &str) -> anyhow::Result<()> {
        let script = script
            .replace("$name", &self.model.resources[&id].name)
            .replace("$value", &self.model.step.to_string());
        self.log(&script);
        self.incident.run(&script).map(drop)
    }

    fn create(&mut self, kind: Kind) -> anyhow::Result<()> {
        // An access point has at most three client keys, and a retry may need one.
        if kind == Kind::ClientKey
            && let [oldest, _, ..] = self.existing(kind, |record| !record.is_withdrawn)[..]
        {
            self.withdraw(oldest)?;
        }
        let (incident, id) = (&self.incident, self.model.step);
        let own = format!("r{id}");
        let name = match kind {
            Kind::Key => incident.create_key()?,
            Kind::Secret => {
                incident.run(&format!("printf {id} | a1 secret create {own}"))?;
                self.model.change(id).fields.insert(VERSIONS, id);
                own
            }
            Kind::Caller => {
                incident.run(&format!("admin access grant {own} --role AUDITOR --cluster-wide"))?;
                own
            }
            Kind::Token => incident.create_token(&own)?,
            Kind::Certificate => {
                incident.run(&format!("admin access issue-certificate app --out {own}"))?;
                incident.field(&certificate_sign_in(id), "credential_id")?
            }
            Kind::AccessKey => {
                incident.field("admin access create-access-key app", "access_key_id")?
            }
            Kind::ClientKey => incident.field(
                &format!("admin access-point create-client-key sdk --out {own}"),
                "client_key_id",
            )?,
            Kind::JwtIssuer => self.replace_issuer(&own)?,
        };
        self.model.create(kind, name);
        self.log(&format!("create {}", self.model.resources[&id].subject()));
        Ok(())
    }

    /// Adds an issuer, after removing any of the same name. Returns the name.
    fn replace_issuer(&mut self, file: &str) -> anyhow::Result<String> {
        let name = ISSUERS[self.rng.random_range(..ISSUERS.len())];
        for id in self.existing(Kind::JwtIssuer, |record| !record.is_withdrawn) {
            if self.model.resources[&id].name == name {
                self.withdraw(id)?;
            }
        }
        self.incident.add_issuer(name, file)?;
        Ok(name.to_owned())
    }

    fn revoke(&mut self, kind: Kind) -> anyhow::Result<()> {
        match self.existing(kind, |record| !record.is_withdrawn).choose(&mut self.rng) {
            Some(id) => self.withdraw(*id),
            None => self.create(kind),
        }
    }

    fn withdraw(&mut self, id: Step) -> anyhow::Result<()> {
        let script = match self.model.resources[&id].kind {
            Kind::Key => "a1 key disable $name",
            Kind::Token => "admin access revoke-token $name",
            Kind::Certificate => "admin access revoke-certificate $name",
            Kind::AccessKey => "admin access revoke-access-key $name",
            Kind::ClientKey => "admin access-point delete-client-key $name",
            Kind::JwtIssuer => "admin access delete-jwt-issuer $name",
            Kind::Secret | Kind::Caller => unreachable!("only keys and credentials are withdrawn"),
        };
        self.model.set_withdrawn(id, true);
        self.run_on(id, script)
    }

    fn switch_key(&mut self) -> anyhow::Result<()> {
        let id = self.choose(Kind::Key);
        if !self.model.state.records[&id].is_withdrawn {
            return self.withdraw(id);
        }
        self.model.set_withdrawn(id, false);
        self.run_on(id, "a1 key enable $name")
    }

    fn set(&mut self, kind: Kind, field: &'static str, script: &str) -> anyhow::Result<()> {
        let (id, value) = (self.choose(kind), self.model.step);
        self.model.change(id).fields.insert(field, value);
        self.run_on(id, script)
    }

    fn toggle(
        &mut self,
        kind: Kind,
        field: &'static str,
        add: &str,
        remove: &str,
    ) -> anyhow::Result<()> {
        let id = self.choose(kind);
        let fields = &mut self.model.change(id).fields;
        if fields.remove(field).is_some() {
            return self.run_on(id, remove);
        }
        fields.insert(field, 0);
        self.run_on(id, add)
    }

    fn move_alias(&mut self) -> anyhow::Result<()> {
        for id in self.existing(Kind::Key, |record| record.fields.contains_key("aliases")) {
            self.model.change(id).fields.remove("aliases");
        }
        let id = self.choose(Kind::Key);
        self.model.change(id).fields.insert("aliases", 0);
        self.run_on(id, "a1 alias update alias/moving --key $name")
    }

    fn rotate_root(&mut self) -> anyhow::Result<()> {
        self.log("rotate the root key");
        self.model.state.root = self.model.step;
        self.incident.rotate_root()
    }

    /// Keeps a copy of the callers' files, for restores to these CAs.
    fn rotate_cas(&mut self) -> anyhow::Result<()> {
        self.log("rotate the CAs");
        self.model.state.ca = self.model.step;
        for script in [
            "admin cluster rotate-ca start --out callers/endpoint-root.pem",
            "admin cluster rotate-ca switch",
            "admin access renew-certificate; a1 access renew-certificate",
            "admin cluster rotate-ca retire --force --out callers/endpoint-root.pem",
            "a1 access whoami",
        ] {
            eventually(|| self.incident.run(script))?;
        }
        self.incident.run(&format!("cp -r callers callers-{}", self.model.step)).map(drop)
    }
}
