//! Reading and writing a bucket or directory, with errors that say what to fix.

use std::error::Error as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use http_body_util::{BodyExt as _, Full};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt as _, RetryConfig};
use twinkeep_outbound::{Client, Guard, Limits, trusting};
use zeroize::Zeroizing;

use crate::read_only;
use crate::url::{BucketUrl, Remote};

/// Largest object that is read.
pub(crate) const OBJECT_BYTES_MAX: usize = 16 << 20;
/// Largest response to a write.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Longest time of one request.
pub(crate) const REQUEST_MAX: Duration = Duration::from_secs(60);
/// How the error for OSS's `FileImmutable` begins.
const IMMUTABLE: &str = "the bucket's retention policy forbids replacing or deleting the object";

/// A bucket with its credential.
#[derive(Clone)]
pub struct Access {
    /// The bucket.
    pub url: BucketUrl,
    /// Unused for a directory.
    pub access_key_id: String,
    /// The key's secret.
    pub secret: Zeroizing<String>,
    /// Of a temporary credential.
    pub session_token: Option<Zeroizing<String>>,
    /// CA certificates in PEM; empty for the system's.
    pub ca_pem: String,
}

/// Why a bucket cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BucketError(pub(crate) String);

/// An open bucket. Names are relative to the URL's prefix.
pub struct Bucket {
    pub(crate) store: Box<dyn ObjectStore>,
    /// A directory on a node, where each write is checked.
    guarded: Option<(PathBuf, Arc<Guard>)>,
}

impl Bucket {
    /// Opens a bucket to read, from anywhere.
    ///
    /// # Errors
    /// [`BucketError`] for a missing directory, credential or CA.
    pub fn open(access: &Access) -> Result<Self, BucketError> {
        Self::with_guard(access, None)
    }

    /// With a guard, opens it for a node, which retries by itself. Blocks for a directory.
    pub(crate) fn with_guard(
        access: &Access,
        guard: Option<Arc<Guard>>,
    ) -> Result<Self, BucketError> {
        let response_bytes = if guard.is_some() { RESPONSE_BYTES_MAX } else { OBJECT_BYTES_MAX };
        Self::with_limit(access, guard, response_bytes)
    }

    /// As [`Self::with_guard`], with another limit on the size of responses.
    pub(crate) fn with_limit(
        access: &Access,
        guard: Option<Arc<Guard>>,
        response_bytes: usize,
    ) -> Result<Self, BucketError> {
        match &access.url {
            BucketUrl::Remote(remote) => Ok(Self {
                store: remote_store(remote, access, guard, response_bytes)?,
                guarded: None,
            }),
            BucketUrl::Directory(path) => {
                if let Some(guard) = &guard {
                    guard.list().check_path(path).map_err(text)?;
                }
                let store = LocalFileSystem::new_with_prefix(path)
                    .ok()
                    .filter(|_| path.is_dir())
                    .ok_or_else(|| missing(path))?;
                Ok(Self {
                    store: Box::new(store.with_fsync(true)),
                    guarded: guard.map(|guard| (path.clone(), guard)),
                })
            }
        }
    }

    /// Tells whether a node's bucket is a directory, whose listings are not sorted.
    pub(crate) const fn is_guarded_directory(&self) -> bool {
        self.guarded.is_some()
    }

    /// Returns the path of a name. In a node's directory, no link may lead it out of the allowed
    /// roots.
    pub(crate) async fn checked(&self, name: &str) -> Result<Path, BucketError> {
        if let Some((directory, guard)) = &self.guarded {
            let (directory, path, list) = (directory.clone(), directory.join(name), guard.list());
            let check = move || {
                // A write would create it again, on the wrong disk if a mount has gone.
                if !directory.is_dir() {
                    return Err(missing(&directory));
                }
                // The directory comes first, so that the error asks for it and not for one file.
                list.check_path(&directory).and_then(|_| list.check_path(&path)).map_err(text)
            };
            tokio::task::spawn_blocking(check).await.map_err(text)??;
        }
        Path::parse(name).map_err(text)
    }

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.store.put(&self.checked(name).await?, bytes.into()).await.map(drop).map_err(explain)
    }

    /// Writes an object whose name ends with its hash. If a write-once bucket has that name, an
    /// earlier attempt succeeded.
    pub(crate) async fn put_once(&self, name: &str, bytes: Bytes) -> Result<(), BucketError> {
        match self.put(name, bytes).await {
            Err(error) if error.0.starts_with(IMMUTABLE) => Ok(()),
            written => written,
        }
    }

    /// Returns an object; `None` if it is too large to be one of ours.
    pub(crate) async fn get(&self, name: &str, size: u64) -> Result<Option<Bytes>, BucketError> {
        if size > OBJECT_BYTES_MAX as u64 {
            return Ok(None);
        }
        let found = self.store.get(&Path::parse(name).map_err(text)?).await.map_err(explain)?;
        found.bytes().await.map(Some).map_err(explain)
    }

    /// Returns name and size of every object under a folder, in the order of their names.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, BucketError> {
        let objects = self.store.list(Some(&Path::parse(folder).map_err(text)?));
        let mut all: Vec<_> = objects
            .map_ok(|object| (String::from(object.location), object.size))
            .try_collect()
            .await
            .map_err(explain)?;
        all.sort_unstable();
        Ok(all)
    }

    /// Returns the folders at the top.
    pub(crate) async fn folders(&self) -> Result<Vec<String>, BucketError> {
        let folders = self.store.list_with_delimiter(None).await.map_err(explain)?.common_prefixes;
        let mut names: Vec<_> = folders.into_iter().map(String::from).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the folders of instances and clusters.
    pub(crate) async fn scopes(&self) -> Result<Vec<String>, BucketError> {
        Ok(self.folders().await?.into_iter().filter(|name| crate::name::is_scope(name)).collect())
    }
}

fn missing(directory: &std::path::Path) -> BucketError {
    text(format!("the directory {} does not exist; check that it is mounted", directory.display()))
}

/// Creates the directory of a `file://` bucket if the allow-list permits it. Blocks.
pub(crate) fn create_directory(url: &BucketUrl, guard: &Guard) -> Result<(), BucketError> {
    if let BucketUrl::Directory(path) = url {
        guard.list().check_path(path).map_err(text)?;
        if path.iter().any(|part| crate::name::is_scope(&part.to_string_lossy())) {
            return Err(text(
                "the path contains an instance's or cluster's id, like the folders that nodes \
                 create; choose another",
            ));
        }
        twinkeep_sysmem::file::create_dir_all(path, 0o777).map_err(|error| {
            text(format!("cannot create {}: {error}{}", path.display(), read_only::hint(&error)))
        })?;
    }
    Ok(())
}

pub(crate) fn text(error: impl ToString) -> BucketError {
    BucketError(error.to_string())
}

fn remote_store(
    remote: &Remote,
    access: &Access,
    guard: Option<Arc<Guard>>,
    response_bytes: usize,
) -> Result<Box<dyn ObjectStore>, BucketError> {
    // Without a credential, the library would ask the cloud's metadata service for one.
    let is_id = !access.access_key_id.is_empty()
        && access.access_key_id.bytes().all(|byte| byte.is_ascii_graphic());
    let is_token =
        access.session_token.iter().all(|token| token.bytes().all(|byte| byte.is_ascii_graphic()));
    if !is_id || !is_token || access.secret.is_empty() {
        return Err(text("the bucket needs an access key id, without spaces, and its secret"));
    }
    let max_retries = if guard.is_some() { 0 } else { 3 };
    let client = Client::new(guard, trusting(&access.ca_pem).map_err(text)?);
    let mut builder = AmazonS3Builder::new()
        .with_http_connector(Transport(client, Limits { time: REQUEST_MAX, response_bytes }))
        .with_retry(RetryConfig { max_retries, ..RetryConfig::default() })
        .with_allow_http(true)
        // OSS has no bulk deletion.
        .with_disable_bulk_delete(true)
        .with_endpoint(remote.endpoint())
        .with_virtual_hosted_style_request(remote.is_virtual)
        .with_region(&remote.region)
        .with_bucket_name(&remote.bucket)
        .with_access_key_id(&access.access_key_id)
        .with_secret_access_key(access.secret.as_str());
    if let Some(token) = &access.session_token {
        builder = builder.with_token(token.as_str());
    }
    if !remote.is_oss {
        // Buckets with Object Lock require a checksum.
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    Ok(Box::new(PrefixStore::new(
        builder.build().map_err(explain)?,
        Path::parse(&remote.prefix).map_err(text)?,
    )))
}

/// Carries the library's requests through the guarded client.
#[derive(Clone, Debug)]
struct Transport(Client, Limits);

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self
            .0
            .send(request, self.1)
            .await
            .map_err(|error| HttpError::new(HttpErrorKind::Connect, text(error)))?;
        if !response.status().is_success() {
            let kind = if response.status().is_server_error() {
                HttpErrorKind::Connect
            } else {
                HttpErrorKind::Unknown
            };
            return Err(HttpError::new(kind, refusal(&response)));
        }
        Ok(response
            .map(|body| HttpResponseBody::new(Full::new(body).map_err(|never| match never {}))))
    }
}

/// Explains an error response. Only its status and error code are passed on: the rest is another
/// server's text.
fn refusal(response: &http::Response<Bytes>) -> BucketError {
    let body = String::from_utf8_lossy(response.body());
    let code = body
        .split_once("<Code>")
        .and_then(|(_, rest)| rest.split_once("</Code>"))
        .map(|(code, _)| code);
    let code = code
        .filter(|code| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        .unwrap_or("no error code");
    let meaning = match (code, response.status().as_u16()) {
        ("NoSuchBucket", _) => "the bucket does not exist; create it first",
        ("InvalidAccessKeyId", _) => "the server does not know the access key id",
        ("SignatureDoesNotMatch", _) => "the secret does not belong to the access key id",
        ("RequestTimeTooSkewed", _) => "this machine's clock differs too much from the server's",
        ("FileImmutable", 409) => IMMUTABLE,
        ("PublicEndpointForbidden", _) => {
            "OSS does not allow this account to use the public endpoint; in the bucket's region \
             add &endpoint=https://s3.oss-REGION-internal.aliyuncs.com to the URL, and elsewhere \
             &endpoint=https://CUSTOM_DOMAIN&addressing=cname"
        }
        ("AuthorizationHeaderMalformed", _) | (_, 300..=399) => {
            "the bucket is in another region or at another endpoint; correct the URL"
        }
        (_, 401 | 403) => {
            "the access key lacks permission; writing needs PutObject, reading needs ListBucket \
             (ListObjects on OSS) and GetObject, snapshot retention needs ListBucket and \
             DeleteObject, and a bucket with SSE-KMS also needs kms:GenerateDataKey and \
             kms:Decrypt on its key"
        }
        ("XMinioAdminBucketQuotaExceeded" | "QuotaExceeded", _) | (_, 507) => "the bucket is full",
        _ => "the server refused the request",
    };
    BucketError(format!("{meaning} (HTTP {}, {code})", response.status().as_u16()))
}

pub(crate) fn explain(error: object_store::Error) -> BucketError {
    let causes = || std::iter::successors(error.source(), |cause| (*cause).source());
    let own = causes().find_map(|cause| cause.downcast_ref::<BucketError>()).cloned();
    own.unwrap_or_else(|| {
        let message: String =
            error.to_string().chars().filter(|c| !c.is_control()).take(300).collect();
        BucketError(message + read_only::hint(&error))
    })
}
