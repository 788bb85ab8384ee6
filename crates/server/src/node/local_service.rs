//! The admin socket (`admin.sock` in the data folder) of a cluster member. It serves unsealing,
//! even before the client port can open, and operations that require access to the machine.

use std::sync::Arc;

use anyhow::Context;
use tokio::time::Instant;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::transport::server::UdsConnectInfo;
use tonic::{Request, Response, Status};
use twinkeep_pipeline::ports::{UnsealProgress, UnsealSecret};
use twinkeep_proto::local::v1::local_service_server::{LocalService, LocalServiceServer};
use twinkeep_proto::local::v1::{
    DescribeClusterRequest, DescribeClusterResponse, GoAloneRequest, GoAloneResponse, InitRequest,
    InitResponse, KeepServingRequest, KeepServingResponse, MigrateClusterRequest,
    MigrateClusterResponse, RecoverAdminRequest, RecoverAdminResponse, UnsealRequest,
    UnsealResponse, unseal_request,
};
use zeroize::Zeroizing;

use super::assembly::Assembly;
use super::{admin_recovery, keep_serving, migration};
use crate::admin::unseal::Unsealer;
use crate::config::Role;
use crate::identity::DataDir;

/// Serves the admin socket until the process exits.
pub(crate) fn open(data: &DataDir, assembly: &Arc<Assembly>, role: Role) -> anyhow::Result<()> {
    let listener = super::bind_admin_socket(data)?;
    let unsealer = (role == Role::Data).then(|| Arc::clone(&assembly.unsealer));
    let handler =
        LocalHandler { assembly: Arc::clone(assembly), unsealer, started: Instant::now() };
    let server = Server::builder().add_service(LocalServiceServer::new(handler));
    tokio::spawn(async move {
        let served = server.serve_with_incoming(UnixListenerStream::new(listener)).await;
        if let Err(error) = served.context("the admin socket failed") {
            tracing::error!(
                error = format!("{error:#}"),
                "this node is not accepting local unseal requests"
            );
        }
    });
    Ok(())
}

/// Implements `LocalService` on a cluster member.
struct LocalHandler {
    assembly: Arc<Assembly>,
    /// `None` on a witness, which has no keys.
    unsealer: Option<Arc<Unsealer>>,
    started: Instant,
}

impl LocalHandler {
    /// Runs an audited call for the local user. It is a separate task, so that the audit record is
    /// written even if the caller disconnects.
    async fn audited<Q, R, F>(
        &self,
        request: Request<Q>,
        run: impl FnOnce(Arc<Assembly>, Option<u32>, Q) -> F,
    ) -> Result<Response<R>, Status>
    where
        R: Send + 'static,
        F: Future<Output = Result<R, Status>> + Send + 'static,
    {
        if self.unsealer.is_none() {
            return Err(Status::failed_precondition(
                "a witness holds no keys; use the socket of a data node",
            ));
        }
        let peer = request.extensions().get::<UdsConnectInfo>().and_then(|info| info.peer_cred);
        let call =
            run(Arc::clone(&self.assembly), peer.map(|peer| peer.uid()), request.into_inner());
        let result = tokio::spawn(call).await.map_err(|_| Status::internal("the call panicked"))?;
        result.map(Response::new)
    }
}

#[tonic::async_trait]
impl LocalService for LocalHandler {
    async fn init(&self, _: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        Err(super::init::already_initialized())
    }

    async fn unseal(
        &self,
        request: Request<UnsealRequest>,
    ) -> Result<Response<UnsealResponse>, Status> {
        let witness = || Status::failed_precondition("a witness holds no keys");
        let unsealer = self.unsealer.as_ref().ok_or_else(witness)?;
        let missing = || Status::invalid_argument("secret: give a share or a passphrase");
        let secret = match request.into_inner().secret.ok_or_else(missing)? {
            unseal_request::Secret::Share(text) => UnsealSecret::Share(Zeroizing::new(text)),
            unseal_request::Secret::Passphrase(text) => {
                UnsealSecret::Passphrase(Zeroizing::new(text))
            }
        };
        let progress = unsealer.offer_async(secret).await;
        let UnsealProgress { sealed, shares_given, shares_needed } =
            progress.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(UnsealResponse { sealed, shares_given, shares_needed }))
    }

    async fn go_alone(
        &self,
        _: Request<GoAloneRequest>,
    ) -> Result<Response<GoAloneResponse>, Status> {
        let took_part = self.assembly.node().is_participating();
        if !took_part {
            self.assembly.node().manual_override();
        }
        Ok(Response::new(GoAloneResponse { took_part }))
    }

    async fn keep_serving(
        &self,
        request: Request<KeepServingRequest>,
    ) -> Result<Response<KeepServingResponse>, Status> {
        self.audited(request, keep_serving::keep_serving).await
    }

    async fn describe_cluster(
        &self,
        _: Request<DescribeClusterRequest>,
    ) -> Result<Response<DescribeClusterResponse>, Status> {
        let cluster = admin_recovery::cluster(&self.assembly)?;
        Ok(Response::new(DescribeClusterResponse {
            cluster_id: cluster.id.to_string(),
            incarnation: cluster.incarnation.get(),
            approvals_min: cluster.approvals_min.into(),
        }))
    }

    async fn recover_admin(
        &self,
        request: Request<RecoverAdminRequest>,
    ) -> Result<Response<RecoverAdminResponse>, Status> {
        self.audited(request, admin_recovery::recover).await
    }

    async fn migrate_cluster(
        &self,
        request: Request<MigrateClusterRequest>,
    ) -> Result<Response<MigrateClusterResponse>, Status> {
        let migrate =
            |assembly, uid, request| migration::migrate(assembly, self.started, uid, request);
        self.audited(request, migrate).await
    }
}
