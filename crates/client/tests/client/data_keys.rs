//! The data key cache.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use twinkeep_client::{Context, DataKeyError, DataKeyOptions, DataKeys};

use crate::fake::{Behavior, Cluster, Node, until};

const KEY: &str = "key-00112233445566778899aabbccddeeff";

fn data_keys(cluster: &Cluster, node: &Node, options: DataKeyOptions) -> DataKeys {
    cluster.client(&[node]).data_keys(KEY, options)
}

fn fetches(node: &Node, method: &str) -> usize {
    node.seen().iter().filter(|call| call.method == method).count()
}

#[tokio::test]
async fn one_data_key_encrypts_and_decrypts_many_messages() {
    let (cluster, options) = (Cluster::new(), DataKeyOptions::default());
    let node = cluster.node();
    let keys = data_keys(&cluster, &node, options);
    let context = Context::from_raw(b"order 7").unwrap();
    for number in 0..100 {
        let plaintext = format!("message {number}");
        let sealed = keys.seal(plaintext.as_bytes(), &context).await.unwrap();
        assert_eq!(*keys.open(&sealed, &context).await.unwrap(), plaintext.as_bytes());
        let error = keys.open(&sealed, &Context::NONE).await.unwrap_err();
        assert!(matches!(error, DataKeyError::Invalid(_)), "{error:?}");
    }
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn concurrent_callers_share_one_fetch_and_one_unwrap() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let keys = data_keys(&cluster, &node, DataKeyOptions::default());
    let sealing = (0..100).map(|_| keys.seal(b"a message", &Context::NONE));
    let sealed: Vec<_> = join_all(sealing).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(fetches(&node, "generate_data_key"), 1);

    let elsewhere = data_keys(&cluster, &node, DataKeyOptions::default());
    let opening = sealed.iter().map(|blob| elsewhere.open(blob, &Context::NONE));
    for opened in join_all(opening).await {
        assert_eq!(*opened.unwrap(), b"a message");
    }
    assert_eq!(fetches(&node, "decrypt"), 1);
}

#[tokio::test]
async fn message_and_byte_limits_cause_new_data_keys() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let keys = data_keys(&cluster, &node, DataKeyOptions::default().messages_max(2));
    for _ in 0..10 {
        keys.seal(b"", &Context::NONE).await.unwrap();
    }
    let fetched = fetches(&node, "generate_data_key");
    assert!((5..=10).contains(&fetched), "{fetched}");

    let node = cluster.node();
    let keys = data_keys(&cluster, &node, DataKeyOptions::default().bytes_max(100));
    for _ in 0..4 {
        keys.seal(&[7; 100], &Context::NONE).await.unwrap();
    }
    assert!(fetches(&node, "generate_data_key") >= 4);
}

#[tokio::test]
async fn next_data_key_is_fetched_before_the_current_one_expires() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let options = DataKeyOptions::default().age_max(Duration::from_secs(2));
    let keys = data_keys(&cluster, &node, options);
    let started = Instant::now();
    while fetches(&node, "generate_data_key") < 3 {
        keys.seal(b"", &Context::NONE).await.unwrap();
        sleep(Duration::from_millis(20)).await;
        assert!(started.elapsed() < Duration::from_secs(20));
    }
    // Two refreshes at four fifths of two seconds each, or later.
    assert!(started.elapsed() >= Duration::from_millis(3000), "{:?}", started.elapsed());
}

#[tokio::test]
async fn service_failure_is_not_noticed_until_the_data_key_expires() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let options = DataKeyOptions::default().age_max(Duration::from_secs(1));
    let keys = data_keys(&cluster, &node, options);
    let sealed = keys.seal(b"a message", &Context::NONE).await.unwrap();
    node.refuses(Code::FailedPrecondition);
    keys.seal(b"", &Context::NONE).await.unwrap();
    // As after a disable: the cached data key keeps working until it expires.
    sleep(Duration::from_millis(1500)).await;
    let error = keys.seal(b"", &Context::NONE).await.unwrap_err();
    assert!(matches!(error, DataKeyError::Call(_)) && !error.is_retryable(), "{error:?}");
    let error = keys.open(&sealed, &Context::NONE).await.unwrap_err();
    assert!(matches!(error, DataKeyError::Call(_)), "{error:?}");
    // A failure is not cached.
    node.set_behavior(Behavior::Respond);
    assert_eq!(*keys.open(&sealed, &Context::NONE).await.unwrap(), b"a message");
    keys.seal(b"", &Context::NONE).await.unwrap();
}

#[tokio::test]
async fn fetch_continues_after_its_caller_is_cancelled() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let keys = data_keys(&cluster, &node, DataKeyOptions::default());
    let first = keys.seal(b"", &Context::NONE);
    tokio::time::timeout(Duration::from_micros(1), first).await.ok();
    until("the fetch does not arrive", || fetches(&node, "generate_data_key") > 0).await;
    keys.seal(b"", &Context::NONE).await.unwrap();
    assert_eq!(fetches(&node, "generate_data_key"), 1);
}

/// A data key that arrives already expired must not be discarded and fetched again until the
/// deadline.
#[tokio::test]
async fn data_key_that_arrives_expired_serves_only_its_waiters() {
    let cluster = Cluster::new();
    let node = cluster.node();
    node.set_behavior(Behavior::Slow(Duration::from_millis(100)));
    let options = DataKeyOptions::default().age_max(Duration::from_millis(20));
    let keys = data_keys(&cluster, &node, options);
    let mut sealed = Vec::new();
    for fetched in 1..=3 {
        let sealing = (0..20).map(|_| keys.seal(b"a message", &Context::NONE));
        sealed = timeout(Duration::from_secs(5), join_all(sealing)).await.unwrap();
        assert_eq!(fetches(&node, "generate_data_key"), fetched);
    }
    let opening = sealed.into_iter().map(|blob| async {
        assert_eq!(*keys.open(&blob.unwrap(), &Context::NONE).await.unwrap(), b"a message");
    });
    join_all(opening).await;
    assert_eq!(fetches(&node, "decrypt"), 1);
}

#[tokio::test]
async fn each_fetch_serves_the_message_that_started_it() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let keys = data_keys(&cluster, &node, DataKeyOptions::default().messages_max(1));
    let sealing = (0..20).map(|_| keys.seal(b"a message", &Context::NONE));
    for sealed in join_all(sealing).await {
        sealed.unwrap();
    }
    assert_eq!(fetches(&node, "generate_data_key"), 20);
}

#[tokio::test]
async fn junk_is_refused_without_a_call() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let keys = data_keys(&cluster, &node, DataKeyOptions::default());
    for junk in [&b""[..], b"junk", &[0xcf; 200], &[0xcb; 200]] {
        let error = keys.open(junk, &Context::NONE).await.unwrap_err();
        assert!(matches!(error, DataKeyError::NoMessage(_)), "{error:?}");
    }
    assert!(node.seen().is_empty());
}

#[tokio::test]
async fn alias_with_allowed_keys_refuses_every_other_key() {
    let cluster = Cluster::new();
    let node = cluster.node();
    let allowing = |id: &str| {
        cluster.client(&[&node]).data_keys("alias/k", DataKeyOptions::default().allowed_keys([id]))
    };
    let sealed = allowing(KEY).seal(b"a message", &Context::NONE).await.unwrap();
    assert_eq!(*allowing(KEY).open(&sealed, &Context::NONE).await.unwrap(), b"a message");

    let other = allowing("key-ffffffffffffffffffffffffffffffff");
    for error in [
        other.seal(b"a message", &Context::NONE).await.unwrap_err(),
        other.open(&sealed, &Context::NONE).await.unwrap_err(),
    ] {
        assert!(matches!(&error, DataKeyError::KeyNotAllowed(id) if id == KEY), "{error:?}");
    }
}
