//! The public API of release 0.4.0's Rust client. This file must compile unchanged; nothing runs.
//!
//! Types without `#[non_exhaustive]` are matched and constructed in full, as a program may do.
//! `proto.binpb` covers the fields of the messages. Items with `#[doc(hidden)]` are not promised.

#![expect(dead_code, reason = "the compiler checks these functions")]

use std::fmt::{Debug, Display};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use twinkeep_client::audit::{Group, Grouper, Search, Searched};
use twinkeep_client::file::{
    BadChunk, BadPreface, ChunkSize, DecryptError, DecryptOptions, Decrypted, EncryptError,
    EncryptOptions, Encrypted, FileName, InvalidName, Malformed, Metadata, Modified, Progress,
    RewrapError, RewrapOptions, SealError, begins_file,
};
use twinkeep_client::v1::method::{self, ApprovalMode, Method};
use twinkeep_client::{
    Activity, Answers, BuildError, Builder, Client, Context, DataKeyError, DataKeyOptions,
    DataKeys, Error, Fault, NodeActivity, Outcome, Refusal, Refuser, Safety, begins_ciphertext, v1,
    wipe,
};
use zeroize::Zeroizing;

fn is<T>(_: T) {}

fn returns<T>(_: impl Future<Output = T> + Send) {}

// Some errors have types that the client does not export, so a program can use only their traits.
fn is_error(_: impl std::error::Error + Send + Sync + 'static) {}

fn is_cloned_error(_: impl std::error::Error + Clone + Eq + Send + Sync + 'static) {}

fn is_copied_error(_: impl std::error::Error + Copy + Eq + Send + Sync + 'static) {}

fn shared<T: Debug + Send + Sync + Unpin>() {}

fn sent<T: Debug + Send + Unpin>() {}

fn cloned<T: Debug + Clone + Send + Sync + Unpin>() {}

fn compared<T: Debug + Clone + Eq + Send + Sync + Unpin>() {}

fn copied<T: Debug + Copy + Eq + Send + Sync + Unpin>() {}

fn error<T: std::error::Error + Send + Sync + 'static>() {}

fn traits() {
    shared::<(Builder, Grouper, Search, RewrapOptions)>();
    sent::<(Answers<v1::TailAuditResponse>, EncryptOptions<'_>, DecryptOptions<'_>)>();
    cloned::<(Client, DataKeys, DataKeyOptions, DataKeyError, Error, Group, Searched)>();
    compared::<(Activity, NodeActivity, Refusal, Fault, Context<'_>)>();
    compared::<(Encrypted, Decrypted, Metadata, FileName)>();
    copied::<(Outcome, Refuser, Safety, Method, ApprovalMode)>();
    copied::<(BadChunk, BadPreface, ChunkSize, InvalidName, Malformed, Modified, SealError)>();
    error::<Error>();
    error::<BuildError>();
    error::<DataKeyError>();
    error::<EncryptError>();
    error::<DecryptError>();
    error::<RewrapError>();
    error::<BadChunk>();
    error::<BadPreface>();
    error::<InvalidName>();
    error::<Malformed>();
    error::<SealError>();
    is::<(Builder, DataKeyOptions, Grouper, ChunkSize, Metadata)>(Default::default());
    is::<(EncryptOptions<'_>, DecryptOptions<'_>, RewrapOptions)>(Default::default());
    is::<fn(&Group, &Group) -> bool>(Group::eq);
    is::<fn(v1::ItemError) -> Error>(Error::from);
    is::<fn(Error) -> DataKeyError>(DataKeyError::from);
    is::<fn(SealError) -> EncryptError>(EncryptError::from);
    is::<fn(Malformed) -> DecryptError>(DecryptError::from);
    is::<fn(BadPreface) -> DecryptError>(DecryptError::from);
    is::<fn(BadChunk) -> DecryptError>(DecryptError::from);
    is::<fn(DecryptError) -> RewrapError>(RewrapError::from);
    is::<fn(EncryptError) -> RewrapError>(RewrapError::from);
}

fn functions() {
    is::<fn(&[u8]) -> bool>(begins_ciphertext);
    is::<fn(&[u8]) -> bool>(begins_file);
    is::<fn(Bytes) -> bool>(wipe);
}

fn builder<S: Into<String>, B: Into<Vec<u8>>, P: Into<PathBuf>>() {
    is::<fn(Builder, S) -> Builder>(Builder::endpoint);
    is::<fn(Builder, &'static str, S) -> Builder>(Builder::endpoint_in);
    is::<fn(Builder, S, &'static str) -> Builder>(Builder::endpoint_in);
    is::<fn(Builder, S) -> Builder>(Builder::zone);
    is::<fn(Builder, B) -> Builder>(Builder::root);
    is::<fn(Builder, P) -> Builder>(Builder::root_file);
    is::<fn(Builder, Vec<[u8; 32]>) -> Builder>(Builder::node_keys);
    is::<fn(Builder, B, B) -> Builder>(Builder::identity);
    is::<fn(Builder, P, P) -> Builder>(Builder::identity_files);
    is::<fn(Builder, S) -> Builder>(Builder::token);
    is::<fn(Builder, P) -> Builder>(Builder::token_file);
    is::<fn(Builder, Duration) -> Builder>(Builder::crypto_deadline);
    is::<fn(Builder, Duration) -> Builder>(Builder::control_deadline);
    is::<fn(Builder, Duration) -> Builder>(Builder::hedge_floor);
    is::<fn(Builder, Duration, Duration) -> Builder>(Builder::connect_timeouts);
    is::<fn(Builder, Duration) -> Builder>(Builder::keep_alive);
    is::<fn(Builder, bool) -> Builder>(Builder::follow_topology);
    is::<fn(Builder, bool) -> Builder>(Builder::request_ids);
    is::<fn(Builder, bool) -> Builder>(Builder::crypto_stream);
    is::<fn(Builder, bool) -> Builder>(Builder::health_probes);
    is::<fn(Builder, P) -> Builder>(Builder::memory_file);
    is::<fn(Builder, SocketAddr) -> Builder>(Builder::proxy_for);
    is::<fn(Builder) -> Result<Client, BuildError>>(Builder::build);
}

fn build_error(error: BuildError) {
    match error {
        BuildError::NoEndpoint | BuildError::NoRoot => {}
        BuildError::Endpoint(address) => is::<String>(address),
        BuildError::Read { path, source } => is::<(PathBuf, io::Error)>((path, source)),
        BuildError::Memory { path, why } => is::<(PathBuf, String)>((path, why)),
        BuildError::Root(source) => {
            is::<BuildError>(source.clone().into());
            is_cloned_error(source);
        }
        BuildError::Identity(source) => is_error(source),
        BuildError::Tls(source) => {
            is::<BuildError>(source.clone().into());
            is_cloned_error(source);
        }
        _ => {}
    }
}

fn client(client: &Client, notify: fn(&str)) -> Result<(), BuildError> {
    is::<fn() -> Builder>(Client::builder);
    is::<fn(&Client, Duration) -> Client>(Client::with_deadline);
    is::<Client>(client.waiting_for_approval(notify));
    is::<fn(&Client, &str) -> Option<Client>>(Client::at);
    is::<fn(&Client) -> Client>(Client::any_state);
    is::<fn(&Client, &str) -> Client>(Client::with_traceparent);
    is::<fn(&Client) -> u64>(Client::state_index);
    is::<fn(&Client, u64)>(Client::require_state_index);
    is::<fn(&Client) -> Activity>(Client::activity);
    is::<fn(&Client) -> Option<(String, u64)>>(Client::cluster);
    returns::<Result<v1::PendingApproval, Error>>(client.approval(""));
    client.reload_identity().map_err(BuildError::Identity)?;
    Ok(client.reload_identity()?)
}

fn answers(mut answers: Answers<v1::TailAuditResponse>) {
    returns::<Result<Option<v1::TailAuditResponse>, Error>>(answers.next());
}

fn call_error(error: Error) {
    is::<fn(&Error) -> bool>(Error::is_retryable);
    is::<fn(&Error) -> Option<Duration>>(Error::retry_after);
    is::<fn(&Error) -> Outcome>(Error::outcome);
    is::<fn(&Error) -> Option<v1::ErrorReason>>(Error::reason);
    is::<fn(&Error) -> Option<&str>>(Error::request_id);
    is::<fn(&Error) -> Option<&str>>(Error::approval_id);
    match error.outcome() {
        Outcome::NotDone | Outcome::Unknown => {}
    }
    match error {
        Error::Invalid(message)
        | Error::Unauthenticated(message)
        | Error::Denied(message)
        | Error::NotFound(message)
        | Error::Exists(message)
        | Error::Precondition(message)
        | Error::Aborted(message) => is::<twinkeep_client::Detail>(message),
        Error::CertificateRefused { refusal, others } => is::<(Refusal, usize)>((refusal, others)),
        Error::Exhausted { message, retry_after } => {
            is::<(twinkeep_client::Detail, Option<Duration>)>((message, retry_after));
        }
        Error::Unavailable { message, attempts, outcome } => {
            is::<(twinkeep_client::Detail, u32, Outcome)>((message, attempts, outcome));
        }
        Error::DeadlineExceeded { limit, message, outcome } => {
            is::<(Duration, twinkeep_client::Detail, Outcome)>((limit, message, outcome));
        }
        Error::Damaged { message, outcome } | Error::Internal { message, outcome } => {
            is::<(twinkeep_client::Detail, Outcome)>((message, outcome));
        }
        Error::Other { code, message, outcome } => {
            is::<(tonic::Code, twinkeep_client::Detail, Outcome)>((code, message, outcome));
        }
        _ => {}
    }
}

fn refusal(address: String, by: Refuser, fault: Fault) -> impl Display {
    is::<[Refuser; 2]>([Refuser::Node, Refuser::Client]);
    is::<[Fault; 10]>([
        Fault::NotValidNow,
        Fault::UnknownIssuer,
        Fault::Revoked,
        Fault::OtherName(String::new()),
        Fault::NotACaller,
        Fault::Missing,
        Fault::OtherCluster { found: String::new(), known: String::new() },
        Fault::OldIncarnation { found: 0_u64, newest: 0_u64 },
        Fault::Other(String::new()),
        Fault::NotPinned,
    ]);
    is::<fn(&Refusal) -> &'static str>(Refusal::way_out);
    Refusal { address, by, fault }
}

fn safety() -> [Safety; 6] {
    use Safety::{Batch, Crypto, Laborious, Once, Read, Repeatable};
    [Crypto, Batch, Read, Repeatable, Laborious, Once]
}

fn activity(all: Activity, node: NodeActivity) {
    is::<fn(&Activity) -> String>(Activity::prometheus);
    is::<[u64; 3]>([all.failed_calls, all.budget_refusals, all.budget_left]);
    is::<[u64; 2]>([all.change_budget_left, all.incarnation]);
    is::<Vec<NodeActivity>>(all.nodes);
    is::<(String, Option<String>)>((node.address, node.zone));
    is::<(bool, u32)>((node.is_ejected, node.open_attempts));
    is::<[u64; 5]>([node.attempts, node.retries, node.hedges, node.hedges_won, node.out_hedged]);
    is::<[u64; 4]>([node.failures, node.ejections, node.readmissions, node.failed_probes]);
    is::<[u64; 2]>([node.spilled_calls, node.warming_calls]);
}

fn audit(client: &Client, mut search: Search, record: v1::AuditRecord, node: v1::Endpoint) {
    is(Group { record, duplicates: Vec::<v1::AuditRecord>::new() });
    is(Searched { node, error: None::<Error>, retained_since_unix_ms: 0_u64 });
    is::<fn(&mut Grouper, v1::AuditRecord)>(Grouper::push);
    is::<fn(&mut Grouper, bool) -> Option<Group>>(Grouper::pop);
    returns::<Option<Group>>(search.next());
    is::<Option<&Searched>>(search.nodes().next());
    let request = v1::SearchAuditRequest::default();
    returns::<Result<Search, Error>>(client.search_audit_everywhere(request));
    returns::<Result<Vec<(v1::Endpoint, Result<u64, Error>)>, Error>>(
        client.at_every_node(|node: Client| async move { Ok(node.state_index()) }),
    );
}

fn context<'a>(bytes: &'a [u8], pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) {
    is::<usize>(Context::ENCODED_BYTES_MAX);
    is::<[Context<'static>; 2]>([Context::NONE, Context::EMPTY_MAP]);
    is::<Context<'static>>(const { Context::of_secret(b"") });
    for made in
        [Context::from_pairs(pairs), Context::from_raw(bytes), Context::from_long_raw(bytes)]
    {
        match made {
            Ok(context) => {
                is::<Option<&'a [u8]>>(context.as_raw());
                is::<Context<'a>>(context.for_text());
                is::<&[(&'a [u8], &'a [u8])]>(context.pairs());
            }
            Err(error) => is_copied_error(error),
        }
    }
}

fn data_keys<S: Into<String>, V: Into<String>>(keys: &DataKeys, bytes: &[u8], pairs: Vec<(S, V)>) {
    is::<fn(DataKeyOptions, Duration) -> DataKeyOptions>(DataKeyOptions::age_max);
    is::<fn(DataKeyOptions, u64) -> DataKeyOptions>(DataKeyOptions::messages_max);
    is::<fn(DataKeyOptions, u64) -> DataKeyOptions>(DataKeyOptions::bytes_max);
    is::<fn(DataKeyOptions, usize) -> DataKeyOptions>(DataKeyOptions::opened_max);
    is::<DataKeyOptions>(DataKeyOptions::default().encryption_context::<S, V>(pairs));
    is::<fn(&Client, S, DataKeyOptions) -> DataKeys>(Client::data_keys);
    is::<fn(&DataKeys) -> &str>(DataKeys::key_id);
    returns::<Result<Bytes, DataKeyError>>(keys.seal(bytes, &Context::NONE));
    returns::<Result<Zeroizing<Vec<u8>>, DataKeyError>>(keys.open(bytes, &Context::NONE));
}

fn data_key_error(error: DataKeyError) {
    is::<fn(&DataKeyError) -> bool>(DataKeyError::is_retryable);
    is::<DataKeyError>(DataKeyError::NoKey);
    match error {
        DataKeyError::Call(source) => is::<Error>(source),
        DataKeyError::Seal(source) => {
            is_copied_error(source);
            is::<DataKeyError>(source.into());
        }
        DataKeyError::NoMessage(source) => {
            is_copied_error(source);
            is::<DataKeyError>(source.into());
        }
        DataKeyError::Invalid(source) => {
            is_copied_error(source);
            is::<DataKeyError>(source.into());
        }
        _ => {}
    }
}

fn files<R, W>(client: &Client, streams: impl Fn() -> (R, W), total: &mut u64)
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
{
    let context = Vec::<v1::ContextPair>::new;
    let (metadata, chunk_size) = (Metadata::default(), ChunkSize::MIN);
    let progress: Progress<'_> = Box::new(|bytes: u64| *total += bytes);
    let options =
        EncryptOptions { context: context(), metadata, chunk_size, progress: Some(progress) };
    let (reader, writer) = streams();
    returns::<Result<Encrypted, EncryptError>>(
        client.encrypt_file::<R, W>("", reader, writer, options),
    );

    let progress = None::<Progress<'_>>;
    let options = DecryptOptions { context: context(), key_id: String::new(), progress };
    let (reader, writer) = streams();
    returns::<Result<Decrypted, DecryptError>>(
        client.decrypt_file::<R, W>(reader, writer, options),
    );

    let options = RewrapOptions { context: context(), destination_key_id: String::new() };
    let (reader, writer) = streams();
    returns::<Result<Encrypted, RewrapError>>(client.rewrap_file::<R, W>(reader, writer, options));
}

fn file_details(bytes: u64, name: Option<FileName>, mode: Option<u16>, seconds: i64, nanos: u32) {
    let metadata = Metadata { name, mode, modified: Some(Modified { seconds, nanos }) };
    is(Encrypted { bytes, key_id: String::new(), key_version_id: String::new() });
    is(Decrypted { bytes, metadata, key_id: String::new(), key_version_id: String::new() });
    is::<usize>(FileName::LEN_MAX);
    is::<fn(&[u8]) -> Result<FileName, InvalidName>>(FileName::parse);
    is::<fn(&FileName) -> &[u8]>(FileName::as_bytes);
    is::<InvalidName>(InvalidName);
    is::<Option<ChunkSize>>(const { ChunkSize::from_exponent(16_u8) });
    is::<u8>(const { ChunkSize::MIN.exponent() });
    is::<[usize; 2]>(const { [ChunkSize::MAX.bytes(), ChunkSize::MAX.sealed_bytes()] });
}

fn file_errors(encrypt: EncryptError, decrypt: DecryptError, rewrap: RewrapError) {
    is::<(EncryptError, DecryptError)>((EncryptError::Stopped, DecryptError::Stopped));
    match encrypt {
        EncryptError::DataKey(source) => is::<Error>(source),
        EncryptError::DataKeyLen(length) => is::<usize>(length),
        EncryptError::Read(source) | EncryptError::Write(source) => is::<io::Error>(source),
        EncryptError::Seal(source) => is::<SealError>(source),
        _ => {}
    }
    match decrypt {
        DecryptError::Malformed(source) => is::<Malformed>(source),
        DecryptError::WrongKey { asked, found } => is::<[String; 2]>([asked, found]),
        DecryptError::DataKey(source) => is::<Error>(source),
        DecryptError::DataKeyLen(length) => is::<usize>(length),
        DecryptError::Preface(source) => is::<BadPreface>(source),
        DecryptError::Chunk(source) => is::<BadChunk>(source),
        DecryptError::Read(source) | DecryptError::Write(source) => is::<io::Error>(source),
        _ => {}
    }
    match rewrap {
        RewrapError::Decrypt(source) => is::<DecryptError>(source),
        RewrapError::Encrypt(source) => is::<EncryptError>(source),
        _ => {}
    }
}

fn file_error_sources(seal: SealError, header: Malformed, preface: BadPreface, chunk: BadChunk) {
    match seal {
        SealError::Randomness => {}
        SealError::WrappedKeyLen(length) => is::<usize>(length),
        SealError::TooManyChunks(size) => is::<ChunkSize>(size),
    }
    match header {
        Malformed::Magic | Malformed::TooShort => {}
        Malformed::Version(byte)
        | Malformed::Suite(byte)
        | Malformed::ChunkSize(byte)
        | Malformed::Flags(byte) => is::<u8>(byte),
        Malformed::WrappedKeyLen(length) => is::<usize>(length),
    }
    match preface {
        BadPreface::Damaged | BadPreface::UnknownMetadata => {}
    }
    match chunk {
        BadChunk::Damaged { chunk, offset }
        | BadChunk::End { chunk, offset }
        | BadChunk::Truncated { chunk, offset } => is::<[u64; 2]>([chunk, offset]),
        BadChunk::TooMany => {}
    }
}

/// The table of methods is generated from the protos' options, and grows with them.
fn method_table(one: Method) {
    use ApprovalMode::{Exempt, ExemptIf, Gated, Narrow};
    is::<&'static [Method]>(method::ALL);
    is::<(usize, v1::Permission)>((one.index, one.permission));
    is::<[&'static str; 3]>([one.path, one.service, one.name]);
    is::<[bool; 3]>([one.client_streaming, one.server_streaming, one.returns_secret]);
    is::<[bool; 2]>([one.is_write, one.allows_unconfirmed_disk]);
    is::<[ApprovalMode; 5]>([one.approval, Exempt, ExemptIf, Narrow, Gated]);
}

macro_rules! calls {
    ($client:ident: $($name:ident($request:ident) -> $response:ty;)*) => {
        $(returns::<Result<$response, Error>>($client.$name(v1::$request::default()));)*
    };
}

fn pages(client: &Client) {
    calls! { client:
        all_access_points(ListAccessPointsRequest) -> Vec<v1::AccessPoint>;
        all_access_point_policies(ListAccessPointPoliciesRequest) -> Vec<v1::AccessPointPolicy>;
        all_network_rules(ListNetworkRulesRequest) -> Vec<v1::NetworkRule>;
        all_client_keys(ListClientKeysRequest) -> Vec<v1::ClientKey>;
        all_approvals(ListApprovalsRequest) -> Vec<v1::PendingApproval>;
        all_credentials(ListCredentialsRequest) -> Vec<v1::Credential>;
        all_login_roles(ListLoginRolesRequest) -> Vec<v1::LoginRole>;
    }
}

fn access_service(client: &Client) {
    cloned::<v1::access_service_client::AccessServiceClient<tonic::transport::Channel>>();
    calls! { client:
        issue_caller_certificate(IssueCallerCertificateRequest)
            -> v1::IssueCallerCertificateResponse;
        grant_roles(GrantRolesRequest) -> v1::GrantRolesResponse;
        revoke_roles(RevokeRolesRequest) -> v1::RevokeRolesResponse;
        list_role_bindings(ListRoleBindingsRequest) -> v1::ListRoleBindingsResponse;
        set_default_instances(SetDefaultInstancesRequest) -> v1::SetDefaultInstancesResponse;
        create_access_key(CreateAccessKeyRequest) -> v1::CreateAccessKeyResponse;
        revoke_access_key(RevokeAccessKeyRequest) -> v1::RevokeAccessKeyResponse;
        list_access_keys(ListAccessKeysRequest) -> v1::ListAccessKeysResponse;
    }
}

fn access_point_service(client: &Client) {
    cloned::<v1::access_point_service_client::AccessPointServiceClient<tonic::transport::Channel>>(
    );
    calls! { client:
        put_access_point(PutAccessPointRequest) -> v1::PutAccessPointResponse;
        delete_access_point(DeleteAccessPointRequest) -> v1::DeleteAccessPointResponse;
        list_access_points(ListAccessPointsRequest) -> v1::ListAccessPointsResponse;
        put_access_point_policy(PutAccessPointPolicyRequest) -> v1::PutAccessPointPolicyResponse;
        delete_access_point_policy(DeleteAccessPointPolicyRequest)
            -> v1::DeleteAccessPointPolicyResponse;
        list_access_point_policies(ListAccessPointPoliciesRequest)
            -> v1::ListAccessPointPoliciesResponse;
        put_network_rule(PutNetworkRuleRequest) -> v1::PutNetworkRuleResponse;
        delete_network_rule(DeleteNetworkRuleRequest) -> v1::DeleteNetworkRuleResponse;
        list_network_rules(ListNetworkRulesRequest) -> v1::ListNetworkRulesResponse;
        create_client_key(CreateClientKeyRequest) -> v1::CreateClientKeyResponse;
        delete_client_key(DeleteClientKeyRequest) -> v1::DeleteClientKeyResponse;
        list_client_keys(ListClientKeysRequest) -> v1::ListClientKeysResponse;
    }
}

fn approval_service(client: &Client) {
    cloned::<v1::approval_service_client::ApprovalServiceClient<tonic::transport::Channel>>();
    calls! { client:
        put_approval_rule(PutApprovalRuleRequest) -> v1::PutApprovalRuleResponse;
        delete_approval_rule(DeleteApprovalRuleRequest) -> v1::DeleteApprovalRuleResponse;
        list_approval_rules(ListApprovalRulesRequest) -> v1::ListApprovalRulesResponse;
        list_approvals(ListApprovalsRequest) -> v1::ListApprovalsResponse;
        approve_change(ApproveChangeRequest) -> v1::ApproveChangeResponse;
        reject_change(RejectChangeRequest) -> v1::RejectChangeResponse;
    }
}

fn audit_service(client: &Client) {
    cloned::<v1::audit_service_client::AuditServiceClient<tonic::transport::Channel>>();
    calls! { client:
        describe_audit(DescribeAuditRequest) -> v1::DescribeAuditResponse;
        enable_audit_delivery(EnableAuditDeliveryRequest) -> v1::EnableAuditDeliveryResponse;
        disable_audit_delivery(DisableAuditDeliveryRequest) -> v1::DisableAuditDeliveryResponse;
        flush_audit(FlushAuditRequest) -> v1::FlushAuditResponse;
        set_audit_retention(SetAuditRetentionRequest) -> v1::SetAuditRetentionResponse;
        acknowledge_lost_node(AcknowledgeLostNodeRequest) -> v1::AcknowledgeLostNodeResponse;
        tail_audit(TailAuditRequest) -> Answers<v1::TailAuditResponse>;
        search_audit(SearchAuditRequest) -> Answers<v1::SearchAuditResponse>;
    }
}

fn instance_service(client: &Client) {
    cloned::<v1::instance_service_client::InstanceServiceClient<tonic::transport::Channel>>();
    calls! { client:
        create_instance(CreateInstanceRequest) -> v1::CreateInstanceResponse;
        describe_instance(DescribeInstanceRequest) -> v1::DescribeInstanceResponse;
        list_instances(ListInstancesRequest) -> v1::ListInstancesResponse;
        enable_instance(EnableInstanceRequest) -> v1::EnableInstanceResponse;
        upgrade_instance(UpgradeInstanceRequest) -> v1::UpgradeInstanceResponse;
        renew_instance(RenewInstanceRequest) -> v1::RenewInstanceResponse;
        update_instance(UpdateInstanceRequest) -> v1::UpdateInstanceResponse;
        release_instance(ReleaseInstanceRequest) -> v1::ReleaseInstanceResponse;
        cancel_instance_release(CancelInstanceReleaseRequest) -> v1::CancelInstanceReleaseResponse;
    }
}

fn key_service(client: &Client) {
    cloned::<v1::key_service_client::KeyServiceClient<tonic::transport::Channel>>();
    calls! { client:
        create_key(CreateKeyRequest) -> v1::CreateKeyResponse;
        describe_key(DescribeKeyRequest) -> v1::DescribeKeyResponse;
        list_keys(ListKeysRequest) -> v1::ListKeysResponse;
        enable_key(EnableKeyRequest) -> v1::EnableKeyResponse;
        disable_key(DisableKeyRequest) -> v1::DisableKeyResponse;
        update_key_description(UpdateKeyDescriptionRequest) -> v1::UpdateKeyDescriptionResponse;
        rotate_key(RotateKeyRequest) -> v1::RotateKeyResponse;
        update_rotation_policy(UpdateRotationPolicyRequest) -> v1::UpdateRotationPolicyResponse;
        schedule_key_deletion(ScheduleKeyDeletionRequest) -> v1::ScheduleKeyDeletionResponse;
        cancel_key_deletion(CancelKeyDeletionRequest) -> v1::CancelKeyDeletionResponse;
        set_deletion_protection(SetDeletionProtectionRequest) -> v1::SetDeletionProtectionResponse;
        set_min_key_versions(SetMinKeyVersionsRequest) -> v1::SetMinKeyVersionsResponse;
        delete_key_material(DeleteKeyMaterialRequest) -> v1::DeleteKeyMaterialResponse;
        set_key_certificate(SetKeyCertificateRequest) -> v1::SetKeyCertificateResponse;
        tag_key(TagKeyRequest) -> v1::TagKeyResponse;
        untag_key(UntagKeyRequest) -> v1::UntagKeyResponse;
        create_alias(CreateAliasRequest) -> v1::CreateAliasResponse;
        update_alias(UpdateAliasRequest) -> v1::UpdateAliasResponse;
        delete_alias(DeleteAliasRequest) -> v1::DeleteAliasResponse;
        forget_alias(ForgetAliasRequest) -> v1::ForgetAliasResponse;
        list_aliases(ListAliasesRequest) -> v1::ListAliasesResponse;
    }
}

fn hsm_service(client: &Client) {
    cloned::<v1::hsm_service_client::HsmServiceClient<tonic::transport::Channel>>();
    calls! { client:
        assign_hsm(AssignHsmRequest) -> v1::AssignHsmResponse;
        connect_hsm(ConnectHsmRequest) -> v1::ConnectHsmResponse;
        disconnect_hsm(DisconnectHsmRequest) -> v1::DisconnectHsmResponse;
        describe_hsm(DescribeHsmRequest) -> v1::DescribeHsmResponse;
        list_hsm_orphans(ListHsmOrphansRequest) -> v1::ListHsmOrphansResponse;
        destroy_hsm_orphan(DestroyHsmOrphanRequest) -> v1::DestroyHsmOrphanResponse;
        begin_import(BeginImportRequest) -> v1::BeginImportResponse;
        import_key(ImportKeyRequest) -> v1::ImportKeyResponse;
        set_hsm_seal(SetHsmSealRequest) -> v1::SetHsmSealResponse;
    }
}

fn cluster_service(client: &Client) {
    cloned::<v1::cluster_service_client::ClusterServiceClient<tonic::transport::Channel>>();
    calls! { client:
        get_status(GetStatusRequest) -> v1::GetStatusResponse;
        diagnose(DiagnoseRequest) -> v1::DiagnoseResponse;
        list_members(ListMembersRequest) -> v1::ListMembersResponse;
        admit_node(AdmitNodeRequest) -> v1::AdmitNodeResponse;
        promote_nodes(PromoteNodesRequest) -> v1::PromoteNodesResponse;
        remove_node(RemoveNodeRequest) -> v1::RemoveNodeResponse;
        rename_node(RenameNodeRequest) -> v1::RenameNodeResponse;
        drain_zone(DrainZoneRequest) -> v1::DrainZoneResponse;
        undrain_zone(UndrainZoneRequest) -> v1::UndrainZoneResponse;
        prefer_zone(PreferZoneRequest) -> v1::PreferZoneResponse;
        unseal(UnsealRequest) -> v1::UnsealResponse;
        seal(SealRequest) -> v1::SealResponse;
        raise_cluster_version(RaiseClusterVersionRequest) -> v1::RaiseClusterVersionResponse;
        list_access_changes(ListAccessChangesRequest) -> v1::ListAccessChangesResponse;
        set_cluster_clock(SetClusterClockRequest) -> v1::SetClusterClockResponse;
        set_timing_profile(SetTimingProfileRequest) -> v1::SetTimingProfileResponse;
        set_rate_limits(SetRateLimitsRequest) -> v1::SetRateLimitsResponse;
        describe_cas(DescribeCasRequest) -> v1::DescribeCasResponse;
        rotate_ca(RotateCaRequest) -> v1::RotateCaResponse;
        describe_root(DescribeRootRequest) -> v1::DescribeRootResponse;
        stage_root(StageRootRequest) -> v1::StageRootResponse;
        switch_root(SwitchRootRequest) -> v1::SwitchRootResponse;
        cancel_root(CancelRootRequest) -> v1::CancelRootResponse;
        confirm_key_deletions(ConfirmKeyDeletionsRequest) -> v1::ConfirmKeyDeletionsResponse;
        list_exposure(ListExposureRequest) -> v1::ListExposureResponse;
        set_snapshot_schedule(SetSnapshotScheduleRequest) -> v1::SetSnapshotScheduleResponse;
        get_snapshot_schedule(GetSnapshotScheduleRequest) -> v1::GetSnapshotScheduleResponse;
        disable_snapshot_schedule(DisableSnapshotScheduleRequest)
            -> v1::DisableSnapshotScheduleResponse;
        watch_topology(WatchTopologyRequest) -> Answers<v1::WatchTopologyResponse>;
        save_snapshot(SaveSnapshotRequest) -> Answers<v1::SaveSnapshotResponse>;
    }
}

fn crypto_service(client: &Client) {
    cloned::<v1::crypto_service_client::CryptoServiceClient<tonic::transport::Channel>>();
    calls! { client:
        encrypt(EncryptRequest) -> v1::EncryptResponse;
        decrypt(DecryptRequest) -> v1::DecryptResponse;
        re_encrypt(ReEncryptRequest) -> v1::ReEncryptResponse;
        generate_data_key(GenerateDataKeyRequest) -> v1::GenerateDataKeyResponse;
        generate_data_key_without_plaintext(GenerateDataKeyWithoutPlaintextRequest)
            -> v1::GenerateDataKeyWithoutPlaintextResponse;
        sign(SignRequest) -> v1::SignResponse;
        verify(VerifyRequest) -> v1::VerifyResponse;
        generate_mac(GenerateMacRequest) -> v1::GenerateMacResponse;
        verify_mac(VerifyMacRequest) -> v1::VerifyMacResponse;
        get_public_key(GetPublicKeyRequest) -> v1::GetPublicKeyResponse;
        generate_random(GenerateRandomRequest) -> v1::GenerateRandomResponse;
        encrypt_batch(EncryptBatchRequest) -> v1::EncryptBatchResponse;
        decrypt_batch(DecryptBatchRequest) -> v1::DecryptBatchResponse;
        re_encrypt_batch(ReEncryptBatchRequest) -> v1::ReEncryptBatchResponse;
        generate_data_key_batch(GenerateDataKeyBatchRequest) -> v1::GenerateDataKeyBatchResponse;
        generate_data_key_without_plaintext_batch(GenerateDataKeyWithoutPlaintextBatchRequest)
            -> v1::GenerateDataKeyWithoutPlaintextBatchResponse;
        sign_batch(SignBatchRequest) -> v1::SignBatchResponse;
        verify_batch(VerifyBatchRequest) -> v1::VerifyBatchResponse;
        generate_mac_batch(GenerateMacBatchRequest) -> v1::GenerateMacBatchResponse;
        verify_mac_batch(VerifyMacBatchRequest) -> v1::VerifyMacBatchResponse;
        get_public_key_batch(GetPublicKeyBatchRequest) -> v1::GetPublicKeyBatchResponse;
        generate_random_batch(GenerateRandomBatchRequest) -> v1::GenerateRandomBatchResponse;
    }
}

fn data_key_service(client: &Client) {
    cloned::<v1::data_key_service_client::DataKeyServiceClient<tonic::transport::Channel>>();
    calls! { client:
        generate_data_key_pair(GenerateDataKeyPairRequest) -> v1::GenerateDataKeyPairResponse;
        generate_data_key_pair_without_plaintext(GenerateDataKeyPairWithoutPlaintextRequest)
            -> v1::GenerateDataKeyPairWithoutPlaintextResponse;
        generate_and_export_data_key(GenerateAndExportDataKeyRequest)
            -> v1::GenerateAndExportDataKeyResponse;
        export_data_key(ExportDataKeyRequest) -> v1::ExportDataKeyResponse;
        derive_shared_secret(DeriveSharedSecretRequest) -> v1::DeriveSharedSecretResponse;
        encapsulate(EncapsulateRequest) -> v1::EncapsulateResponse;
        decapsulate(DecapsulateRequest) -> v1::DecapsulateResponse;
    }
}

fn database_service(client: &Client) {
    cloned::<v1::database_service_client::DatabaseServiceClient<tonic::transport::Channel>>();
    calls! { client:
        put_database_connection(PutDatabaseConnectionRequest) -> v1::PutDatabaseConnectionResponse;
        list_database_connections(ListDatabaseConnectionsRequest)
            -> v1::ListDatabaseConnectionsResponse;
        delete_database_connection(DeleteDatabaseConnectionRequest)
            -> v1::DeleteDatabaseConnectionResponse;
    }
}

fn external_service(client: &Client) {
    cloned::<v1::external_service_client::ExternalServiceClient<tonic::transport::Channel>>();
    calls! { client:
        connect_external(ConnectExternalRequest) -> v1::ConnectExternalResponse;
        disconnect_external(DisconnectExternalRequest) -> v1::DisconnectExternalResponse;
        describe_external(DescribeExternalRequest) -> v1::DescribeExternalResponse;
        set_xks_proxy(SetXksProxyRequest) -> v1::SetXksProxyResponse;
    }
}

fn login_service(client: &Client) {
    cloned::<v1::login_service_client::LoginServiceClient<tonic::transport::Channel>>();
    calls! { client:
        login(LoginRequest) -> v1::LoginResponse;
        create_child_token(CreateChildTokenRequest) -> v1::CreateChildTokenResponse;
        renew_own_token(RenewOwnTokenRequest) -> v1::RenewOwnTokenResponse;
        revoke_own_token(RevokeOwnTokenRequest) -> v1::RevokeOwnTokenResponse;
        put_login_role(PutLoginRoleRequest) -> v1::PutLoginRoleResponse;
        delete_login_role(DeleteLoginRoleRequest) -> v1::DeleteLoginRoleResponse;
        list_login_roles(ListLoginRolesRequest) -> v1::ListLoginRolesResponse;
        create_secret_id(CreateSecretIdRequest) -> v1::CreateSecretIdResponse;
        revoke_secret_id(RevokeSecretIdRequest) -> v1::RevokeSecretIdResponse;
        list_secret_ids(ListSecretIdsRequest) -> v1::ListSecretIdsResponse;
    }
}

fn network_service(client: &Client) {
    cloned::<v1::network_service_client::NetworkServiceClient<tonic::transport::Channel>>();
    calls! { client:
        describe_network(DescribeNetworkRequest) -> v1::DescribeNetworkResponse;
        set_region(SetRegionRequest) -> v1::SetRegionResponse;
        create_vpc(CreateVpcRequest) -> v1::CreateVpcResponse;
        update_vpc(UpdateVpcRequest) -> v1::UpdateVpcResponse;
        delete_vpc(DeleteVpcRequest) -> v1::DeleteVpcResponse;
        create_vswitch(CreateVswitchRequest) -> v1::CreateVswitchResponse;
        delete_vswitch(DeleteVswitchRequest) -> v1::DeleteVswitchResponse;
        create_endpoint_service(CreateEndpointServiceRequest) -> v1::CreateEndpointServiceResponse;
        update_endpoint_service(UpdateEndpointServiceRequest) -> v1::UpdateEndpointServiceResponse;
        delete_endpoint_service(DeleteEndpointServiceRequest) -> v1::DeleteEndpointServiceResponse;
    }
}

fn policy_service(client: &Client) {
    cloned::<v1::policy_service_client::PolicyServiceClient<tonic::transport::Channel>>();
    calls! { client:
        put_policy(PutPolicyRequest) -> v1::PutPolicyResponse;
        delete_policy(DeletePolicyRequest) -> v1::DeletePolicyResponse;
        list_policies(ListPoliciesRequest) -> v1::ListPoliciesResponse;
        explain_access(ExplainAccessRequest) -> v1::ExplainAccessResponse;
        validate_policy(ValidatePolicyRequest) -> v1::ValidatePolicyResponse;
        list_resource_access(ListResourceAccessRequest) -> v1::ListResourceAccessResponse;
    }
}

fn credential_service(client: &Client) {
    cloned::<v1::credential_service_client::CredentialServiceClient<tonic::transport::Channel>>();
    calls! { client:
        list_credentials(ListCredentialsRequest) -> v1::ListCredentialsResponse;
        revoke_certificate(RevokeCertificateRequest) -> v1::RevokeCertificateResponse;
        renew_certificate(RenewCertificateRequest) -> v1::RenewCertificateResponse;
        create_token(CreateTokenRequest) -> v1::CreateTokenResponse;
        revoke_token(RevokeTokenRequest) -> v1::RevokeTokenResponse;
        put_jwt_issuer(PutJwtIssuerRequest) -> v1::PutJwtIssuerResponse;
        delete_jwt_issuer(DeleteJwtIssuerRequest) -> v1::DeleteJwtIssuerResponse;
        list_jwt_issuers(ListJwtIssuersRequest) -> v1::ListJwtIssuersResponse;
        get_caller_identity(GetCallerIdentityRequest) -> v1::GetCallerIdentityResponse;
    }
}

fn secret_service(client: &Client) {
    cloned::<v1::secret_service_client::SecretServiceClient<tonic::transport::Channel>>();
    calls! { client:
        create_secret(CreateSecretRequest) -> v1::CreateSecretResponse;
        put_secret_value(PutSecretValueRequest) -> v1::PutSecretValueResponse;
        patch_secret_value(PatchSecretValueRequest) -> v1::PatchSecretValueResponse;
        get_secret_value(GetSecretValueRequest) -> v1::GetSecretValueResponse;
        describe_secret(DescribeSecretRequest) -> v1::DescribeSecretResponse;
        list_secrets(ListSecretsRequest) -> v1::ListSecretsResponse;
        update_secret(UpdateSecretRequest) -> v1::UpdateSecretResponse;
        re_encrypt_secret(ReEncryptSecretRequest) -> v1::ReEncryptSecretResponse;
        update_secret_version_stage(UpdateSecretVersionStageRequest)
            -> v1::UpdateSecretVersionStageResponse;
        delete_secret_versions(DeleteSecretVersionsRequest) -> v1::DeleteSecretVersionsResponse;
        undelete_secret_versions(UndeleteSecretVersionsRequest)
            -> v1::UndeleteSecretVersionsResponse;
        destroy_secret_versions(DestroySecretVersionsRequest) -> v1::DestroySecretVersionsResponse;
        delete_secret(DeleteSecretRequest) -> v1::DeleteSecretResponse;
        restore_secret(RestoreSecretRequest) -> v1::RestoreSecretResponse;
        update_secret_rotation_policy(UpdateSecretRotationPolicyRequest)
            -> v1::UpdateSecretRotationPolicyResponse;
        rotate_secret(RotateSecretRequest) -> v1::RotateSecretResponse;
        get_random_password(GetRandomPasswordRequest) -> v1::GetRandomPasswordResponse;
    }
}

macro_rules! constants {
    ($($name:ident)*) => {
        $(is::<Method>(method::$name);)*
    };
}

fn method_constants() {
    constants! {
        ISSUE_CALLER_CERTIFICATE GRANT_ROLES REVOKE_ROLES LIST_ROLE_BINDINGS SET_DEFAULT_INSTANCES
        CREATE_ACCESS_KEY REVOKE_ACCESS_KEY LIST_ACCESS_KEYS PUT_ACCESS_POINT DELETE_ACCESS_POINT
        LIST_ACCESS_POINTS PUT_ACCESS_POINT_POLICY DELETE_ACCESS_POINT_POLICY
        LIST_ACCESS_POINT_POLICIES PUT_NETWORK_RULE DELETE_NETWORK_RULE LIST_NETWORK_RULES
        CREATE_CLIENT_KEY DELETE_CLIENT_KEY LIST_CLIENT_KEYS PUT_APPROVAL_RULE DELETE_APPROVAL_RULE
        LIST_APPROVAL_RULES LIST_APPROVALS APPROVE_CHANGE REJECT_CHANGE TAIL_AUDIT SEARCH_AUDIT
        DESCRIBE_AUDIT ENABLE_AUDIT_DELIVERY DISABLE_AUDIT_DELIVERY FLUSH_AUDIT SET_AUDIT_RETENTION
        ACKNOWLEDGE_LOST_NODE CREATE_INSTANCE DESCRIBE_INSTANCE LIST_INSTANCES ENABLE_INSTANCE
        UPGRADE_INSTANCE RENEW_INSTANCE UPDATE_INSTANCE RELEASE_INSTANCE CANCEL_INSTANCE_RELEASE
        CREATE_KEY DESCRIBE_KEY LIST_KEYS ENABLE_KEY DISABLE_KEY UPDATE_KEY_DESCRIPTION ROTATE_KEY
        UPDATE_ROTATION_POLICY SCHEDULE_KEY_DELETION CANCEL_KEY_DELETION SET_DELETION_PROTECTION
        SET_MIN_KEY_VERSIONS DELETE_KEY_MATERIAL SET_KEY_CERTIFICATE TAG_KEY UNTAG_KEY CREATE_ALIAS
        UPDATE_ALIAS DELETE_ALIAS FORGET_ALIAS LIST_ALIASES ASSIGN_HSM CONNECT_HSM DISCONNECT_HSM
        DESCRIBE_HSM LIST_HSM_ORPHANS DESTROY_HSM_ORPHAN BEGIN_IMPORT IMPORT_KEY SET_HSM_SEAL
        GET_STATUS DIAGNOSE LIST_MEMBERS WATCH_TOPOLOGY ADMIT_NODE PROMOTE_NODES REMOVE_NODE
        RENAME_NODE DRAIN_ZONE UNDRAIN_ZONE PREFER_ZONE UNSEAL SEAL RAISE_CLUSTER_VERSION
        LIST_ACCESS_CHANGES SET_CLUSTER_CLOCK SET_TIMING_PROFILE SET_RATE_LIMITS DESCRIBE_CAS
        ROTATE_CA DESCRIBE_ROOT STAGE_ROOT SWITCH_ROOT CANCEL_ROOT CONFIRM_KEY_DELETIONS
        LIST_EXPOSURE SAVE_SNAPSHOT SET_SNAPSHOT_SCHEDULE GET_SNAPSHOT_SCHEDULE
        DISABLE_SNAPSHOT_SCHEDULE ENCRYPT ENCRYPT_BATCH DECRYPT DECRYPT_BATCH RE_ENCRYPT
        RE_ENCRYPT_BATCH GENERATE_DATA_KEY GENERATE_DATA_KEY_BATCH
        GENERATE_DATA_KEY_WITHOUT_PLAINTEXT GENERATE_DATA_KEY_WITHOUT_PLAINTEXT_BATCH SIGN
        SIGN_BATCH VERIFY VERIFY_BATCH GENERATE_MAC GENERATE_MAC_BATCH VERIFY_MAC VERIFY_MAC_BATCH
        GET_PUBLIC_KEY GET_PUBLIC_KEY_BATCH GENERATE_RANDOM GENERATE_RANDOM_BATCH CRYPTO_STREAM
        GENERATE_DATA_KEY_PAIR GENERATE_DATA_KEY_PAIR_WITHOUT_PLAINTEXT GENERATE_AND_EXPORT_DATA_KEY
        EXPORT_DATA_KEY DERIVE_SHARED_SECRET ENCAPSULATE DECAPSULATE PUT_DATABASE_CONNECTION
        LIST_DATABASE_CONNECTIONS DELETE_DATABASE_CONNECTION CONNECT_EXTERNAL DISCONNECT_EXTERNAL
        DESCRIBE_EXTERNAL SET_XKS_PROXY LOGIN CREATE_CHILD_TOKEN RENEW_OWN_TOKEN REVOKE_OWN_TOKEN
        PUT_LOGIN_ROLE DELETE_LOGIN_ROLE LIST_LOGIN_ROLES CREATE_SECRET_ID REVOKE_SECRET_ID
        LIST_SECRET_IDS DESCRIBE_NETWORK SET_REGION CREATE_VPC UPDATE_VPC DELETE_VPC CREATE_VSWITCH
        DELETE_VSWITCH CREATE_ENDPOINT_SERVICE UPDATE_ENDPOINT_SERVICE DELETE_ENDPOINT_SERVICE
        PUT_POLICY DELETE_POLICY LIST_POLICIES EXPLAIN_ACCESS VALIDATE_POLICY LIST_RESOURCE_ACCESS
        LIST_CREDENTIALS REVOKE_CERTIFICATE RENEW_CERTIFICATE CREATE_TOKEN REVOKE_TOKEN
        PUT_JWT_ISSUER DELETE_JWT_ISSUER LIST_JWT_ISSUERS GET_CALLER_IDENTITY CREATE_SECRET
        PUT_SECRET_VALUE PATCH_SECRET_VALUE GET_SECRET_VALUE DESCRIBE_SECRET LIST_SECRETS
        UPDATE_SECRET RE_ENCRYPT_SECRET UPDATE_SECRET_VERSION_STAGE DELETE_SECRET_VERSIONS
        UNDELETE_SECRET_VERSIONS DESTROY_SECRET_VERSIONS DELETE_SECRET RESTORE_SECRET
        UPDATE_SECRET_ROTATION_POLICY ROTATE_SECRET GET_RANDOM_PASSWORD
    }
}

macro_rules! copied_messages {
    ($($name:ident)*) => {
        $(is_copy::<v1::$name>();)*
    };
}

fn is_copy<T: Copy>() {}

// A message loses `Copy` when it gains a string, bytes or repeated field.
fn messages_that_are_copied() {
    copied_messages! {
        AuditRetention CancelCall CancelRootResponse ConfirmKeyDeletionsRequest
        ConfirmKeyDeletionsResponse CreateChildTokenRequest CreateEndpointServiceResponse
        CreateVpcResponse CreateVswitchResponse DeleteApprovalRuleResponse
        DeleteDatabaseConnectionResponse DeleteEndpointServiceResponse DeleteVpcResponse
        DescribeCasRequest DescribeNetworkRequest DescribeRootRequest DestroyHsmOrphanResponse
        DiagnoseRequest DisableAuditDeliveryResponse DisableSnapshotScheduleResponse FailClosed
        GenerateRandomRequest GetCallerIdentityRequest GetSnapshotScheduleRequest GetStatusRequest
        ImportedSecretVersion InstanceHealth InstanceSpecification InstanceUsage
        ListApprovalRulesRequest ListJwtIssuersRequest ListMembersRequest LogEnd PeerMachine
        RaiseClusterVersionRequest RaiseClusterVersionResponse RateLimits RejectChangeResponse
        RemoveNodeRequest RenewOwnTokenRequest RevokeOwnTokenRequest RewrapProgress RotateCaRequest
        SaveSnapshotRequest SealRequest SealResponse SecretSettings SetAuditRetentionResponse
        SetClusterClockRequest SetClusterClockResponse SetHsmSealRequest SetRateLimitsResponse
        SetRegionResponse TailAuditRequest Transit UnsealResponse UpdateEndpointServiceResponse
        WatchTopologyRequest WhenStale
    }
}
