//! Requests to a mock of S3 and OSS on loopback.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};

use twinkeep_core::id::Incarnation;

use super::*;
use crate::log::{Cause, Folder, Header, Link, Object};
use crate::snapshots::Writer;

const OK: (u16, &str) = (200, "");
const IMMUTABLE: (u16, &str) = (409, "<Error><Code>FileImmutable</Code></Error>");

/// Starts a server that `world` allows. `respond` gets each request's line and headers, in lower
/// case, and returns a status and a body.
fn serve(
    world: &World,
    mut respond: impl FnMut(&str) -> (u16, &'static str) + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let rules = vec![address.to_string().parse().unwrap()];
    world.guard.set(AllowList { rules, ..AllowList::default() });
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut head) = (BufReader::new(stream.unwrap()), String::new());
            while stream.read_line(&mut head).unwrap() > "\r\n".len() {}
            let head = head.to_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut sent = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut sent).unwrap();
            let (status, body) = respond(&head);
            let response = format!(
                "HTTP/1.1 {status} X\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: \
                 {}\r\n\r\n{body}",
                body.len()
            );
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    address
}

fn target(head: &str) -> String {
    head.split(' ').nth(1).unwrap().to_owned()
}

fn bucket_at(address: SocketAddr) -> Access {
    access(format!("s3://logs/kms?endpoint=http://{address}").parse().unwrap())
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[tokio::test]
async fn write_once_bucket_takes_repeated_tests_and_uploads() {
    let world = World::new(&[1]);
    let stored = Arc::new(Mutex::new(BTreeSet::new()));
    let (objects, mut lost) = (Arc::clone(&stored), vec!["/records/", "/manifests/"]);
    let address = serve(&world, move |head| {
        let name = target(head);
        if !objects.lock().insert(name.clone()) {
            return IMMUTABLE;
        }
        // The first object of each kind is stored, but its response is lost.
        match lost.iter().position(|folder| name.contains(*folder)) {
            Some(at) => {
                lost.remove(at);
                (504, "")
            }
            None => OK,
        }
    });
    let id = world.enable(A, "a", Policy::DEFAULT);
    world.edit(|all| all[0].bucket.url = bucket_at(address).url.to_string());
    let node = Node::start(&world, 1);
    node.record(A, 3, 0).await;
    for _ in 0..2 {
        node.try_flush(id).await;
    }
    node.flush(id).await;
    assert!(stored.lock().iter().any(|name| name.contains("/records/")));

    for _ in 0..2 {
        node.delivery.test(bucket_at(address), A, deadline()).await.unwrap();
    }
}

#[tokio::test]
async fn snapshot_test_fails_if_parts_cannot_be_uploaded() {
    let world = World::new(&[1]);
    let address = serve(&world, |head| match target(head) {
        name if name.contains("?uploads") => (
            200,
            "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>",
        ),
        name if name.contains("partnumber=") => (403, "<Error><Code>AccessDenied</Code></Error>"),
        _ => OK,
    });
    let ids = (ClusterId::from_bytes([1; 16]), DestinationId::from_bytes([2; 16]));
    let test = Writer::test(bucket_at(address), Arc::clone(&world.guard), ids, false, deadline());
    let error = Box::pin(test).await.unwrap_err().to_string();
    assert!(error.contains("kms:Decrypt"), "{error}");
}

#[tokio::test]
async fn requests_name_the_program() {
    let world = World::new(&[1]);
    let agent = concat!("\r\nuser-agent: twinkeep/", env!("CARGO_PKG_VERSION"), "\r\n");
    let address = serve(&world, move |head| if head.contains(agent) { OK } else { (403, "") });
    Bucket::open(&bucket_at(address)).unwrap().put("object", "x".into()).await.unwrap();
}

#[tokio::test]
async fn forbidden_public_endpoint_names_the_alternatives() {
    let world = World::new(&[1]);
    let address = serve(&world, |_| (400, "<Error><Code>PublicEndpointForbidden</Code></Error>"));
    let bucket = Bucket::open(&bucket_at(address)).unwrap();
    let error = bucket.put("object", "x".into()).await.unwrap_err().to_string();
    assert!(
        error.contains("-internal.aliyuncs.com") && error.contains("addressing=cname"),
        "{error}"
    );
}

#[tokio::test]
async fn refusals_name_the_services_own_cause() {
    for (status, code, words) in [
        (403, "InvalidObjectState", "archive storage class"),
        (400, "KMS.DisabledException", "KMS key"),
        (400, "ExpiredToken", "has expired"),
        (403, "SecurityTokenExpired", "has expired"),
        (507, "XMinioStorageFull", "is full"),
        (403, "QuotaExceeded", "is full"),
        (403, "UserDisable", "suspended"),
        (403, "UserSuspended", "suspended"),
        (403, "AccountProblem", "suspended"),
        (403, "AllAccessDisabled", "suspended"),
    ] {
        let body: &'static str = format!("<Error><Code>{code}</Code></Error>").leak();
        let mut responses = [(status, body)].into_iter();
        let address = serve(&World::new(&[1]), move |_| responses.next().unwrap_or(OK));
        let error = Bucket::open(&bucket_at(address)).unwrap().get("object", 1).await.unwrap_err();
        assert!(error.0.contains(words) && error.0.contains(code), "{error}");
    }
}

/// After a lost response, delivery to Cloud Storage or R2 stayed at the object that was stored.
#[tokio::test]
async fn locked_object_counts_as_written_at_every_provider() {
    for (status, code, expected) in [
        (409, "FileImmutable", true),
        (403, "RetentionPolicyNotMet", true),
        (403, "ObjectUnderActiveHold", true),
        (409, "ObjectLockedByBucketPolicy", true),
        (403, "AccessDenied", false),
    ] {
        let body: &'static str = format!("<Error><Code>{code}</Code></Error>").leak();
        let address = serve(&World::new(&[1]), move |_| (status, body));
        let bucket = Bucket::open(&bucket_at(address)).unwrap();
        assert_eq!(bucket.put_once("object", "x".into()).await.is_ok(), expected, "{code}");
    }
}

#[tokio::test]
async fn commands_and_nodes_retry_a_transient_refusal() {
    let slow = (400, "<Error><Code>RequestTimeout</Code></Error>");
    for (refusal, is_node) in [
        ((429, ""), false),
        (slow, false),
        ((400, "<Error><Code>KMS.ThrottlingException</Code></Error>"), false),
        ((400, "<Error><Code>ThrottlingException</Code></Error>"), true),
        ((409, "<Error><Code>OperationAborted</Code></Error>"), true),
        ((503, ""), true),
    ] {
        let (world, mut responses) = (World::new(&[1]), [refusal].into_iter());
        let address = serve(&world, move |_| responses.next().unwrap_or(OK));
        let guard = is_node.then(|| Arc::clone(&world.guard));
        let bucket = Bucket::with_guard(&bucket_at(address), guard).unwrap();
        bucket.put("object", "x".into()).await.unwrap();
    }
}

#[tokio::test]
async fn command_does_not_wait_for_a_server_that_has_never_responded() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bucket = Bucket::open(&bucket_at(listener.local_addr().unwrap())).unwrap();
    // A second request would get no response.
    let (result, ()) =
        tokio::join!(bucket.get("object", 1), async { drop(listener.accept().await.unwrap()) });
    assert!(result.unwrap_err().0.contains("the connection broke"));
}

/// Cloud Storage responds so, and a former leader may have deleted the object.
#[tokio::test]
async fn retention_takes_a_missing_object_as_deleted_but_not_a_missing_bucket() {
    use object_store::ObjectStoreExt as _;
    for (body, expected) in [("<Code>NoSuchKey</Code>", true), ("<Code>NoSuchBucket</Code>", false)]
    {
        let bucket = Bucket::open(&bucket_at(serve(&World::new(&[1]), move |_| (404, body))));
        assert_eq!(bucket.unwrap().store.delete(&"object".into()).await.is_ok(), expected);
    }
}

#[tokio::test]
async fn endpoint_that_names_the_bucket_is_used_as_it_is() {
    let world = World::new(&[1]);
    let address = serve(&world, |head| if target(head) == "/kms/object" { OK } else { (404, "") });
    let text =
        format!("oss://logs/kms?region=cn-hangzhou&endpoint=http://{address}&addressing=cname");
    let url: BucketUrl = text.parse().unwrap();
    assert_eq!(url.to_string(), text);
    Bucket::open(&access(url)).unwrap().put("object", "x".into()).await.unwrap();

    let oss = |host: &str| {
        format!("oss://logs?region=cn-hangzhou&endpoint=https://{host}")
            .parse::<BucketUrl>()
            .unwrap()
    };
    for host in ["oss-cn-hangzhou-internal.aliyuncs.com", "s3.oss-cn-hangzhou.aliyuncs.com"] {
        assert_eq!(oss(&format!("logs.{host}")), oss(host));
    }
    assert_ne!(oss("logs.example.com"), oss("example.com"));
}

fn log_object(world: &World, last: u64) -> (Folder, Object) {
    let cluster = ClusterId::from_bytes([1; 16]);
    let folder = Folder { cluster, incarnation: Incarnation::FIRST, restore: None };
    let link = Link::Begins(Cause::Enabled);
    let header = Header { folder, root: None, node: 1, after: 0, last, link, complete_ms: 0 };
    (folder, crate::log::sign(&header, None, b"", world, world.sign(b"").unwrap().0).unwrap())
}

#[tokio::test]
async fn write_once_bucket_takes_repeated_log_objects() {
    let world = World::new(&[1]);
    let stored = Arc::new(Mutex::new(BTreeSet::new()));
    let objects = Arc::clone(&stored);
    let address =
        serve(&world, move |head| if objects.lock().insert(target(head)) { OK } else { IMMUTABLE });
    let (folder, object) = log_object(&world, 1);
    let ids = (folder.cluster, DestinationId::from_bytes([2; 16]));
    let writer = Writer::open(bucket_at(address), Arc::clone(&world.guard)).await.unwrap();
    for _ in 0..2 {
        let test = Writer::test_log(bucket_at(address), Arc::clone(&world.guard), ids, deadline());
        Box::pin(test).await.unwrap();
        writer.put_log(&object).await.unwrap();
    }
    assert!(stored.lock().contains(&format!("/logs/kms/{}", object.path)));
}

#[tokio::test]
async fn log_retention_stops_listing_at_the_first_object_that_it_keeps() {
    let world = World::new(&[1]);
    let ((folder, old), (_, kept)) = (log_object(&world, 1), log_object(&world, 2));
    let contents = [&old, &kept].map(|object| {
        format!(
            "<Contents><Key>kms/{}</Key><Size>1</Size><LastModified>2027-01-15T00:00:00Z</\
             LastModified></Contents>",
            object.path
        )
    });
    let page: &'static str = format!(
        "<ListBucketResult>{}<NextContinuationToken>more</NextContinuationToken></\
         ListBucketResult>",
        contents.concat()
    )
    .leak();
    let deleted = Arc::new(Mutex::new(Vec::new()));
    let names = Arc::clone(&deleted);
    let address = serve(&world, move |head| match target(head) {
        name if head.starts_with("delete ") => {
            names.lock().push(name);
            OK
        }
        name if name.contains("continuation-token") => (500, ""),
        _ => (200, page),
    });
    let writer = Writer::open(bucket_at(address), Arc::clone(&world.guard)).await.unwrap();
    assert_eq!(writer.delete_log(folder, 2).await, Ok(1));
    assert_eq!(*deleted.lock(), [format!("/logs/kms/{}", old.path)]);
}
