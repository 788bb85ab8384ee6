//! The PKCS#11 module, loaded into this process and into other projects' programs.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use twinkeep_tests::agent::Agent;
use twinkeep_tests::{Cluster, in_private_network, pkcs11_module, tools};

const CHECKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/agent/pkcs11.py");
const PROVIDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/agent/pkcs11_provider.py");
const CONFIG: &str = "socket = 'agent.sock'
    instance = [
        { name = 'main', keys = ['web', 'web@1', 'next', 'missing'] },
        { name = 'main', label = 'listed', token-file = 'app.token' },
    ]";

#[tokio::test(flavor = "multi_thread")]
async fn slow_nginx_ssh_openssl_gnutls_and_jarsigner_follow_the_guide() -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root()
        || !Path::new("/usr/share/doc/libengine-pkcs11-openssl").exists()
    {
        println!("skipped: needs root and libengine-pkcs11-openssl");
        return Ok(());
    }
    let nginx = format!("'{}/nginx/usr/sbin/nginx'", tools()?.display());
    if !in_private_network(&[&nginx, "ssh-keygen", "certtool", "jarsigner"])? {
        return Ok(());
    }
    let cluster = Cluster::start_with(&["--topology", "1+1+1"]).await?;
    let (node, library) = (cluster.node("a1")?, pkcs11_module()?);
    let (grpc, https) =
        (node.client_address.port(), node.https_address.context("no HTTPS")?.port());
    let ran = cluster.shell(&format!("python3 -B '{CHECKS}' {library:?} {grpc} {https}"))?;
    print!("{}", ran.out);
    ensure!(ran.code == 0, "{}", ran.err);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_nginx_and_haproxy_keep_their_key_with_the_openssl_provider() -> anyhow::Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("skipped: needs root");
        return Ok(());
    }
    let haproxy = format!("'{}/pkcs11-provider/usr/sbin/haproxy'", tools()?.display());
    if !in_private_network(&[&haproxy, "openssl"])? {
        return Ok(());
    }
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let (node, library) = (&cluster.nodes()[0], pkcs11_module()?);
    let (grpc, https) =
        (node.client_address.port(), node.https_address.context("no HTTPS")?.port());
    let ran = cluster.shell(&format!("python3 -B '{PROVIDER}' {library:?} {grpc} {https}"))?;
    print!("{}", ran.out);
    ensure!(ran.code == 0, "{}", ran.err);
    Ok(())
}

/// Creates the keys `web` and `next`, a token for `web`'s user, and one for the keys' owner.
async fn cluster_with_keys() -> anyhow::Result<Cluster> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    cluster.succeeds(
        "twinkeep key create --spec EC_P256 --transit --alias web
         twinkeep key create --spec EC_P256 --alias next
         twinkeep --as admin access grant web --role KEY_USER --key main/alias/web
         twinkeep --as admin access create-token web --ttl 1h -o web.token
         twinkeep --as admin access create-token app --ttl 1h -o app.token",
    )?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_id_finds_its_key_version_in_a_later_process() -> anyhow::Result<()> {
    let cluster = cluster_with_keys().await?;
    let (_agent, pin) = (start_agent(&cluster)?, fs::read_to_string(cluster.path("web.token"))?);
    // The first token's caller may list no keys, and the second's has no grant on a single key.
    let restart_and_find = |token: usize, wanted: Attribute| -> anyhow::Result<_> {
        let module = load(&cluster)?;
        let session = module.open_ro_session(module.get_slots_with_token()?[token])?;
        if token == 0 {
            session.login(UserType::User, Some(&pin.as_str().into()))?;
        }
        assert_eq!(session.find_objects(&[Attribute::Id(vec![1; 20])])?, []);
        let key = find(&session, wanted)?;
        let id = session.get_attributes(key, &[AttributeType::Id])?.remove(0);
        let public = signs_as(&session, key)?;
        drop(session);
        module.finalize()?;
        Ok((id, public))
    };
    let mut issued = vec![restart_and_find(0, Attribute::Label("web@1".into()))?];
    for change in ["key rotate web", "alias update web --key next"] {
        let latest = restart_and_find(0, Attribute::Label("web".into()))?;
        assert!(issued.iter().all(|(id, _)| *id != latest.0));
        issued.push(latest);
        cluster.succeeds(&format!("twinkeep {change}"))?;
        for (known, token) in issued.iter().rev().flat_map(|known| [(known, 0), (known, 1)]) {
            assert_eq!(restart_and_find(token, known.0.clone())?, *known, "after {change}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn child_that_finalizes_keeps_the_configuration_and_the_key() -> anyhow::Result<()> {
    let cluster = cluster_with_keys().await?;
    let (_agent, module) = (start_agent(&cluster)?, load(&cluster)?);
    let slot = module.get_slots_with_token()?[1];
    let session = module.open_ro_session(slot)?;
    let key = find(&session, Attribute::Label("web".into()))?;
    let (public, id) =
        (signs_as(&session, key)?, session.get_attributes(key, &[AttributeType::Id])?);
    cluster.succeeds("twinkeep key rotate web; rm pkcs11.toml app.token")?;
    in_child(|| {
        module.clone().finalize()?;
        ensure!(code(module.open_ro_session(slot)) == Some(RvError::CryptokiNotInitialized));
        module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
        let own = module.open_ro_session(slot)?;
        Ok(signs_as(&own, find(&own, id[0].clone())?)? == public)
    });
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn login_and_logout_hold_with_a_token_file() -> anyhow::Result<()> {
    let cluster = cluster_with_keys().await?;
    let (_agent, module) = (start_agent(&cluster)?, load(&cluster)?);
    let slot = module.get_slots_with_token()?[1];
    let session = module.open_ro_session(slot)?;
    let log_in = || session.login(UserType::User, Some(&"".into()));
    cluster.succeeds("mv app.token hidden")?;
    let without_file = code(log_in());
    cluster.succeeds("mv hidden app.token")?;
    let key = find(&session, Attribute::Label("web".into()))?;
    log_in()?;
    assert_eq!(
        [without_file, code(session.logout())],
        [Some(RvError::FunctionFailed), Some(RvError::UserNotLoggedIn)]
    );
    signs_as(&session, key)?;
    let pin = fs::read_to_string(cluster.path("web.token"))?;
    session.login(UserType::User, Some(&pin.as_str().into()))?;
    session.logout()?;
    signs_as(&session, key).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn key_outlasts_rotations_forks_and_agent_restarts_but_not_its_access() -> anyhow::Result<()>
{
    let cluster = cluster_with_keys().await?;
    let (agent, module) = (start_agent(&cluster)?, load(&cluster)?);
    let (slots, pin) =
        (module.get_slots_with_token()?, fs::read_to_string(cluster.path("web.token"))?);
    let log_in = |session: &Session, pin: &str| session.login(UserType::User, Some(&pin.into()));
    let label = |text: &str| Attribute::Label(text.into());

    let session = module.open_ro_session(slots[0])?;
    assert_eq!(session.find_objects(&[])?, []);
    assert_eq!(code(log_in(&session, "1234")), Some(RvError::PinIncorrect));
    log_in(&session, &pin)?;
    assert_eq!(session.find_objects(&[])?.len(), 4, "the caller may not use `next`");
    let key = find(&session, label("web"))?;
    let (first, id) =
        (signs_as(&session, key)?, session.get_attributes(key, &[AttributeType::Id])?);
    assert_eq!(code(session.destroy_object(key)), Some(RvError::TokenWriteProtected));
    assert_eq!(
        code(session.sign(&Mechanism::RsaPkcs, key, b"a")),
        Some(RvError::KeyTypeInconsistent)
    );

    cluster.succeeds("twinkeep key rotate web")?;
    assert_ne!(signs_as(&session, find(&session, label("web"))?)?, first);
    assert_eq!(signs_as(&session, find(&session, label("web@1"))?)?, first);
    cluster.succeeds("twinkeep alias update web --key next")?;
    drop(agent);
    let agent = std::thread::scope(|scope| {
        let restart = scope.spawn(|| start_agent(&cluster));
        // On a busy machine, the agent may start later than one call waits.
        assert_eq!(twinkeep_tests::eventually(|| signs_as(&session, key))?, first);
        restart.join().expect("no panic")
    })?;

    // Another thread holds the module's lock for much of the time.
    std::thread::scope(|scope| {
        let (_running, ended) = std::sync::mpsc::channel::<()>();
        let (module, slot) = (&module, slots[0]);
        scope.spawn(move || {
            while ended.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                module.get_token_info(slot).expect("the slot exists");
            }
        });
        for _ in 0..10 {
            in_child(|| {
                signs_as(&session, key)?;
                module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
                let own = module.open_ro_session(slot)?;
                log_in(&own, &pin)?;
                Ok(signs_as(&own, find(&own, id[0].clone())?)? == first)
            });
        }
    });

    let listed = module.open_ro_session(slots[1])?;
    assert_eq!(listed.find_objects(&[Attribute::Sign(true)])?.len(), 2);
    let next = find(&listed, label("next"))?;
    signs_as(&listed, next)?;
    fs::write(cluster.path("app.token"), "")?;
    signs_as(&listed, next)?;
    let metrics = format!("curl -sSf http://{}/metrics", agent.address("monitoring.listen")?);
    let metrics = cluster.succeeds(&metrics)?;
    assert!(metrics.contains("outdated_token_requests_total 1\n"), "{metrics}");
    let refusal = |session: &Session, key| code(session.sign(&Mechanism::EcdsaSha256, key, b"a"));
    fs::write(cluster.path("app.token"), &pin)?;
    assert_eq!(refusal(&listed, next), Some(RvError::FunctionRejected));
    cluster.succeeds("twinkeep --as admin access revoke web --all")?;
    assert_eq!(refusal(&session, key), Some(RvError::FunctionRejected));
    session.logout()?;
    assert_eq!(refusal(&session, key), Some(RvError::UserNotLoggedIn));
    Ok(())
}

fn start_agent(cluster: &Cluster) -> anyhow::Result<Agent> {
    let node = &cluster.nodes()[0];
    let config = format!(
        "[cluster]\nendpoints = [{{ zone = '{}', address = '{}' }}]\nroot = \
         'callers/endpoint-root.pem'\n[proxy]\nsocket = 'agent.sock'\nnode-port = {}\n\
         [monitoring]\nlisten = '127.0.0.1:0'\n",
        node.zone,
        node.client_address,
        node.https_address.context("no HTTPS")?.port()
    );
    fs::write(cluster.path("agent.toml"), config)?;
    Agent::start(cluster.path("agent.toml"))
}

#[expect(unsafe_code, reason = "the module finds its configuration in the environment")]
fn load(cluster: &Cluster) -> anyhow::Result<Pkcs11> {
    fs::write(cluster.path("pkcs11.toml"), CONFIG)?;
    // SAFETY: nextest runs each test in its own process, and other threads are idle.
    unsafe { std::env::set_var("TWINKEEP_PKCS11_CONFIG", cluster.path("pkcs11.toml")) };
    let module = Pkcs11::new(pkcs11_module()?)?;
    module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
    Ok(module)
}

#[expect(unsafe_code, reason = "the module must survive a fork")]
fn in_child(check: impl FnOnce() -> anyhow::Result<bool>) {
    let mut status = -1;
    // SAFETY: the child uses only the module and glibc's allocator, and runs no exit handler.
    unsafe {
        let pid = libc::fork();
        if pid == 0 {
            libc::alarm(60);
            libc::_exit(i32::from(!check().unwrap_or(false)));
        }
        assert!(pid > 0);
        libc::waitpid(pid, &raw mut status, 0);
    }
    assert_eq!(status, 0, "the child failed or hung");
}

fn find(session: &Session, attribute: Attribute) -> anyhow::Result<ObjectHandle> {
    let found = session.find_objects(&[Attribute::Class(ObjectClass::PRIVATE_KEY), attribute])?;
    ensure!(found.len() == 1, "found {found:?}");
    Ok(found[0])
}

/// Signs a message, and returns the object's public key after verifying the signature with it.
fn signs_as(session: &Session, key: ObjectHandle) -> anyhow::Result<Vec<u8>> {
    let signature = session.sign(&Mechanism::EcdsaSha256, key, b"message")?;
    let point = session.get_attributes(key, &[AttributeType::EcPoint])?.pop();
    let Some(Attribute::EcPoint(point)) = point else { anyhow::bail!("no point") };
    let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &point[2..]);
    ensure!(public.verify(b"message", &signature).is_ok(), "wrong signature");
    Ok(point)
}

fn code<T>(result: Result<T, Error>) -> Option<RvError> {
    if let Err(Error::Pkcs11(code, _)) = result { Some(code) } else { None }
}
