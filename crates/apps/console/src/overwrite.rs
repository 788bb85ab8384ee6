//! Finds out whether the nodes refuse a write that removes something unasked (ADR 120). If they may
//! not, the CLI and the console overwrite a record only on request.

use twinkeep_client::{Client, Error, v1};

/// From this cluster version on, every node checks what a write removes.
pub const CHECKED_FROM: u32 = 27;

/// Tells whether every node checks what a write removes; `None` if the caller may not find out.
///
/// # Errors
/// [`Error`] if the cluster does not respond.
pub async fn is_checked(client: &Client) -> Result<Option<bool>, Error> {
    match client.get_status(v1::GetStatusRequest::default()).await {
        Ok(status) => return Ok(Some(status.cluster_version >= CHECKED_FROM)),
        Err(Error::Denied(_)) => {}
        Err(error) => return Err(error),
    }
    // An instance's admin may not read the version. These fields came with the check, and a node
    // that knows them names them when it refuses the pair.
    let ask = |node: Client| async move {
        let request = v1::ValidatePolicyRequest {
            for_new_key: true,
            for_new_secret: true,
            ..Default::default()
        };
        match node.any_state().validate_policy(request).await {
            Err(Error::Invalid(text)) => Ok(text.contains("for_new_key")),
            other => other.map(|_| false),
        }
    };
    match client.at_every_node(ask).await {
        Ok(nodes) => Ok(Some(nodes.iter().all(|(_, knows)| !matches!(knows, Ok(false))))),
        Err(Error::Denied(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
