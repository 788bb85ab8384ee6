//! The HSM fields of instance and seal records.
//!
//! Field numbers are stored and signed; they are not reused.

use std::net::IpAddr;

use crate::id::KeyVersionId;
use crate::key::{Algorithm, KeySpec, KeyUsage};
use crate::name::{EndpointName, VswitchName, ZoneName};

/// An instance's HSM cluster.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct HsmCluster {
    /// The connection settings that the administrator supplied.
    #[n(0)]
    pub access: Access,
    /// What a node detected when it probed the HSM.
    #[n(1)]
    pub findings: Findings,
}

/// The settings for reaching and using an HSM cluster, except the password.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Access {
    /// One for each of the two zones.
    #[n(0)]
    pub sites: Vec<Site>,
    /// The HSM's user; [`crate::hsm::USER_DEFAULT`] where the token has but one.
    #[n(1)]
    pub user: String,
    /// The certificate of the HSM cluster's owner, DER.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub security_domain: Vec<u8>,
    /// Encryptions with GCM after which a key gets a new version.
    #[n(3)]
    pub rotate_after: u64,
}

/// The HSM endpoints and user that an instance's own administrators may connect it to.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Assignment {
    /// One for each of the two zones, without addresses. Empty if the assignment was withdrawn.
    #[n(0)]
    pub sites: Vec<Site>,
    /// The HSM's user.
    #[n(1)]
    pub user: String,
}

/// A hardware instance in one zone.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Site {
    /// The zone.
    #[n(0)]
    pub zone: ZoneName,
    /// Its vSwitch there.
    #[n(1)]
    pub vswitch: VswitchName,
    /// How the zone's nodes reach the HSM cluster, the best way first.
    #[n(2)]
    pub endpoints: Vec<EndpointName>,
    /// What it holds of the vSwitch; nothing while it is not connected.
    #[n(3)]
    pub addresses: Vec<IpAddr>,
}

/// What an HSM was found to do, by trying it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Findings {
    /// Maker, model and label of the token, for people.
    #[n(0)]
    pub token: String,
    /// A known text under a key of the instance. A token that decrypts it works, and is of this HSM
    /// cluster.
    #[n(1)]
    pub probe: HsmCiphertext,
    /// The token's return code for a wrong GCM tag, by its PKCS#11 name.
    #[n(2)]
    pub bad_tag_code: String,
    /// The kinds of keys that work.
    #[n(3)]
    pub offers: Vec<Offer>,
    /// Whether it derives a key for each message (suite 0x11).
    #[n(4)]
    pub derives: bool,
    /// Most bytes of a plaintext or of a message.
    #[n(5)]
    pub data_bytes_max: u32,
}

/// One kind of key that an HSM can create and use.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Offer {
    /// What the material is.
    #[n(0)]
    pub spec: KeySpec,
    /// What the key is for.
    #[n(1)]
    pub usage: KeyUsage,
    /// The algorithms that work.
    #[n(2)]
    pub algorithms: Vec<Algorithm>,
}

/// Bytes that one AES-256 key in an HSM decrypts.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct HsmCiphertext {
    /// The key's `CKA_ID`.
    #[n(0)]
    pub key: KeyVersionId,
    /// IV of 12 bytes, GCM ciphertext, tag of 16 bytes.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub bytes: Vec<u8>,
}
