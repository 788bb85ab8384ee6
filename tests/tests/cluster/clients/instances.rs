//! The Rust client with a context's instance, moved aliases and long batches.

use twinkeep_client::contexts::Selector;
use twinkeep_client::{Context, DataKeyOptions, v1};
use twinkeep_tests::Cluster;

use super::encrypt_request;

#[tokio::test(flavor = "multi_thread")]
async fn context_selects_the_instance_and_messages_outlast_an_alias() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    cluster.succeeds(&format!(
        "twinkeep --as admin instance create staging
         twinkeep --as admin access grant app --role KEY_ADMIN --role KEY_USER --instance staging
         twinkeep --as admin access put-policy --caller app --instance staging --template \
             secret-admin --resource 'secret/*'
         twinkeep --as admin access set-default-instances app --instance main
         for instance in main staging; do
             printf $instance | twinkeep secret create db --instance $instance
             twinkeep key create --alias orders --instance $instance
         done
         twinkeep --config own.toml context set own --endpoint {} --instance staging --root \
             callers/endpoint-root.pem --certificate callers/app.pem --private-key callers/app.key",
        cluster.node("a1")?.client_address
    ))?;
    let selector = Selector { config: Some(cluster.path("own.toml")), context: Some("own".into()) };
    let minute = std::time::Duration::from_secs(60);
    let client = selector.load()?.builder().crypto_deadline(minute).build()?;
    let request = v1::GetSecretValueRequest { name: "db".into(), ..Default::default() };
    assert_eq!(client.get_secret_value(request).await?.value, "staging");

    let key = client.encrypt(encrypt_request("staging/alias/orders")).await?.key_id;
    let sized = |bytes| v1::EncryptRequest {
        plaintext: vec![0; bytes].into(),
        ..encrypt_request("alias/orders")
    };
    // Over the limit of items, and over that of bytes with an item that fits in no batch.
    for (count, bytes, bad) in
        [(0, 1, sized(1)), (600, 1, encrypt_request("nonsense")), (301, 8_000, sized(3 << 20))]
    {
        let mut items = vec![sized(bytes); count];
        items.iter_mut().skip(299).take(1).for_each(|item| *item = bad.clone());
        let batch = v1::EncryptBatchRequest { items, ..Default::default() };
        let results = client.encrypt_batch(batch).await?.results;
        assert_eq!(results.len(), count);
        for (index, item) in results.into_iter().enumerate() {
            use v1::encrypt_result::Result::Ok as Done;
            let is_done = matches!(&item.result, Some(Done(done)) if done.key_id == key);
            assert_eq!(is_done, index != 299, "{index}: {item:?}");
        }
    }

    let keys = |name: &str| client.data_keys(name, DataKeyOptions::default());
    let message = keys("alias/orders").seal(b"text", &Context::NONE).await?;
    cluster.succeeds(
        "twinkeep --config own.toml key create --alias next
         twinkeep --config own.toml alias update orders --key next",
    )?;
    assert_eq!(*keys("alias/orders").open(&message, &Context::NONE).await?, b"text");
    // A key id stays binding.
    assert!(keys(&cluster.first_key()?).open(&message, &Context::NONE).await.is_err());
    Ok(())
}
