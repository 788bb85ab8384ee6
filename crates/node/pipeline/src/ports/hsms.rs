//! The HSM clusters that this node reaches.

use std::sync::Arc;

use twinkeep_core::hsm::{Access, Findings};
use twinkeep_core::record::{InstanceRecord, SealRecord, SealedRecord};
use twinkeep_crypto::Call;
use twinkeep_crypto::hsm::{EndpointStatus, Hsm};
use twinkeep_envelope::SecretBytes;

use crate::error::CallError;

/// The HSM clusters that this node reaches.
///
/// # What an implementation must do
/// - Send a password that it is given to an HSM once at most.
/// - End the connection of an instance that is disconnected, and all of them when the node is
///   sealed.
#[async_trait::async_trait]
pub trait Hsms: Send + Sync {
    /// Returns the HSM cluster of a connected instance, whether it serves or not. Called for each
    /// use of a key.
    ///
    /// # Errors
    /// [`CallError::Custody`] on a sealed node, [`CallError::ConcurrentChange`] where the instance
    /// has changed since it was read.
    fn of(&self, instance: &InstanceRecord) -> Result<Arc<dyn Hsm>, CallError>;

    /// Returns the status of each endpoint of an instance's HSM; none if the instance is not
    /// connected. Never sends a password that may be outdated.
    fn endpoints(&self, instance: &InstanceRecord) -> Vec<EndpointStatus>;

    /// Returns the sorted names of the endpoints that this node has a file for.
    fn configured(&self) -> Vec<String>;

    /// Returns the endpoint and user of this node's HSM seal, if one is configured.
    fn seal_login(&self) -> Option<(&str, &str)>;

    /// Returns the instances whose HSM this node reaches now.
    fn serving(&self) -> Vec<twinkeep_core::id::InstanceId>;

    /// Tries a password and queries the HSM's capabilities; returns them and the sealed password.
    ///
    /// # Errors
    /// [`CallError::NotConnected`] for any failure of the HSM.
    async fn survey(
        &self,
        call: Call,
        instance: &InstanceRecord,
        access: &Access,
        password: SecretBytes,
    ) -> Result<(Findings, SealedRecord), CallError>;

    /// Creates a seal with this node's configured HSM; returns the seal and the root key under it.
    ///
    /// # Errors
    /// [`CallError::NotConnected`] for any failure of the HSM or its configuration.
    async fn new_seal(&self) -> Result<(SealRecord, SealedRecord), CallError>;
}
