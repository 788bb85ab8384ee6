//! The public API of release 0.5.0's Rust client. This file must compile; nothing runs.
//!
//! Types without `#[non_exhaustive]` are matched and constructed in full, as a program may do.
//! `proto.binpb` covers the messages and the RPCs, so only one generated method of each kind is
//! here. Items with `#[doc(hidden)]` are not promised.

#![expect(dead_code, reason = "the compiler checks these functions")]

use std::fmt::{Debug, Display};
use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use twinkeep_client::audit::{Group, Grouper, Search, Searched};
use twinkeep_client::contexts::{Config, ContextError, Endpoint, Selector};
use twinkeep_client::file::{
    BadChunk, BadPreface, ChunkSize, DecryptError, DecryptOptions, Decrypted, EncryptError,
    EncryptOptions, Encrypted, FileName, InvalidName, Malformed, Metadata, Modified, Progress,
    RewrapError, RewrapOptions, SealError, begins_file,
};
use twinkeep_client::v1::method::{self, ApprovalMode, Method};
use twinkeep_client::{
    Activity, Answers, BuildError, Builder, Client, Context, DataKeyError, DataKeyOptions,
    DataKeys, Error, Fault, Login, NodeActivity, Outcome, Refusal, Refuser, Safety,
    begins_ciphertext, v1, wipe,
};
use zeroize::Zeroizing;

fn is<T>(_: T) {}

fn returns<T>(_: impl Future<Output = T> + Send) {}

// Some errors have types that the client does not export, so a program can use only their traits.
fn is_error(_: impl std::error::Error + Send + Sync + 'static) {}

fn is_cloned_error(_: impl std::error::Error + Clone + Eq + Send + Sync + 'static) {}

fn is_copied_error(_: impl std::error::Error + Copy + Eq + Send + Sync + 'static) {}

// An error's message can be shown, and read as a `str`.
fn text(message: impl Display + Deref<Target = str>) -> String {
    message.to_string()
}

fn shared<T: Debug + Send + Sync + Unpin>() {}

fn sent<T: Debug + Send + Unpin>() {}

fn cloned<T: Debug + Clone + Send + Sync + Unpin>() {}

fn compared<T: Debug + Clone + Eq + Send + Sync + Unpin>() {}

fn copied<T: Debug + Copy + Eq + Send + Sync + Unpin>() {}

fn error<T: std::error::Error + Send + Sync + 'static>() {}

fn traits() {
    shared::<(Builder, Grouper, Login, Search, RewrapOptions)>();
    sent::<(Answers<v1::TailAuditResponse>, EncryptOptions<'_>, DecryptOptions<'_>)>();
    cloned::<(Client, DataKeys, DataKeyOptions, DataKeyError, Error, Group, Searched)>();
    compared::<(Activity, NodeActivity, Refusal, Fault, Context<'_>)>();
    compared::<(Encrypted, Decrypted, Metadata, FileName)>();
    copied::<(Outcome, Refuser, Safety, Method, ApprovalMode)>();
    copied::<(BadChunk, BadPreface, ChunkSize, InvalidName, Malformed, Modified, SealError)>();
    error::<Error>();
    error::<BuildError>();
    error::<ContextError>();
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
    is::<fn(Builder, Login) -> Builder>(Builder::login);
    is::<[fn(Builder, bool) -> Builder; 2]>([
        Builder::renew_certificate,
        Builder::defer_credential,
    ]);
    is::<[fn(Builder, S) -> Builder; 2]>([Builder::label, Builder::instance]);
    is::<fn(Option<&str>) -> Result<Builder, ContextError>>(Builder::from_context);
    is::<fn(Builder) -> Result<Client, BuildError>>(Builder::build);
}

fn login<S: Into<String>, P: Into<PathBuf>>() {
    is(Login::default());
    is::<[fn(Login, S) -> Login; 3]>([Login::role_id, Login::secret_id, Login::role]);
    is::<[fn(Login, S) -> Login; 2]>([Login::mount, Login::instance]);
    is::<[fn(Login, P) -> Login; 3]>([Login::role_id_file, Login::secret_id_file, Login::jwt_file]);
}

fn contexts(config: Config, name: Option<String>, path: Option<PathBuf>) {
    is::<fn(Selector) -> Result<Config, ContextError>>(Selector::load);
    is::<fn(Config) -> Builder>(Config::builder);
    is::<fn(&str) -> Result<Endpoint, String>>(Endpoint::parse);
    is(Selector { config: path, context: name.clone() });
    is(Endpoint { zone: name, address: String::new() });
    is::<Vec<Endpoint>>(config.endpoints);
    is::<[Option<String>; 2]>([config.zone, config.instance]);
    is::<[Option<PathBuf>; 2]>([config.root, config.token_file]);
    is::<[Option<PathBuf>; 2]>([config.certificate, config.private_key]);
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
    is::<fn(&Client, &str) -> Client>(Client::with_approval_reason);
    is::<fn(&Client)>(Client::reload_credential);
    returns::<Zeroizing<String>>(client.next_login_token(""));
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
        | Error::Aborted(message) => is(text(message)),
        Error::CertificateRefused { refusal, others } => is::<(Refusal, usize)>((refusal, others)),
        Error::Exhausted { message, retry_after } => {
            is::<(String, Option<Duration>)>((text(message), retry_after));
        }
        Error::Unavailable { message, attempts, outcome } => {
            is::<(String, u32, Outcome)>((text(message), attempts, outcome));
        }
        Error::DeadlineExceeded { limit, message, outcome } => {
            is::<(Duration, String, Outcome)>((limit, text(message), outcome));
        }
        Error::Damaged { message, outcome } | Error::Internal { message, outcome } => {
            is::<(String, Outcome)>((text(message), outcome));
        }
        Error::Other { code, message, outcome } => {
            is::<(tonic::Code, String, Outcome)>((code, text(message), outcome));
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
    is::<[u64; 3]>([all.reload_failures, all.renewal_failures, all.login_failures]);
    is::<(Option<String>, Option<u64>)>((all.credential_problem, all.certificate_expires_unix));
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
    is::<fn(DataKeyOptions, Vec<S>) -> DataKeyOptions>(DataKeyOptions::allowed_keys);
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

fn generated(client: &Client) {
    cloned::<v1::key_service_client::KeyServiceClient<tonic::transport::Channel>>();
    is::<Method>(method::CREATE_KEY);
    calls! { client:
        create_key(CreateKeyRequest) -> v1::CreateKeyResponse;
        list_keys(ListKeysRequest) -> v1::ListKeysResponse;
        encrypt(EncryptRequest) -> v1::EncryptResponse;
        encrypt_batch(EncryptBatchRequest) -> v1::EncryptBatchResponse;
        tail_audit(TailAuditRequest) -> Answers<v1::TailAuditResponse>;
    }
}
