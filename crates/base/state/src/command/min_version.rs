//! The cluster version that each value inside a command needs.
//!
//! An older node cannot decode an unknown variant, so it would refuse a batch that the other nodes
//! apply. Every enum that a command carries is therefore matched here without a wildcard: a new
//! variant does not compile until it has a version. A new field of a struct needs one too.
//!
//! [`V::FIRST`] also marks a value that needs no more than the commands that can carry it.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::access_key::AccessKeyChange;
use twinkeep_core::access_point::{AccessPointEdit, NamedPolicy, Template};
use twinkeep_core::audit::{AuditChange, AuditEdit};
use twinkeep_core::backup::BackupEdit;
use twinkeep_core::ca::CaEdit;
use twinkeep_core::credential::{CredentialChange, CredentialId, Details, KeySource};
use twinkeep_core::external::{Connectivity, ExternalChange, ExternalEdit};
use twinkeep_core::freshness::WhenStale;
use twinkeep_core::hsm::{HsmChange, HsmCluster, Offer};
use twinkeep_core::instance::{InstanceChange, InstanceEdit};
use twinkeep_core::key::{Algorithm, KeyEvent, KeySpec, KeyUsage};
use twinkeep_core::lifecycle::{LifecycleChange, LifecycleEdit, OpenImport};
use twinkeep_core::login::{LoginChange, Method};
use twinkeep_core::mount::{MountEngine, Mounts};
use twinkeep_core::network::{NetworkEdit, ServiceEdit};
use twinkeep_core::policy::{
    Condition, Effect, Policy, PolicyChange, ResourceKind, ResourcePattern, Statement, Target,
    Test, Values,
};
use twinkeep_core::record::{
    BackendKind, ClusterVersion as V, InstanceEvent, InstanceKind, NodeRecord, Origin, RecordKind,
    SealKind, SealRecord, SealedRecord,
};
use twinkeep_core::replication::Mode;
use twinkeep_core::root::{Canceller, RootChange, Staged, Wrapped};
use twinkeep_core::secret::{
    DatabaseEngine, Precondition, RotationChange, RotationEdit, RotationStep, SecretChange,
    SecretEdit,
};
use twinkeep_core::tenancy::BindingEdit;
use twinkeep_core::timing::TimingProfile;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_core::transit::Cipher;

use super::{CreateInstance, CreateKey, KeySetup};

/// A value that nodes can decode only from some cluster version on.
pub(crate) trait MinVersion {
    /// Returns that version.
    fn min_version(&self) -> V;
}

/// Returns the highest version that any of the values needs.
macro_rules! highest {
    ($($value:expr),+ $(,)?) => {
        twinkeep_core::record::ClusterVersion::FIRST$(.max($value.min_version()))+
    };
}
pub(super) use highest;

/// Implements [`MinVersion`] for enums whose variants hold no other enum. It accepts no wildcard.
macro_rules! by_variant {
    ($($name:ty { $($($variant:ident)|+ => $version:ident,)+ })+) => {$(
        impl MinVersion for $name {
            fn min_version(&self) -> V {
                match self { $($(Self::$variant { .. })|+ => V::$version,)+ }
            }
        }
    )+};
}

by_variant! {
    KeySpec {
        Aes128 | Aes192 | Aes256 | Aes128Raw | Aes192Raw | Aes256Raw => FIRST,
        Hmac256 | Hmac384 | Hmac512 | Rsa2048 | Rsa3072 | Rsa4096 => FIRST,
        EcP256 | EcP384 | EcP521 | EcP256k1 | Ed25519 => FIRST,
        Aes256Gcm => EXTERNAL,
        Hmac224 => AWS_APPLICATIONS,
        MlDsa44 | MlDsa65 | MlDsa87 | MlKem512 | MlKem768 | MlKem1024 => POST_QUANTUM,
    }
    KeyUsage {
        EncryptDecrypt | SignVerify | GenerateVerifyMac => FIRST,
        KeyAgreement | EncapsulateDecapsulate => POST_QUANTUM,
    }
    Algorithm {
        SymmetricDefault | AesCbcPkcs7 | AesCbc | AesEcbPkcs7 | AesEcb | AesGcm => FIRST,
        HmacSha224 => VAULT_API,
        RsaOaepSha1 => AWS_APPLICATIONS,
        RsaOaepSha256 | RsaOaepSha384 | RsaOaepSha512 => FIRST,
        RsaPssSha256 | RsaPssSha384 | RsaPssSha512 => FIRST,
        RsaPkcs1Sha256 | RsaPkcs1Sha384 | RsaPkcs1Sha512 => FIRST,
        EcdsaSha256 | EcdsaSha384 | EcdsaSha512 | Ed25519 => FIRST,
        HmacSha256 | HmacSha384 | HmacSha512 => FIRST,
        MlDsaShake256 | MlKem | Ecdh => POST_QUANTUM,
    }
    KeyEvent { Enable | Disable | ScheduleDeletion | CancelDeletion | DeletionDue => FIRST, }
    BackendKind { Software | Pkcs11 | Xks => FIRST, }
    Origin { Hsm | External | KeyManager => FIRST, }
    Cipher { Aes256Gcm | Aes128Gcm | ChaCha20Poly1305 => VAULT_API, }
    WhenStale { FailClosed | Grace => ZONE_GUARANTEES, }
    RecordKind {
        KeyMaterial | SecretVersion | InstanceKey | EpochKey | RootKey => FIRST,
        CallerSecret | AuthorityKey | AuditKey | BackendCredential => FIRST,
    }
    SealKind { Passphrase | Shamir | Hsm => FIRST, }

    InstanceKind {
        Software => FIRST,
        Hardware => HARDWARE,
        External => EXTERNAL,
    }
    MountEngine {
        Transit | Kv => VAULT_API,
        Kv1 => VAULT_MIGRATION,
    }
    InstanceEvent { Connect | Succeed | Fail | Disconnect => HARDWARE, }
    Connectivity { Public | Service => EXTERNAL, }
    ServiceEdit { Create | Update | Delete => EXTERNAL, }

    NodeRole { Data | Witness => FIRST, }
    Standing { Learner | Voter | Removed => FIRST, }
    Mode { Sync | Degraded | Recovering => ZONE_GUARANTEES, }
    TimingProfile { Default | WideArea => TIMING_PROFILES, }

    Role {
        Admin | Operator | KeyAdmin | KeyUser | Auditor => FIRST,
        Unsealer => UNSEALER_ROLE,
    }
    Scope { Cluster | Instance | Key => FIRST, }
    Effect { Allow | Deny => SECRETS, }
    Target { Caller | Key | Secret => SECRETS, }
    Values { Equals | Like => SECRETS, OtherThan | Unlike | Any => AWS_APPLICATIONS, }
    ResourceKind { All | Keys | Key | Alias | Secret => SECRETS,
        Transit => ACCESS_RULES,
        LoginRole => LOGIN_DELEGATION, }
    CredentialId { Certificate | Token => SECRETS, }
    KeySource { Static | Url | Discovery => SECRETS, }
    Template { KeyUser | SecretUser => ACCESS_POINTS, }

    SecretEdit {
        Put | Stage | Update | ScheduleDeletion | Restore | ForceDelete | DeleteDue => SECRETS,
        ReEncrypt => TENANTS,
        SetState | Import => VAULT_API,
        Rotation => SECRET_ROTATION,
    }
    DatabaseEngine {
        Postgres | MariaDb => SECRET_ROTATION,
    }
    RotationEdit {
        SetUp | Schedule | Request | Remove => SECRET_ROTATION,
    }
    RotationStep {
        Store | Confirm | Finish | Retire | Checked | Fail => SECRET_ROTATION,
        Login => LOGIN_CHECKS,
    }

    Canceller { Starter | Approver => ROOT_ROTATION, }
}

impl MinVersion for V {
    fn min_version(&self) -> V {
        *self
    }
}

impl<T: MinVersion> MinVersion for Box<T> {
    fn min_version(&self) -> V {
        T::min_version(self)
    }
}

impl<T: MinVersion> MinVersion for Option<T> {
    fn min_version(&self) -> V {
        self.as_slice().min_version()
    }
}

impl<T: MinVersion> MinVersion for [T] {
    fn min_version(&self) -> V {
        self.iter().map(T::min_version).fold(V::FIRST, V::max)
    }
}

impl<A: MinVersion, B: MinVersion> MinVersion for (A, B) {
    fn min_version(&self) -> V {
        highest!(self.0, self.1)
    }
}

impl MinVersion for CreateInstance {
    fn min_version(&self) -> V {
        let Self { id: _, name: _, kind, sealed, when_stale, aws_region } = self;
        highest!(kind, sealed, when_stale, aws_region.as_ref().map(|_| V::AWS_APPLICATIONS))
    }
}

impl MinVersion for CreateKey {
    fn min_version(&self) -> V {
        let Self {
            id: _,
            instance: _,
            spec,
            usage,
            description: _,
            version: _,
            backend,
            public_key: _,
            sealed,
            when_stale,
            setup,
        } = self;
        highest!(spec, usage, backend, sealed, when_stale, setup)
    }
}

impl MinVersion for KeySetup {
    fn min_version(&self) -> V {
        let Self { alias: _, protected: _, rotation_days: _, transit, history: _ } = self;
        let sized = transit.and_then(|transit| transit.hmac_key_bytes).map(|_| V::VAULT_MIGRATION);
        highest!(V::VAULT_API, transit.map(|transit| transit.cipher), sized)
    }
}

impl MinVersion for SealedRecord {
    fn min_version(&self) -> V {
        self.kind.min_version()
    }
}

impl MinVersion for SealRecord {
    fn min_version(&self) -> V {
        self.kind.min_version()
    }
}

impl MinVersion for NodeRecord {
    fn min_version(&self) -> V {
        highest!(self.role, self.standing, self.peer_host.as_ref().map(|_| V::ADDRESSES))
    }
}

impl MinVersion for Grant {
    fn min_version(&self) -> V {
        let Self { role, scope } = self;
        highest!(role, scope)
    }
}

impl MinVersion for BindingEdit {
    fn min_version(&self) -> V {
        match self {
            Self::Grant(grants) | Self::Revoke(grants) => highest!(V::TENANTS, grants),
            Self::SetDefaults(_) => V::TENANTS,
        }
    }
}

impl MinVersion for HsmCluster {
    fn min_version(&self) -> V {
        highest!(self.findings.offers, (self.access.sites.len() == 1).then_some(V::SIZES))
    }
}

impl MinVersion for Offer {
    fn min_version(&self) -> V {
        let Self { spec, usage, algorithms } = self;
        highest!(spec, usage, algorithms)
    }
}

impl MinVersion for HsmChange {
    fn min_version(&self) -> V {
        match self {
            Self::Reserve { .. } | Self::Abandon { .. } | Self::AddUsage { .. } => V::HARDWARE,
            Self::Move { event, .. } => highest!(V::HARDWARE, event),
            Self::Connected { connection, credential, .. } => {
                highest!(V::HARDWARE, connection, credential)
            }
            Self::AddKey { new, origin, .. } => highest!(V::HARDWARE, new, origin),
            Self::AddVersion { sealed, .. } => highest!(V::HARDWARE, sealed),
            Self::SetSeal { seal, .. } => highest!(V::HARDWARE, seal),
            Self::Assign { .. } => V::TENANTS,
        }
    }
}

impl MinVersion for LifecycleChange {
    fn min_version(&self) -> V {
        match self {
            Self::ClaimImport { .. } | Self::Used(_) | Self::ConfirmDeletions(_) => V::LIFECYCLE,
            Self::Edit { edit, .. } => edit.min_version(),
            Self::BeginImport(import) => highest!(V::LIFECYCLE, import),
            Self::ImportKey { new, fingerprint, .. } => {
                highest!(V::LIFECYCLE, new, fingerprint.sealed)
            }
            Self::AwaitImport(new) => {
                highest!(
                    V::ACCESS_POINTS,
                    new,
                    new.spec.is_asymmetric().then_some(V::AWS_APPLICATIONS)
                )
            }
            Self::ReserveImport { .. } | Self::EndImport { .. } => V::AWS_APPLICATIONS,
        }
    }
}

impl MinVersion for OpenImport {
    fn min_version(&self) -> V {
        let Self { id: _, wrapping_key, expires_ms: _, spec, key, reserved_for } = self;
        let bound = (key.is_some() || reserved_for.is_some()).then_some(V::AWS_APPLICATIONS);
        highest!(wrapping_key, spec, spec.map(|_| V::ACCESS_POINTS), bound)
    }
}

impl MinVersion for LifecycleEdit {
    fn min_version(&self) -> V {
        match self {
            Self::SetRotation(_)
            | Self::ScheduleDeletion(_)
            | Self::CancelDeletion
            | Self::Protect(_)
            | Self::Destroy
            | Self::HsmObjectsDestroyed
            | Self::DeleteMaterial
            | Self::ExpireMaterial
            | Self::Tag(_)
            | Self::Untag(_) => V::LIFECYCLE,
            Self::AddAlias(name) | Self::MoveAlias(name) | Self::RemoveAlias(name) => {
                if name.as_str().contains('.') { V::VAULT_API } else { V::LIFECYCLE }
            }
            Self::CancelDeletionAndDisable => V::AWS_API,
            Self::ForceDeletion(_) => V::TENANTS,
            Self::Reimport { sealed, .. } => highest!(V::LIFECYCLE, sealed),
            Self::SetMinVersions(_) => V::VAULT_API,
            Self::SetCertificate(_) => V::KEY_CERTIFICATES,
            Self::ForgetAlias(_) => V::ACCESS_RULES,
            Self::StageMaterial { .. }
            | Self::DeleteVersionMaterial(_)
            | Self::FirstImport { public_key: Some(_), .. } => V::AWS_APPLICATIONS,
            Self::FirstImport { sealed, fingerprint, .. } => {
                highest!(V::ACCESS_POINTS, sealed, fingerprint.sealed)
            }
        }
    }
}

impl MinVersion for Method {
    fn min_version(&self) -> V {
        match self {
            Self::Jwt(jwt) if jwt.expires_with_jwt || jwt.max_age_s != 0 => V::FINAL_LIFETIMES,
            Self::AppRole(_) | Self::Jwt(_) => V::LOGINS,
            Self::Callers(_) => V::AWS_APPLICATIONS,
        }
    }
}

impl MinVersion for LoginChange {
    fn min_version(&self) -> V {
        match self {
            Self::PutRole { settings, .. } => {
                highest!(settings.method, settings.aws_name.as_ref().map(|_| V::ACCOUNT_NAMES))
            }
            Self::Extend(claims, _) | Self::Revoke(claims) => {
                highest!(V::LOGINS, claims.aws_session.as_ref().map(|_| V::AWS_APPLICATIONS))
            }
            Self::CreateKey(_)
            | Self::DeleteRole(..)
            | Self::AddSecret(..)
            | Self::RevokeSecret(..)
            | Self::UseSecret(..) => V::LOGINS,
        }
    }
}

impl MinVersion for InstanceChange {
    fn min_version(&self) -> V {
        match self {
            Self::Create { new, .. } => highest!(V::INSTANCES, new),
            Self::Edit { edit, .. } => edit.min_version(),
        }
    }
}

impl MinVersion for InstanceEdit {
    fn min_version(&self) -> V {
        match self {
            Self::Enable { wanted, hsm } => {
                highest!(V::INSTANCES, hsm, (wanted.vswitches.len() != 2).then_some(V::SIZES))
            }
            Self::SetProperties(_, new) if !new.mount_leases.is_empty() => V::FINAL_LIFETIMES,
            Self::SetProperties(_, new) if !new.mount_descriptions.is_empty() => V::VAULT_MIGRATION,
            Self::SetProperties(_, new) if new.mounts != Mounts::default() => {
                new.mounts.iter().map(|(_, engine)| engine.min_version()).fold(V::FIRST, V::max)
            }
            Self::SetProperties(_, new) if !new.secret_defaults.is_empty() => V::VAULT_API,
            Self::SetTerms(_)
            | Self::SetProperties(..)
            | Self::ScheduleRelease(_)
            | Self::CancelRelease
            | Self::ContinueRelease => V::INSTANCES,
        }
    }
}

impl MinVersion for NetworkEdit {
    fn min_version(&self) -> V {
        match self {
            Self::SetRegion(_)
            | Self::CreateVpc(..)
            | Self::UpdateVpc { .. }
            | Self::DeleteVpc(_)
            | Self::CreateVswitch(..)
            | Self::DeleteVswitch(_) => V::INSTANCES,
            Self::Service(_, edit) => edit.min_version(),
        }
    }
}

impl MinVersion for AuditChange {
    fn min_version(&self) -> V {
        match self {
            Self::Edit { edit, .. } => edit.min_version(),
            Self::Drained(..) => V::AUDIT,
            Self::EditScope { edit, .. } => highest!(V::TENANTS, edit),
        }
    }
}

impl MinVersion for AuditEdit {
    fn min_version(&self) -> V {
        match self {
            Self::SetRetention(_) | Self::Disable(_) | Self::Discard(_) => V::AUDIT,
            Self::Enable(_, secret) => highest!(V::AUDIT, secret),
        }
    }
}

impl MinVersion for ExternalChange {
    fn min_version(&self) -> V {
        match self {
            Self::Edit { edit, .. } => edit.min_version(),
            Self::AddKey(new, _) => highest!(V::EXTERNAL, new),
        }
    }
}

impl MinVersion for ExternalEdit {
    fn min_version(&self) -> V {
        match self {
            Self::Connect(proxy, secret) => highest!(V::EXTERNAL, proxy.connectivity, secret),
            Self::Disconnect | Self::Serve(_) => V::EXTERNAL,
        }
    }
}

impl MinVersion for AccessKeyChange {
    fn min_version(&self) -> V {
        match self {
            Self::Create(_, _, secret) => highest!(V::EXTERNAL, secret),
            Self::Revoke(_) => V::EXTERNAL,
        }
    }
}

impl MinVersion for SecretChange {
    fn min_version(&self) -> V {
        match self {
            Self::Create(new) if new.name.is_extended() => V::VAULT_MIGRATION,
            Self::Create(_) => V::SECRETS,
            Self::CreateWith(new, _) | Self::CreateRotating(new, ..)
                if new.created_ms.is_some() || new.name.is_extended() =>
            {
                V::VAULT_MIGRATION
            }
            Self::CreateRotating(..) => V::SECRET_ROTATION,
            Self::Edit { edit: SecretEdit::Rotation(edit), .. } => edit.min_version(),
            Self::CreateWith(..)
            | Self::Edit { precondition: Precondition { number: Some(_), .. }, .. }
            | Self::Edit { edit: SecretEdit::Update { metadata: Some(_), .. }, .. } => V::VAULT_API,
            Self::Edit { edit, .. } => edit.min_version(),
        }
    }
}

impl MinVersion for RotationChange {
    fn min_version(&self) -> V {
        match self {
            Self::Connection { database, .. } => {
                highest!(V::SECRET_ROTATION, database.as_ref().map(|database| database.engine))
            }
            Self::Step { step, .. } => step.min_version(),
        }
    }
}

impl MinVersion for PolicyChange {
    fn min_version(&self) -> V {
        highest!(V::SECRETS, self.place.target, self.policy)
    }
}

impl MinVersion for Policy {
    fn min_version(&self) -> V {
        highest!(self.statements(), self.source().map(|_| V::AWS_API))
    }
}

impl MinVersion for Statement {
    fn min_version(&self) -> V {
        let Self { sid: _, effect, principals: _, actions: _, resources, conditions } = self;
        highest!(
            effect,
            resources,
            conditions,
            self.names_narrow_action().then_some(V::ACCESS_RULES)
        )
    }
}

impl MinVersion for ResourcePattern {
    fn min_version(&self) -> V {
        self.kind.min_version()
    }
}

impl MinVersion for Condition {
    fn min_version(&self) -> V {
        match &self.test {
            Test::Tag(_, values) | Test::Context(_, values) => highest!(V::SECRETS, values),
            Test::Source(_) => V::SECRETS,
            Test::Destination(_) => V::ACCESS_RULES,
            Test::Vault(_) => V::VAULT_MIGRATION,
            Test::ContextKeys(values) => highest!(V::AWS_APPLICATIONS, values),
            Test::Caller(_) => V::AWS_APPLICATIONS,
            Test::Principal(_) | Test::PrincipalArn(_) | Test::Account(_) => V::ACCOUNT_NAMES,
        }
    }
}

impl MinVersion for CredentialChange {
    fn min_version(&self) -> V {
        match self {
            Self::Add(id, details) => highest!(V::SECRETS, id, details),
            Self::Revoke { id, details, .. } => highest!(V::SECRETS, id, details),
            Self::Renew { new, old } => highest!(V::SECRETS, new.1, old.1),
            Self::SetIssuer(_, None, _) => V::SECRETS,
            Self::SetIssuer(_, Some(issuer), _) => {
                let has_default = issuer.rules.iter().any(|rule| rule.default_instance.is_some());
                let rules = if has_default { V::ACCESS_RULES } else { V::SECRETS };
                let added = (!issuer.added_keys.is_empty()).then_some(V::LOGIN_DELEGATION);
                highest!(rules, issuer.keys, added)
            }
        }
    }
}

impl MinVersion for Details {
    fn min_version(&self) -> V {
        highest!(
            self.generation.map(|_| V::ROOT_ROTATION),
            self.is_final.then_some(V::FINAL_LIFETIMES)
        )
    }
}

impl MinVersion for CaEdit {
    fn min_version(&self) -> V {
        match self {
            Self::Start { keys, .. } => highest!(V::ROOT_ROTATION, keys),
            Self::Swap | Self::DropOther => V::ROOT_ROTATION,
        }
    }
}

impl MinVersion for AccessPointEdit {
    fn min_version(&self) -> V {
        match self {
            Self::AccessPoint(..)
            | Self::NetworkRule(..)
            | Self::AddClientKey(_)
            | Self::DeleteClientKey(_) => V::ACCESS_POINTS,
            Self::Policy(_, policy) => highest!(V::ACCESS_POINTS, policy),
        }
    }
}

impl MinVersion for NamedPolicy {
    fn min_version(&self) -> V {
        self.permissions
            .iter()
            .map(Template::min_version)
            .fold(self.resources.min_version(), V::max)
    }
}

impl MinVersion for BackupEdit {
    fn min_version(&self) -> V {
        match self {
            Self::SavedWithReceipt(..) => V::BACKUP_HISTORY,
            Self::Set(plan, secret) => {
                highest!(V::BACKUPS, secret, plan.continuous.map(|_| V::CONTINUOUS_BACKUP))
            }
            Self::Disable | Self::Saved(_) | Self::Failed(_) => V::BACKUPS,
        }
    }
}

impl MinVersion for RootChange {
    fn min_version(&self) -> V {
        match self {
            Self::Stage { staged, .. } => staged.min_version(),
            Self::Cancel { by, .. } => by.min_version(),
            Self::Rewrap { records, .. } => highest!(V::ROOT_ROTATION, records),
            Self::Switch { .. } | Self::Retire => V::ROOT_ROTATION,
        }
    }
}

impl MinVersion for Staged {
    fn min_version(&self) -> V {
        let Self { handout, approvals: _, starter: _, seals, sealed, reset } = self;
        let roles = handout.order.members.iter().map(|member| member.role.min_version());
        let ca_keys = reset.as_ref().map(|reset| reset.keys.min_version());
        roles.fold(highest!(V::ROOT_ROTATION, seals, sealed, ca_keys), V::max)
    }
}

impl MinVersion for Wrapped {
    fn min_version(&self) -> V {
        match self {
            Self::Record(_) | Self::Fingerprint(_) => self.sealed().min_version(),
            Self::Import(import) => import.min_version(),
        }
    }
}
