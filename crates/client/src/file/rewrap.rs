//! Moving an encrypted file to the newest version of its key, or to another key.

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use twinkeep_proto::v1;

use super::pump::pump;
use super::{DecryptError, EncryptError, EncryptOptions, Encrypted};
use crate::client::Client;
use crate::error::{Error, Outcome};

/// Size of the buffer between decryption and encryption.
const PIPE_BYTES: usize = 256 << 10;

/// Options for [`Client::rewrap_file`].
#[derive(Debug, Default)]
pub struct RewrapOptions {
    /// The file's encryption context. The new file has the same.
    pub context: Vec<v1::ContextPair>,
    /// The key to encrypt under; empty for the file's own key.
    pub destination_key_id: String,
}

/// Why a file could not be rewrapped. The output is incomplete and does not decrypt.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RewrapError {
    /// The old file does not decrypt.
    #[error(transparent)]
    Decrypt(#[from] DecryptError),
    /// The new file was not written.
    #[error(transparent)]
    Encrypt(#[from] EncryptError),
}

impl Client {
    /// Decrypts a file and encrypts it again under a new data key, with the same metadata. Needs
    /// the permissions of both.
    ///
    /// The whole content is encrypted again, because a file's key is derived from its header.
    /// Plaintext stays in memory; up to 256 KiB of it is in a buffer that is not wiped.
    ///
    /// # Errors
    /// [`RewrapError`] says which half failed. A node without a freshness lease counts as
    /// unavailable, as it may have missed a rotation.
    pub async fn rewrap_file<R, W>(
        &self,
        mut reader: R,
        writer: W,
        options: RewrapOptions,
    ) -> Result<Encrypted, RewrapError>
    where
        R: AsyncRead + Unpin + Send,
        W: AsyncWrite + Unpin + Send,
    {
        let RewrapOptions { context, destination_key_id } = options;
        let (opener, old) = self.open_file(&mut reader, String::new(), context.clone()).await?;
        let key_id = if destination_key_id.is_empty() { old.key_id } else { destination_key_id };
        let data_key = self.data_key(&key_id, context).await?;
        if data_key.from_stale_node {
            let message = "the node has lost contact with the leader and may not know the newest \
                           key version; retry when the cluster has a quorum"
                .into();
            let error = Error::Unavailable { message, attempts: 1, outcome: Outcome::NotDone };
            return Err(EncryptError::DataKey(error).into());
        }
        let (mut into_pipe, mut from_pipe) = tokio::io::duplex(PIPE_BYTES);
        // The pipe is closed only after the last chunk was verified. Otherwise a truncated file
        // would become a valid one.
        let decrypting = async {
            pump(opener, &mut reader, &mut into_pipe, &mut |_| ())
                .await
                .map_err(DecryptError::from)?;
            into_pipe
                .shutdown()
                .await
                .map_err(|error| RewrapError::from(DecryptError::Write(error)))
        };
        let options = EncryptOptions { metadata: old.metadata, ..EncryptOptions::default() };
        let encrypting = async { Ok(data_key.encrypt(&mut from_pipe, writer, options).await?) };
        Ok(tokio::try_join!(decrypting, encrypting)?.1)
    }
}
