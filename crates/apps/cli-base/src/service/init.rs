//! Initializes a cluster over a node's admin socket.

use std::path::Path;

use anyhow::{Context, bail};
use tonic::Code;
use twinkeep_pki::{PrivateKey, pem};
use twinkeep_proto::local::v1::local_service_client::LocalServiceClient;
use twinkeep_proto::local::v1::{InitRequest, InitResponse};

use crate::system::admin_socket;
use crate::system::private::{private_folder, write_private};

/// Bytes that have to fit into the folder of what is shown once: some files of a few hundred bytes
/// each, and 255 shares at most.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// Parses the lifetime of new CAs.
pub fn ca_lifetime_days(text: &str) -> Result<u32, String> {
    let days = crate::ui::duration::days(0..=u32::MAX)(text)?;
    twinkeep_core::ca::lifetime(days)?;
    Ok(days)
}

/// Generates the administrator's key, initializes the cluster, and writes the key, certificate,
/// root and bundle.
pub async fn initialize(
    socket: &Path,
    out: &Path,
    request: InitRequest,
) -> anyhow::Result<InitResponse> {
    check_outside_data_dir(out, socket)?;
    private_folder(out)?;
    // The output is available only once, so no existing file may prevent writing it.
    let entries = std::fs::read_dir(out).with_context(|| {
        format!(
            "cannot read --out {}: if another user owns it, choose another directory",
            out.display()
        )
    });
    if entries?.next().is_some() {
        bail!("{} is not empty; choose another directory", out.display());
    }
    check_free_space(out)?;
    let admin = &request.admin.clone();
    let key_file = out.join(format!("{admin}.key"));
    let key = PrivateKey::generate().context("cannot generate the administrator's key")?;
    let admin_csr_pem = pem::certificate_request(&key.certificate_request()?);
    // The key is on disk before the certificate exists: were it lost, nobody could administer.
    write_private(&key_file, pem::danger_private_key(&key).as_bytes())?;
    let response = match call(socket, InitRequest { admin_csr_pem, ..request }).await {
        Ok(response) => response,
        Err(InitError::Refused(why)) => {
            let _ = std::fs::remove_file(&key_file);
            bail!(why);
        }
        Err(InitError::Unknown(error)) => {
            return Err(error.context(format!(
                "the cluster may or may not be initialized; the administrator's key is kept in {}",
                key_file.display()
            )));
        }
    };
    save_output(&out.join(format!("{admin}.pem")), response.admin_certificate_pem.as_bytes())?;
    save_output(&out.join("endpoint-root.pem"), response.endpoint_root_pem.as_bytes())?;
    save_output(&out.join("recovery-bundle"), &response.recovery_bundle)?;
    Ok(response)
}

/// Refuses a folder inside the node's data folder: shares beside the state that they unseal protect
/// nothing.
fn check_outside_data_dir(out: &Path, socket: &Path) -> anyhow::Result<()> {
    let out = std::path::absolute(out)?;
    // A path that does not exist yet cannot be a symlink.
    let existing = out.ancestors().find_map(|folder| folder.canonicalize().ok());
    let socket = socket.canonicalize().ok();
    let data = socket.as_deref().and_then(Path::parent);
    if let (Some(existing), Some(data)) = (existing, data)
        && existing.starts_with(data)
    {
        bail!(
            "--out {} is inside the node's data directory, next to the data that the shares \
             unseal; choose a directory elsewhere",
            out.display()
        );
    }
    Ok(())
}

/// Refuses a folder that is full, before there is anything to keep in it.
fn check_free_space(folder: &Path) -> anyhow::Result<()> {
    let file = folder.join(".room");
    let written = write_private(&file, &vec![0; OUTPUT_BYTES_MAX]);
    let _ = std::fs::remove_file(&file);
    written.with_context(|| {
        format!(
            "{} has no room for the one-time output; no cluster was initialized",
            folder.display()
        )
    })
}

/// Writes a file of what is shown once.
pub fn save_output(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_private(path, bytes).context(
        "the cluster was initialized, but its one-time output could not be saved: stop the node, \
         empty its data directory, and initialize again",
    )
}

/// Why initialization was not confirmed.
enum InitError {
    /// The cluster was not initialized.
    Refused(String),
    /// The cluster may have been initialized.
    Unknown(anyhow::Error),
}

async fn call(socket: &Path, request: InitRequest) -> Result<InitResponse, InitError> {
    let refused = |error: anyhow::Error| InitError::Refused(format!("{error:#}"));
    let channel = admin_socket::connect(socket).await.map_err(refused)?;
    match LocalServiceClient::new(channel).init(request).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status)
            if matches!(status.code(), Code::InvalidArgument | Code::FailedPrecondition) =>
        {
            Err(InitError::Refused(status.message().to_owned()))
        }
        Err(status) => Err(InitError::Unknown(anyhow::anyhow!("{}", status.message()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_time_output_is_refused_inside_the_data_directory() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let socket = data.join("admin.sock");
        std::fs::write(&socket, "").unwrap();
        for inside in [data.clone(), data.join("ceremony"), data.join("new/ceremony")] {
            let refused = check_outside_data_dir(&inside, &socket).unwrap_err().to_string();
            assert!(refused.contains("choose a directory elsewhere"), "{refused}");
        }
        check_outside_data_dir(&folder.path().join("ceremony"), &socket).unwrap();
        check_outside_data_dir(&folder.path().join("data-ceremony"), &socket).unwrap();
    }
}
