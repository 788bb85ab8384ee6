//! Unseal and Seal, for the node that receives the call.

use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{UNSEAL_SECRET_BYTES_MAX, check};
use twinkeep_pipeline::ports::{UnsealProgress, UnsealSecret};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::Cluster;

impl Handle<op::Unseal> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UnsealRequest,
    ) -> Result<v1::UnsealResponse, CallError> {
        let secret = secret(request)?;
        call.on_cluster()?;
        let mut progress = request.forget_shares.then(|| self.cluster.forget_shares());
        if let Some(secret) = secret {
            progress = Some(self.cluster.unseal(secret).await?);
        }
        let hint = "give one, or forget_shares";
        let missing = Invalid::Missing { field: "share or passphrase", hint };
        let UnsealProgress { sealed, shares_given, shares_needed } = progress.ok_or(missing)?;
        Ok(v1::UnsealResponse { sealed, shares_given, shares_needed, state_index: 0 })
    }
}

impl Handle<op::Seal> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::SealRequest,
    ) -> Result<v1::SealResponse, CallError> {
        call.on_cluster()?;
        self.cluster.seal().await?;
        // In this order: a call that opens a key meanwhile sees that the node is sealed and takes
        // it out itself.
        self.caches.forget_keys();
        self.cluster.save_seal().await?;
        Ok(v1::SealResponse { state_index: 0 })
    }
}

fn secret(request: &v1::UnsealRequest) -> Result<Option<UnsealSecret>, CallError> {
    let copy = |text: &String| Zeroizing::new(text.clone());
    check_len("share", &request.share)?;
    check_len("passphrase", &request.passphrase)?;
    match (request.share.is_empty(), request.passphrase.is_empty()) {
        (true, true) => Ok(None),
        (false, true) => Ok(Some(UnsealSecret::Share(copy(&request.share)))),
        (true, false) => Ok(Some(UnsealSecret::Passphrase(copy(&request.passphrase)))),
        (false, false) => {
            let hint = "provide one of them";
            Err(Invalid::Both { one: "share", other: "passphrase", hint }.into())
        }
    }
}

fn check_len(field: &'static str, text: &str) -> Result<(), CallError> {
    Ok(check(field, text.len(), UNSEAL_SECRET_BYTES_MAX, "provide it exactly as it was printed")?)
}
