//! Access that was withdrawn after the point, other than by a revocation.

use twinkeep_tests::Cluster;

use super::incident::{Incident, all, check};
use super::start_restored;

#[tokio::test(flavor = "multi_thread")]
async fn slow_until_lists_withdrawn_access_and_removes_a_replaced_issuer() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    // This needs a node in each zone.
    cluster.succeeds(
        "twinkeep --as admin instance enable main --vpc vpc-dev --vswitch vsw-a --vswitch vsw-b",
    )?;
    cluster.until_caught_up().await?;
    let incident = Incident::shrink(cluster)?;
    let key = incident.create_key()?;
    incident.add_issuer("corp", "old.jwt")?;
    incident.run(&format!(
        "a1 key tag {key} share=partner
         a1 alias create alias/sign --key {key}
         admin network vpc create partner --cidr 192.0.2.0/24
         admin instance associate-vpc main partner
         admin instance mount main payments --engine kv"
    ))?;
    let point = incident.until_now()?;
    let later = incident.create_key()?;
    incident.run(&format!(
        "a1 key untag {key} share
         a1 alias update alias/sign --key {later}
         a1 key protect {key}
         a1 key set-rotation {key} --interval 30d
         admin instance dissociate-vpc main partner
         admin instance unmount main payments
         admin access delete-jwt-issuer corp"
    ))?;
    incident.add_issuer("corp", "new.jwt")?;
    incident.stop()?;

    let review = incident.restore(&point)?;
    start_restored(&incident.cluster)?;
    let (key, lost) = (format!("key {key}"), review.find(&format!("key {later}"), "lost")?);
    let precedes_loss = |subject: &str, word: &str| {
        check(review.find(subject, word)? < lost, &format!("`{word}` is listed after a lost key"))
    };
    all([
        precedes_loss(&key, "tags"),
        precedes_loss("instance main", "VPC"),
        all(["aliases", "protection", "rotation"].map(|word| review.find(&key, word).map(drop))),
        review.find("instance main", "payments").map(drop),
        check(!incident.signs_in("old.jwt")?, "a JWT of the removed issuer signs in"),
        check(review.has_applied("JWT issuer corp"), "the issuer's removal is not listed"),
    ])
}
