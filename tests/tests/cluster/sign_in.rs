//! Certificates, tokens and Kubernetes service accounts on real nodes.

use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::ensure;
use twinkeep_client::{Client, v1};
use twinkeep_tests::{Cluster, eventually, in_private_network};

use super::secret_values::example;

fn as_caller(folder: &str, name: &str) -> String {
    format!("twinkeep --certificate {folder}/{name}.pem --private-key {folder}/{name}.key")
}

fn repeated_claim_is_shown_and_read_back(cluster: &Cluster) -> anyhow::Result<()> {
    let printed = cluster.succeeds(
        r#"printf '{"keys":[{"kty":"OKP","crv":"Ed25519","x":"%s"}]}' \
               $(head -c32 /dev/zero | base64 | tr -d =) >jwks.json
           put='twinkeep --as admin access put-jwt-issuer corp --issuer corp --audience twinkeep
               --jwks-file jwks.json'
           $put --claim groups=kms-admins --claim groups=staff --caller ops \
               --default-instance main --output json | jq .rules >rules.json
           $put --rules-file rules.json"#,
    )?;
    ensure!(printed.contains("ops if groups=kms-admins and groups=staff"), "{printed}");
    ensure!(printed.contains("default instance "), "{printed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_and_revoked_even_without_a_record() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&example(include_str!("../../../docs/guides/access.md"))?)?;
    repeated_claim_is_shown_and_read_back(&cluster)?;
    let (ann, renewed) = (as_caller("ann", "ann"), as_caller("new", "ann"));
    cluster.succeeds(
        "twinkeep --as admin access issue-certificate ann --out ann; twinkeep --as admin access \
         grant ann --role ADMIN --cluster-wide; cp ann/ann.pem first.pem",
    )?;
    cluster.until_caught_up().await?;
    cluster.succeeds(&format!(
        r#"{ann} access renew-certificate; test "$(cat first.pem)" != "$(cat ann/ann.pem)"
           {ann} access renew-certificate --out new; {renewed} access whoami"#
    ))?;
    cluster.until_caught_up().await?;
    // There may be more: on a busy machine, each hedged attempt issues a certificate.
    cluster.succeeds(
        r#"twinkeep access list-certificates ann | grep 'renewal of' >renewals
           for folder in ann new; do
               serial=$(openssl x509 -in $folder/ann.pem -noout -serial | cut -d= -f2)
               grep -qi "^0*$serial " renewals || { echo "$serial is not listed"; exit 1; }
           done"#,
    )?;

    // `init` issued the first admin's certificate without a record, as earlier releases issued all.
    ensure!(!cluster.succeeds("twinkeep access list-certificates admin")?.contains("admin"));
    cluster.fails(
        "twinkeep --as admin access revoke-certificate callers/admin.pem",
        4,
        "LAST_ADMIN",
    )?;
    cluster.succeeds("twinkeep --as admin access create-token admin -o admin.token")?;
    let by_serial = format!(
        "{ann} access revoke-certificate $(openssl x509 -in callers/admin.pem -noout -serial)"
    );
    cluster.fails(&by_serial, 4, "--unrecorded")?;
    cluster.succeeds(&format!("{by_serial} --unrecorded"))?;
    cluster.fails("twinkeep --as admin access whoami", 3, "is revoked")?;
    cluster.succeeds("twinkeep --token-file admin.token access revoke-certificate first.pem")?;
    cluster.fails(&format!("{renewed} access whoami"), 3, "is revoked")?;
    cluster.fails(
        "twinkeep --token-file admin.token access revoke-certificate a1/data/node.pem",
        2,
        "no caller certificate",
    )?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn token_works_with_the_command_line_curl_and_a_client_that_follows_its_file()
-> anyhow::Result<()> {
    if !in_private_network(&["curl"])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    let node = cluster.node("a1")?;
    let (grpc, https) = (node.client_address, node.https_address.unwrap_or(node.client_address));
    let printed = cluster.succeeds(&format!(
        r#"printf hello | twinkeep secret create db >/dev/null
           twinkeep --as admin access put-policy --caller job --cluster-wide \
               --template secret-reader >/dev/null
           twinkeep --as admin access create-token job -o token >/dev/null
           printf '\xef\xbb\xbf%s\r\n' $(cat token) >windows
           TWINKEEP_TOKEN_FILE=windows twinkeep secret get db
           twinkeep --config job.toml context set job --endpoint {grpc} \
               --root callers/endpoint-root.pem --token-file token >/dev/null
           twinkeep --config job.toml secret get db
           sed 's/^/Authorization: Bearer /' token |
               curl -sS --noproxy '*' --cacert callers/endpoint-root.pem -H @- \
               --json '{{"name":"db"}}' https://{https}/v1/GetSecretValue |
               jq -j '.value | @base64d'"#
    ))?;
    ensure!(printed == "hellohellohello", "{printed}");
    cluster.fails("twinkeep --token-file token secret put db --random", 3, "PERMISSION_DENIED")?;

    // The longest JWT passes the limits of the token file, gRPC metadata and HTTP headers.
    let printed = cluster.succeeds(&format!(
        r#"url() {{ basenc --base64url -w0 | tr -d =; }}
           openssl genpkey -algorithm ed25519 -out jwt.key
           printf '{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"%s"}}]}}' \
               $(openssl pkey -in jwt.key -pubout -outform DER | tail -c32 | url) >jwks.json
           twinkeep --as admin access put-jwt-issuer corp --issuer corp --audience twinkeep \
               --jwks-file jwks.json --claim sub=ci --caller job >/dev/null
           printf %s.%s $(printf '{{"alg":"EdDSA"}}' | url) \
               $(printf %-12207s '{{"iss":"corp","aud":"twinkeep","sub":"ci","exp":9999999999}}' |
                   url) >signed
           printf %s.%s $(cat signed) \
               $(openssl pkeyutl -sign -rawin -inkey jwt.key -in signed | url) >long.jwt
           test $(wc -c <long.jwt) = 16384
           twinkeep --token-file long.jwt secret get db
           sed 's/^/Authorization: Bearer /' long.jwt |
               curl -sS --noproxy '*' --cacert callers/endpoint-root.pem -H @- \
               --json '{{"name":"db"}}' https://{https}/v1/GetSecretValue |
               jq -j '.value | @base64d'"#
    ))?;
    ensure!(printed == "hellohello", "{printed}");

    let client = Client::builder()
        .endpoint(grpc.to_string())
        .root_file(cluster.path("callers/endpoint-root.pem"))
        .token_file(cluster.path("token"))
        .build()?;
    let request = v1::EncryptRequest { key_id: cluster.first_key()?, ..Default::default() };
    ensure!(client.encrypt(request.clone()).await.is_err());
    cluster.succeeds("twinkeep --as admin access create-token app -o token")?;
    // The stream that the first token opened must be closed too.
    tokio::task::block_in_place(|| {
        eventually(|| {
            Ok(tokio::runtime::Handle::current().block_on(client.encrypt(request.clone()))?)
        })
    })?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stranger_learns_only_the_login_clients() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let put = |name: &str, more: &str| {
        format!(
            "twinkeep --as admin access put-jwt-issuer {name} --issuer https://{name}.invalid \
             --audience cli --jwks-file jwks.json --caller '{name}.{{sub}}' --default-instance \
             main {more}"
        )
    };
    cluster.succeeds(
        r#"printf '{"keys":[{"kty":"OKP","crv":"Ed25519","x":"%s"}]}' \
               $(head -c32 /dev/zero | base64 | tr -d =) >jwks.json"#,
    )?;
    cluster.succeeds(&put("hidden", ""))?;
    cluster.fails(&put("a", "--login-client-id other"), 2, "add it to the audiences")?;
    cluster.fails(&put("a", "--login-client-id cli --login-scope 'a b'"), 2, "without spaces")?;
    let client = "--login-client-id cli --login-scope groups --login-public-secret open";
    for name in ["a", "b", "c", "d"] {
        cluster.succeeds(&put(name, client))?;
    }
    cluster.fails(&put("e", client), 2, "issuers with a login client")?;
    cluster.fails(&put("a", ""), 4, "the login client")?;

    let address = cluster.node("a1")?.client_address.to_string();
    let stranger = Client::builder().root_file(cluster.path("callers/endpoint-root.pem"));
    let offered = stranger.endpoint(&address).build()?.sign_in_issuers().await?;
    let expected = ["a", "b", "c", "d"].map(|name| v1::JwtIssuer {
        name: name.into(),
        issuer: format!("https://{name}.invalid"),
        login_client: Some(v1::LoginClient {
            client_id: "cli".into(),
            scopes: vec!["groups".into()],
            public_secret: "open".into(),
        }),
        ..Default::default()
    });
    ensure!(offered == expected, "{offered:?}");
    let login =
        format!("twinkeep --config new.toml login {address} --root callers/endpoint-root.pem");
    cluster.fails(&login, 2, "one of: a, b, c, d")?;
    cluster.fails(&format!("{login} --issuer a --client-id mine"), 2, "another client")?;
    Ok(())
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_kubernetes_service_account_signs_in() -> anyhow::Result<()> {
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".cache")));
    let [apiserver, etcd] = ["kube-apiserver", "etcd"].map(|name| {
        cache
            .clone()
            .unwrap_or_default()
            .join("twinkeep/kubernetes/bin")
            .join(name)
            .display()
            .to_string()
    });
    if !in_private_network(&["curl", &apiserver, &etcd])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        "openssl genrsa -out sa.key 2048; openssl rsa -in sa.key -pubout -out sa.pub; echo \
         test,admin,1,system:masters >tokens.csv
         new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kube'
         $new -keyout ca.key -out ca.pem
         $new -keyout api.key -out api.pem -CA ca.pem -CAkey ca.key -subj /CN=api -addext \
         subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
         sed -i '/^\\[outbound\\]/a allow = [\"127.0.0.1:6443\"]' [ab]?/twinkeepd.toml",
    )?;
    ["a", "b"]
        .into_iter()
        .try_for_each(|zone| cluster.signal(zone, rustix::process::Signal::HUP))?;
    let start = |program: &str, arguments: &str| {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(cluster.path("kubernetes.log"))?;
        anyhow::Ok(Server(
            Command::new(program)
                .args(arguments.split_whitespace())
                .current_dir(cluster.path(""))
                .env_clear()
                .stderr(log)
                .spawn()?,
        ))
    };
    let _etcd = start(
        &etcd,
        "--data-dir etcd --listen-client-urls http://127.0.0.1:2379 \
         --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380",
    )?;
    let _apiserver = start(
        &apiserver,
        "--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1
         --advertise-address=127.0.0.1 --endpoint-reconciler-type=none
         --tls-cert-file=api.pem --tls-private-key-file=api.key
         --token-auth-file=tokens.csv --authorization-mode=RBAC
         --service-account-issuer=https://127.0.0.1:6443
         --service-account-jwks-uri=https://127.0.0.1:6443/openid/v1/jwks
         --service-account-key-file=sa.pub --service-account-signing-key-file=sa.key",
    )?;
    let kube = "kube() { curl -sSf --noproxy '*' --cacert ca.pem -H 'Authorization: Bearer test' \
                https://127.0.0.1:6443\"$@\"; }";
    eventually(|| {
        cluster.succeeds(&format!("{kube}; kube /readyz; kube /api/v1/namespaces/default"))
    })?;
    cluster.succeeds(&format!(
        r#"{kube}; accounts=/api/v1/namespaces/default/serviceaccounts
           kube $accounts --json '{{"metadata":{{"name":"web"}}}}'
           for audience in twinkeep other; do
               kube $accounts/web/token \
                   --json '{{"spec":{{"audiences":["'$audience'"],"expirationSeconds":600}}}}' |
                   jq -j .status.token >$audience.jwt
           done
           kube /openid/v1/jwks >jwks.json
           kube /apis/rbac.authorization.k8s.io/v1/clusterrolebindings --json '{{
               "metadata":{{"name":"open"}},
               "roleRef":{{"kind":"ClusterRole","name":"system:service-account-issuer-discovery"}},
               "subjects":[{{"kind":"Group","name":"system:unauthenticated"}}]
           }}'
           url() {{ basenc --base64url -w0 | tr -d =; }}
           printf %s.%s. $(printf '{{"alg":"none"}}' | url) $(cut -d. -f2 twinkeep.jwt) >none.jwt
           signed=$(printf '{{"alg":"HS256"}}' | url).$(cut -d. -f2 twinkeep.jwt)
           printf %s.%s $signed $(printf %s $signed | openssl dgst -sha256 -binary -mac HMAC \
               -macopt hexkey:$(od -An -v -tx1 sa.pub | tr -d ' \n') | url) >hmac.jwt
           signed=$(cut -d. -f1 twinkeep.jwt).$(cut -d. -f2 twinkeep.jwt |
               jq -Rcj 'gsub("-";"+") | gsub("_";"/") | @base64d | fromjson | .exp = .iat - 1' |
               url)
           printf %s.%s $signed \
               $(printf %s $signed | openssl dgst -sha256 -sign sa.key | url) >expired.jwt
           printf hello | twinkeep secret create db
           twinkeep --as admin access put-policy --caller k8s.default.web --cluster-wide \
               --template secret-reader"#
    ))?;
    for keys in ["--jwks-file jwks.json", "--ca-file ca.pem"] {
        let put = format!(
            "twinkeep --as admin access put-jwt-issuer k8s --issuer https://127.0.0.1:6443 \
             --audience twinkeep --kubernetes --replace {keys}"
        );
        eventually(|| cluster.succeeds(&put))?;
        ensure!(cluster.succeeds("twinkeep --token-file twinkeep.jwt secret get db")? == "hello");
        for (token, words) in [
            ("other", "`aud`"),
            ("none", "neither"),
            ("hmac", "neither"),
            ("expired", "has expired"),
        ] {
            cluster.fails(&format!("twinkeep --token-file {token}.jwt secret get db"), 3, words)?;
        }
    }
    Ok(())
}
