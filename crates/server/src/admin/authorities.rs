//! Creates a generation of the cluster's CAs.

use twinkeep_core::id::{ClusterId, Revision};
use twinkeep_core::record::{Roots, SealedRecord};
use twinkeep_envelope::SecretBytes;
use twinkeep_keyring::{CaName, Keyring, RecordError};
use twinkeep_pki::authority::AuthorityError;
use twinkeep_pki::{Authority, Callers, Endpoints, Nodes, PrivateKey, Validity};

/// Three new CAs with their private keys.
pub(crate) struct Authorities {
    pub(crate) nodes: Authority<Nodes>,
    pub(crate) callers: Authority<Callers>,
    pub(crate) endpoints: Authority<Endpoints>,
}

impl Authorities {
    /// Generates the keys and root certificates.
    pub(crate) fn create(
        cluster: ClusterId,
        generation: u32,
        validity: Validity,
    ) -> Result<Self, AuthorityError> {
        Ok(Self {
            nodes: Authority::create_generation(cluster, generation, validity)?,
            callers: Authority::create_generation(cluster, generation, validity)?,
            endpoints: Authority::create_generation(cluster, generation, validity)?,
        })
    }

    /// Returns the root certificates.
    pub(crate) fn roots(&self) -> Roots {
        Roots {
            node: self.nodes.root().to_vec(),
            caller: self.callers.root().to_vec(),
            endpoint: self.endpoints.root().to_vec(),
        }
    }

    /// Wraps the private keys as the records of `generation`.
    pub(crate) fn sealed(
        &self,
        keyring: &Keyring,
        generation: u32,
    ) -> Result<Vec<SealedRecord>, RecordError> {
        let keys = [
            (CaName::Nodes, self.nodes.private_key()),
            (CaName::Callers, self.callers.private_key()),
            (CaName::Endpoints, self.endpoints.private_key()),
        ];
        let seal = |(name, key): (CaName, &PrivateKey)| {
            let secret = SecretBytes::copy_of(key.danger_pkcs8());
            keyring.seal_ca_key(name, generation, Revision::FIRST, &secret)
        };
        keys.into_iter().map(seal).collect()
    }
}
