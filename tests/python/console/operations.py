"""Backups, ceremonies, key import and unsealing."""

import base64
import hmac
import os
import re
import shutil
import tempfile
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote_plus

import sso
from playwright.sync_api import expect
from rig import User


def share(cluster, holder):
    [file] = cluster.folder.glob(f"{holder}-keys/share-*.txt")
    return file.read_bytes()


def nodes_show(user, text):
    expect(user.row(re.compile(text))).to_have_count(2)


def backups_are_scheduled(cluster, user):
    button, bucket, shorter = "Schedule backups", "Bucket URL", "Allow a shorter history"
    user.open("operations")
    user.follow("Backups")
    user.sees("No backups are scheduled")
    user.follow(button)
    user.refused(button, {bucket: f"file://{cluster.folder}/unlisted"}, bucket, "allow-list")
    user.submit(button, {bucket: f"file://{cluster.folder}/bucket", "Continuous backup": True})
    for card in "Scheduled snapshots", "Continuous backup":
        user.sees("Up to date", user.card(card))
    expect(user.fact("Lag")).to_have_text(re.compile(r"\d+ second"))
    assert list(cluster.folder.glob("bucket/snapshots/*/" + user.fact("Newest object").inner_text()))
    user.inspect("operations-backups-scheduled")
    user.follow("Edit")
    user.refused(button, {"Interval": "3600"}, shorter, "will be deleted")
    user.submit(button, {shorter: True})
    expect(user.fact("Interval")).to_have_text("1 hour")
    user.follow("Stop backups")
    user.submit("Stop backups", {"Confirm": "backups"})
    user.sees("No backups are scheduled")


def ceremony_is_followed(cluster, user):
    rotate, waits = "twinkeep cluster rotate-root rotation", 7
    user.open("operations")
    user.follow("Root key and CAs")
    user.sees("2 of 3 shares", user.card("Root key"))
    user.sees("Generation 0", user.card("Certificate authorities"))
    cluster.shell(rotate, waits)
    for step, folder, code, shown in [
        ("approve rotation/root.order", "approvals", waits, "Staged by admin"),
        ("confirm rotation/root.handout --out $who-keys", "confirmations", 0, "Switched"),
    ]:
        sign = f"twinkeep operator {step} --key $who.age --name $who >rotation/{folder}/$who"
        cluster.shell(f"for who in ann bob; do {sign}; done; {rotate}", code)
        user.sees(shown, user.card("Ceremonies"))
        user.inspect(f"operations-trust-{folder}")


def import_key(cluster, user, material):
    user.open("keys?instance=shop")
    user.follow("Import key")
    values = {"Key material": material.hex().encode(), "Spec": "HMAC_256", "Alias": "imported"}
    user.refused("Import key", values, "Key material", "hex text")
    user.submit("Import key", {"Key material": material})
    cluster.shell("""twinkeep key delete-material shop/alias/imported --yes
                     twinkeep access grant admin --role KEY_USER --cluster-wide""")
    user.page.reload()
    user.follow("Import key material")
    user.refused("Import key material", {"Key material": bytes(32)}, "Key material", "material")
    user.submit("Import key material", {"Key material": material})
    mac = cluster.shell("printf hello | twinkeep crypto mac --key shop/alias/imported --base64")
    assert base64.b64decode(mac) == hmac.digest(material, b"hello", "sha256")
    user.open("keys?instance=shop")
    user.follow("Import key")
    user.submit("Import key", {"Key material": os.urandom(32)})
    user.follow("Rotate")
    user.submit("Rotate key", {"Key material": material})
    user.sees("Version 2", user.card("Versions"))


def unseal(cluster, user):
    ann, bob = share(cluster, "ann"), share(cluster, "bob")
    cluster.cli("seal", "--all", "--yes")
    user.open("operations")
    nodes_show(user, "Sealed: 0 of 2 shares")
    user.follow("Unseal")
    operator_key = (cluster.folder / "ann.age").read_bytes()
    user.refused("Unseal", {"Share file": operator_key}, "Share file", "cannot unseal a node")
    user.send("Unseal", {"Share file": re.sub(rb"# node-key 2 .*", b"", ann)})
    user.sees("does not pin this node's key")
    user.inspect("operations-unseal-result")
    user.open("operations")
    user.sees("1 of 2 shares", user.row("Node 1"))
    user.sees("0 of 2 shares", user.row("Node 2"))
    user.inspect("operations-sealed")
    user.follow("Discard submitted shares")
    user.send("Discard submitted shares")
    nodes_show(user, "0 of 2 shares")
    user.open("operations/unseal")
    user.send("Unseal", {"Share file": b"\xef\xbb\xbf" + ann.replace(b"\n", b"\r\n")})
    nodes_show(user, "1 of 2 shares")
    expect(user.field("Share file")).to_have_value("")
    label = "Share or passphrase"
    user.refused("Unseal", {"Paste text": True, label: f"# Bob\n{bob.decode()}"}, label, "Remove the text")
    for text, shown in (bob.split()[0] + b"q", "Failed"), (bob, "Unsealed"):
        user.send("Unseal", {label: text.decode()})
        nodes_show(user, shown)


def spellings(secret):
    """The start of a secret, as programs would write it."""
    text = base64.b64encode(secret[:30]).decode()
    texts = [text, quote_plus(text), secret[:30].hex(), str(list(secret[:30]))[1:-1]]
    texts.append(secret[:30].decode("latin-1"))
    return [text.encode(encoding) for text in texts for encoding in ("latin-1", "utf-16-le")]


def secrets_leave_no_trace(cluster, user):
    """Uses a browser profile on disk, and searches it along with all logs."""
    material, responses, pages = os.urandom(32), [], []
    with tempfile.TemporaryDirectory() as profile:

        def new_context(**options):
            launch = user.context.browser.browser_type.launch_persistent_context
            return launch(profile, executable_path=shutil.which("chromium"), **options)

        holder = User(SimpleNamespace(new_context=new_context))
        holder.sign_in(cluster.link())
        holder.page.on("response", lambda response: responses.append(response))
        send = holder.send
        holder.send = lambda *form: (send(*form), pages.append(holder.page.content()))
        import_key(cluster, holder, material)
        unseal(cluster, holder)
        assert all(
            one.headers["cache-control"] == "no-store" for one in responses if "/assets/" not in one.url
        )
        places = {"URLs": " ".join(one.url for one in responses).encode(), "pages": "".join(pages).encode()}
        holder.context.close()
        stored = {file: file.read_bytes() for file in Path(profile).rglob("*") if file.is_file()}
    cluster.until("twinkeep access grant admin --role AUDITOR --cluster-wide")
    places["audit"] = str(cluster.audit()).encode()
    places |= {file.name: file.read_bytes() for file in cluster.folder.glob("*.log")}

    # The search would find something in each kind of place.
    assert any(b"/assets/console" in content for file, content in stored.items() if "Cache" in str(file))
    assert b"ImportKey" in places["audit"] and b"Unseal" in places["audit"]
    assert b"TRACE" in places["console.log"] and b"is unsealed" in places["a.log"]
    for secret in material, material.hex().encode(), share(cluster, "ann"), share(cluster, "bob"):
        for place, content in (places | stored).items():
            assert not any(spelling in content for spelling in spellings(secret)), place


def share_holders_sign_in_to_a_sealed_cluster(cluster, user):
    cluster.shell("""for who in sso.ann bob; do twinkeep access grant $who --role UNSEALER --cluster-wide
        done
                     twinkeep access grant admin --role AUDITOR --cluster-wide
                     twinkeep access create-token bob -o bob.token""")
    for action in cluster.stop, cluster.start_node:
        for zone in "abw":
            action(zone)
    user.open("operations")
    nodes_show(user, "Sealed: 0 of 2 shares")

    ann, bob = sso.visitor(user), sso.visitor(user)
    sso.sign_in(cluster, ann, "ann")
    ann.arrive()
    ann.sees("The cluster is sealed")
    ann.send("Unseal", {"Share file": share(cluster, "ann")})
    nodes_show(ann, "1 of 2 shares")
    nodes_show(user, "1 of 2 shares")

    # The provider may itself need the cluster's keys.
    cluster.stop("provider")
    bob.page.goto(sso.CONSOLE + "/sign-in/sso")
    sso.is_refused(bob, "You can still sign in with a token")
    bob.fill({"Token": (cluster.folder / "bob.token").read_text().strip()})
    bob.press("Sign in")
    bob.arrive()
    bob.open("operations/unseal")
    bob.send("Unseal", {"Share file": share(cluster, "bob")})
    nodes_show(bob, "Unsealed")
    cluster.until("twinkeep --token-file app/billing.token decrypt <hello.enc")

    user.open("access/issuers")
    user.follow("Delete")
    user.submit("Delete issuer", {"Confirm": "sso"})
    ann.open("operations")
    ann.sees("Sign in to Twinkeep")
    log = (cluster.folder / "team.log").read_bytes()
    assert b"single sign-on failed" in log and b"eyJ" not in log
    assert not any(one in log for holder in ("ann", "bob") for one in spellings(share(cluster, holder)))
    assert all(cluster.audit("--operation", "Unseal", "--caller", name) for name in ("sso.ann", "bob"))
