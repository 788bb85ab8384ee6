//! Carries the bucket library's requests through the guarded client, and tells it what to retry.
//!
//! The library does the waiting, with exponential backoff and jitter. It gets every failure as a
//! transport error, because it would otherwise quote the server's text and judge by status alone.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use parking_lot::Mutex;
use twinkeep_outbound::{Client, Limits, is_transient, retry_after};

use crate::bucket::{BucketError, text};

/// Starts the line on standard error with which a command says that it will retry.
pub const WAITING: &str = "waiting for the bucket: ";
/// How the error for an existing object in a write-once bucket begins.
pub(crate) const IMMUTABLE: &str =
    "the bucket's retention policy forbids replacing or deleting the object";
/// How long a command repeats one request.
const COMMAND_WAIT_MAX: Duration = Duration::from_secs(120);
/// How long and how often a node does.
const NODE_WAIT_MAX: Duration = Duration::from_secs(5);
const NODE_RETRIES_MAX: usize = 4;
/// The least time between two lines on standard error.
const NOTICE_EVERY: Duration = Duration::from_secs(10);

/// Who uses a bucket, which decides how long a failure is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum User {
    /// Its jobs start again by themselves, so only a refusal is retried, and briefly. That saves
    /// the earlier parts of an upload.
    Node,
    /// Waits for a server that has responded before. Otherwise the address is probably wrong.
    Command,
    /// Always waits, because it is one step of a longer procedure.
    Restore,
}

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: Client,
    limits: Limits,
    user: User,
    has_responded: Arc<AtomicBool>,
    last_notice: Arc<Mutex<Option<Instant>>>,
}

impl Transport {
    pub(crate) fn new(client: Client, limits: Limits, user: User) -> Self {
        Self { client, limits, user, has_responded: Arc::default(), last_notice: Arc::default() }
    }

    pub(crate) fn retry_config(&self) -> RetryConfig {
        let (max_retries, retry_timeout, max_backoff) = match self.user {
            User::Node => (NODE_RETRIES_MAX, NODE_WAIT_MAX, Duration::from_secs(1)),
            _ => (usize::MAX, COMMAND_WAIT_MAX, Duration::from_secs(10)),
        };
        // A pause is random, up to `base` times the previous one. With 2 it would hardly grow.
        let init_backoff = Duration::from_millis(200);
        let backoff = BackoffConfig { init_backoff, max_backoff, base: 3.0 };
        RetryConfig { backoff, max_retries, retry_timeout }
    }

    fn waits_for_server(&self) -> bool {
        match self.user {
            User::Node => false,
            User::Command => self.has_responded.load(Ordering::Relaxed),
            User::Restore => true,
        }
    }

    /// Returns the kind of error that the library retries, or one that it does not.
    fn failure(&self, cause: BucketError, should_retry: bool) -> HttpError {
        if !should_retry {
            return HttpError::new(HttpErrorKind::Unknown, cause);
        }
        let mut last = self.last_notice.lock();
        if self.user != User::Node && last.is_none_or(|at| at.elapsed() >= NOTICE_EVERY) {
            *last = Some(Instant::now());
            let seconds = COMMAND_WAIT_MAX.as_secs();
            writeln!(std::io::stderr(), "{WAITING}{cause}; retrying for up to {seconds} s").ok();
        }
        HttpError::new(HttpErrorKind::Connect, cause)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let is_deletion = head.method == Method::DELETE;
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let mut response = self.client.send(request, self.limits).await.map_err(|error| {
            self.failure(text(&error), error.is_transient() && self.waits_for_server())
        })?;
        self.has_responded.store(true, Ordering::Relaxed);
        let status = response.status();
        if !status.is_success() {
            let code = error_code(response.body());
            // Amazon S3 reports success for an object that is already gone, Cloud Storage does not.
            if !(is_deletion && code == "NoSuchKey") {
                let should_retry =
                    is_transient(status) || is_throttling(&code) || is_interruption(&code);
                let error = self.failure(refusal(status, &code), should_retry);
                let asked = retry_after(response.headers());
                if let Some(pause) = asked.filter(|_| should_retry && self.user != User::Node) {
                    tokio::time::sleep(pause).await;
                }
                return Err(error);
            }
            response = Response::new(Bytes::new());
        }
        Ok(response
            .map(|body| HttpResponseBody::new(Full::new(body).map_err(|never| match never {}))))
    }
}

/// Returns the only part of an error's body that is passed on: the rest is another server's text.
fn error_code(body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let is_plain = |code: &&str| {
        code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.')
    };
    code.map(|(code, _)| code).filter(is_plain).unwrap_or("no error code").to_owned()
}

/// Amazon S3 passes on the throttling of an SSE-KMS key, which can have status 400.
fn is_throttling(code: &str) -> bool {
    matches!(code, "SlowDown" | "Throttling" | "ThrottlingException" | "KMS.ThrottlingException")
}

/// These have the statuses 400 and 409, although the same request can succeed later.
fn is_interruption(code: &str) -> bool {
    matches!(code, "RequestTimeout" | "OperationAborted")
}

fn refusal(status: StatusCode, code: &str) -> BucketError {
    let meaning = match (code, status.as_u16()) {
        ("NoSuchBucket", _) => "the bucket does not exist; create it first",
        ("NoSuchKey", _) => "the object does not exist; retention may have just deleted it",
        ("InvalidAccessKeyId", _) => "the server does not know the access key id",
        ("SignatureDoesNotMatch", _) => "the secret does not belong to the access key id",
        ("ExpiredToken" | "TokenRefreshRequired" | "SecurityTokenExpired", _) => {
            "the temporary credential has expired; get a new one"
        }
        ("InvalidToken" | "InvalidSecurityToken", _) => {
            "the session token is not valid for the access key id"
        }
        ("RequestTimeTooSkewed", _) => "this machine's clock differs too much from the server's",
        // Of OSS and R2, then of Cloud Storage.
        ("FileImmutable" | "ObjectLockedByBucketPolicy", 409)
        | ("RetentionPolicyNotMet" | "ObjectUnderActiveHold", 403) => IMMUTABLE,
        ("UserDisable" | "UserSuspended" | "AccountProblem" | "AllAccessDisabled", _) => {
            "the provider has suspended the account or the bucket; check for unpaid bills, or ask \
             its support"
        }
        ("InvalidObjectState", _) => {
            "the object is in an archive storage class; restore it at the provider first \
             (RestoreObject), and keep lifecycle rules from archiving this prefix"
        }
        ("PublicEndpointForbidden", _) => {
            "OSS does not allow this account to use the public endpoint; in the bucket's region \
             add &endpoint=https://s3.oss-REGION-internal.aliyuncs.com to the URL, and elsewhere \
             &endpoint=https://CUSTOM_DOMAIN&addressing=cname"
        }
        ("AuthorizationHeaderMalformed", _) | (_, 300..=399) => {
            "the bucket is in another region or at another endpoint; correct the URL"
        }
        (_, number) if number == 429 || is_throttling(code) => {
            "the server limits the rate of requests"
        }
        _ if code.starts_with("KMS.") => {
            "the provider's KMS key that encrypts the bucket cannot be used; check that it \
             exists and is enabled"
        }
        // Ceph sends its code with status 403.
        ("XMinioAdminBucketQuotaExceeded" | "QuotaExceeded", _) | (_, 507) => "the bucket is full",
        (_, 401 | 403) => {
            "the access key lacks permission; writing needs PutObject, reading needs ListBucket \
             (ListObjects on OSS) and GetObject, snapshot retention needs ListBucket and \
             DeleteObject, and a bucket with SSE-KMS also needs kms:GenerateDataKey and \
             kms:Decrypt on its key"
        }
        _ if is_transient(status) => "the server is unavailable",
        _ => "the server refused the request",
    };
    BucketError(format!("{meaning} (HTTP {}, {code})", status.as_u16()))
}
