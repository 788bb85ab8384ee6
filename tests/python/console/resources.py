"""Keys, secrets, access and the audit log."""

import base64
import csv
import io
import json
import re
import subprocess
from urllib.parse import quote

from playwright.sync_api import expect
from rig import eventually

MARKUP = "\"'></textarea></title><img src=x onerror=alert(1)>`<b>`&amp;"


def stays_text(user):
    expect(user.main.locator("img, b")).to_have_count(0)
    assert not user.errors


def key_is_rotated_tried_and_deleted(cluster, user):
    user.open("keys?instance=payments")
    user.follow("Create key")
    user.refused("Create key", {"Alias": "my-key", "Description": MARKUP}, "Alias", "Another key")
    user.refused("Create key", {"Alias": MARKUP}, "Alias", "Alias: ")
    stays_text(user)
    user.submit("Create key", {"Alias": "orders"})
    expect(user.fact("Description")).to_have_text(MARKUP)
    assert len(cluster.call("ListKeys", instanceId="payments")["keys"]) == 2

    user.follow("Try encryption")
    user.send("Encrypt", {"Plaintext": "grüezi", "Encryption context": f"note=;=1+1{MARKUP}"})
    ciphertext = user.card("Result").locator("code").inner_text()
    user.follow("Cancel")
    user.follow("Rotate")
    user.submit("Rotate key")
    user.sees("Primary", user.row("Version 2"))
    user.follow("Try decryption")
    user.refused("Decrypt", {"Ciphertext": ciphertext}, "Ciphertext", "decrypt")
    user.send("Decrypt", {"Encryption context": f"note=;=1+1{MARKUP}"})
    user.sees("grüezi", user.card("Result"))
    user.follow("Cancel")

    user.follow("Edit")
    cluster.call("TagKey", keyId="alias/orders", tags=[{"key": "meanwhile"}])
    user.refused("Save key", {"Tags": MARKUP, "Rotation period in days": "90"}, "Tags", "Tags: ")
    stays_text(user)
    user.submit("Save key", {"Tags": "env=prod"})
    expect(user.fact("Tags")).to_have_text("env=prod meanwhile")
    user.sees("Every 90 days")
    user.follow("Add alias")
    user.submit("Add alias", {"Alias": "alias/spare"})
    user.follow("Remove", user.row("alias/spare"))
    user.submit("Remove alias", {"Confirm": "alias/spare"})
    user.follow("Add policy")
    user.submit("Save policy", {"Template": "encrypt-only", "Callers": "billing"})
    user.sees("billing", user.card("Policy"))
    user.sees("Statement 1 of this resource's policy", user.card("Who has access"))
    user.inspect("key")
    user.follow("Edit policy")
    user.refused("Save policy", {"Document": "{"}, "Document", "Line 1: ")
    newer = {"target": {"keyId": "alias/orders"}, "template": "decrypt-only", "principals": ["billing"]}
    cluster.call("PutPolicy", "admin", **newer)
    user.refused("Save policy", {}, "Document", "changed since you opened")
    user.follow("Cancel")
    account = cluster.call("DescribeKey", keyId="alias/orders")["key"]["awsArn"].split(":")[4]
    principal = {"AWS": account, "Service": MARKUP}
    allow = {"Effect": "Allow", "Principal": principal, "Action": "kms:*", "Resource": "*"}
    user.follow("Edit policy")
    user.fill({"Document": json.dumps({"Statement": allow})})
    user.sees("no access is given")
    user.submit("Save policy")
    user.sees("no access is given", user.card("Policy"))
    stays_text(user)
    user.follow("Delete policy")
    user.submit("Delete policy", {"Confirm": user.main.locator(".hint code").inner_text()})

    for link, button, values, state in [
        ("Disable", "Disable key", {"Confirm": "alias/orders"}, "DISABLED"),
        ("Enable", "Enable key", {}, "ENABLED"),
        ("Delete", "Schedule deletion", {"Confirm": "alias/orders"}, "PENDING_DELETION"),
        ("Cancel deletion", "Keep key", {}, "ENABLED"),
    ]:
        user.follow(link)
        user.submit(button, values)
        assert cluster.call("DescribeKey", keyId="alias/orders")["key"]["state"] == f"KEY_STATE_{state}"


def keys_are_searched_and_paged(cluster, user):
    connection, body = cluster.connect(), json.dumps({"instanceId": "payments", "spec": "KEY_SPEC_AES_256"})
    for _ in range(53):
        connection.request("POST", "/v1/CreateKey", body, {"Content-Type": "application/json"})
        assert b"keyId" in connection.getresponse().read()
    cluster.call("GetStatus")
    user.open("keys?instance=payments")
    expect(user.row("AES_256")).to_have_count(50)
    assert user.field("Instance").locator(":checked").inner_text() == "payments"
    user.follow("Next page")
    expect(user.row("AES_256")).to_have_count(5)
    for text in "ORDERS", MARKUP:
        user.send("Search", {"ID, alias or description": text})
        expect(user.row("AES_256")).to_contain_text(MARKUP)
        stays_text(user)
    user.inspect("keys-found")
    listed = cluster.cli("key", "list", "--instance", "payments", "--search", "My-K", "--output", "json")
    assert len(json.loads(listed)["keys"]) == 1


def transit_key_retires_a_version(cluster, user):
    created = cluster.call("CreateKey", instanceId="payments", spec="KEY_SPEC_EC_P256", setup={"transit": {}})
    user.open(f"keys/view?key={created['key']['keyId']}")
    user.follow("Rotate")
    user.submit("Rotate key")
    user.sees("Usable", user.row("Version 1"))
    user.follow("Edit")
    user.submit("Save key", {"Minimum decryption version": "2"})
    user.sees("Below minimum", user.row("Version 1"))


def certificate_is_stored_and_deleted(cluster, user):
    key = cluster.call("CreateKey", instanceId="main", spec="KEY_SPEC_EC_P256")["key"]["keyId"]
    cluster.cli("crypto", "public-key", key, "-o", cluster.home / "subject.pem")
    issue = "openssl x509 -new -subj /CN=<b>shop -force_pubkey subject.pem -key callers/app.key"
    certificate = subprocess.check_output(issue.split(), cwd=cluster.home, text=True)
    user.open(f"keys/view?key={key}")
    user.follow("Set certificate")
    other = (cluster.home / "callers/app.pem").read_text()
    user.refused("Set certificate", {"Certificate": other}, "Certificate", "is not for")
    user.submit("Set certificate", {"Certificate": certificate})
    user.sees("CN=<b>shop", user.card("Certificate"))
    user.follow("Set certificate")
    user.submit("Set certificate", {"Delete the stored certificate": True})
    user.sees("has no certificate")


def secret_is_hidden_until_revealed(cluster, user):
    name, value = "=db/../password+1", f"\n hunter2{MARKUP}\n"
    user.open("secrets?instance=payments")
    user.sees("No secrets yet")
    user.follow("Create secret")
    user.refused("Create secret", {"Name": MARKUP, "Value": value, "Description": MARKUP}, "Name", "Name: ")
    user.refused("Create secret", {"Name": name, "Tags": "a=<i>"}, "Tags", "Tags: ")
    user.submit("Create secret", {"Tags": ""})
    assert "hunter2" not in user.page.content()
    assert not cluster.audit("--operation", "GetSecretValue")
    user.sees("GetSecretValue", user.card("Who has access"))
    user.inspect("secret-hidden")
    with user.page.expect_response(lambda response: response.request.method == "POST") as revealed:
        user.press("Reveal value")
    assert revealed.value.headers["cache-control"] == "no-store"
    assert user.card("Value of v1").locator("code").text_content() == value
    stays_text(user)
    user.inspect("secret-revealed")
    user.page.reload()
    assert "hunter2" not in user.page.content()

    user.follow("Store new value")
    user.submit("Store new value", {"Upload a file": True, "File": bytes(range(256)) * 256})
    assert user.download("Download")[1] == bytes(range(256)) * 256
    user.follow("Make current")
    user.submit("Make current")
    for link, button, values, state in [
        ("Delete version", "Delete version", {}, "Deleted"),
        ("Undelete", "Undelete version", {}, "Readable"),
        ("Delete version", "Delete version", {}, "Deleted"),
        ("Destroy", "Destroy version", {"Confirm": name}, "Destroyed"),
    ]:
        user.follow(link, user.row("v2"))
        user.submit(button, values)
        user.sees(state, user.row("v2"))
    user.follow("Settings")
    user.submit("Save settings", {"Versions to keep": "20", "Require compare-and-set": True})
    settings = cluster.call("DescribeSecret", name=name)["secret"]["settings"]
    assert settings == {"maxVersions": 20, "casRequired": True}
    user.follow("Edit")
    user.submit("Save secret", {"Tags": "env=prod"})
    user.follow("Change key")
    user.submit("Re-encrypt secret")
    secret_page = user.page.url
    user.follow(cluster.call("DescribeSecret", name=name)["secret"]["keyId"])
    user.sees(name, user.card("Secrets that use this key"))
    user.follow("Delete")
    user.sees(f"This makes 1 secret unreadable: {name}.")
    user.page.goto(secret_page)
    user.follow("Delete")
    user.submit("Delete secret", {"Confirm": name})
    user.sees("Pending deletion")
    user.follow("Restore")
    user.submit("Restore secret")
    assert base64.b64decode(cluster.call("GetSecretValue", name=name)["value"]).decode() == value
    user.follow("Secrets")
    user.sees(MARKUP, user.row(name))


def access_is_granted_checked_and_revoked(cluster, user):
    def verdict(action):
        user.open("access/check")
        user.send("Check access", {"Caller": "billing", "Action": action, "Key": "alias/orders"})
        user.inspect("access-check")
        return user.card("Result").locator("strong").inner_text()

    user.open("access")
    user.follow("Grant role")
    user.submit("Grant role", {"Caller": "billing", "Instance": "payments"})
    user.sees("Instance payments", user.row("billing"))
    user.inspect("access")
    assert verdict("Decrypt") == "Allowed"
    user.open("access")
    user.follow("billing")
    user.follow("Revoke", user.row("KEY_USER").first)
    user.submit("Revoke role", {"Confirm": "billing"})
    user.follow("Policies")
    user.follow("Attach policy")
    user.fill({"Instance": "payments"})
    user.submit("Attach policy", {"Caller": "billing", "Policy name": "writer", "Resources": "alias/ord*"})
    assert (verdict("Encrypt"), verdict("Decrypt")) == ("Allowed", "Denied")
    user.open("keys/callers?key=alias/orders")
    user.sees("Statement 1 of policy writer", user.row("billing").first)
    user.sees("Give itself access")
    user.inspect("key-callers")

    jwks = '{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "' + "A" * 43 + '"}]}'
    claims = [{"name": "groups", "pattern": group} for group in ("kms-admins", "staff")]
    issuer = {"name": "corp", "issuer": "corp", "audiences": ["twinkeep"], "jwks": jwks}
    cluster.call("PutJwtIssuer", "admin", issuer={**issuer, "rules": [{"claims": claims, "caller": "ops"}]})
    user.open("access")
    user.follow("Your access")
    user.follow("JWT issuers")
    user.sees("groups=kms-admins")
    user.sees("groups=staff")
    user.follow("Credentials")
    user.follow("Create credential")
    user.send("Create credential", {"Caller": "billing", "Description": MARKUP})
    (cluster.folder / "billing.token").write_text(user.main.locator("pre").inner_text())
    assert "billing" in cluster.cli("access", "whoami", "--token-file", cluster.folder / "billing.token")
    user.follow("Credentials")
    user.follow("Revoke", user.row(MARKUP))
    user.submit("Revoke credential", {"Confirm": user.main.locator(".hint code").inner_text()})
    user.sees("Revoked", user.row(MARKUP))
    for path in (
        "access/revoke?role=1&caller=",
        "search?q=",
        "keys/view?key=",
        "networks/delete?kind=vpc&name=",
        "",
    ):
        user.open(path + quote(MARKUP))
        stays_text(user)
    user.inspect("not-found")


def access_point_gets_a_client_key(cluster, user):
    user.open("access/points")
    policy = {"Instance": "payments", "Use keys": True, "Resources": "alias/orders", "office": True}
    for action, values in [
        ("Create network rule", {"Name": "office", "Addresses": "127.0.0.0/24"}),
        ("Create policy", {"Name": "use-orders", **policy}),
        ("Create access point", {"Name": "shop", "use-orders": True}),
    ]:
        user.follow(action)
        user.submit(action, values)
    asked = {"caller": "shop", "action": "Encrypt", "keyId": "alias/orders", "sourceAddress": "127.0.5.5"}
    assert not cluster.call("ExplainAccess", **asked)["allowed"]
    user.follow("Edit", user.card("Access point policies"))
    user.submit("Save policy", {"office": False})
    user.sees("Open to every network")
    assert cluster.call("ExplainAccess", **asked)["allowed"]
    user.follow("Create client key")
    user.fill({"Password": "Example-2030"})
    with user.page.expect_download() as started:
        user.press("Create client key")
    key = json.loads(started.value.path().read_text())["KeyId"]
    user.follow("Cancel")
    user.follow("shop")
    user.follow("Delete", user.row(key))
    user.submit("Delete client key", {"Confirm": key})
    assert not cluster.call("ListClientKeys")["clientKeys"]


def audit_table_fits_a_laptop(user):
    user.page.set_viewport_size({"width": 1280, "height": 720})
    table = user.main.locator(".table")
    assert table.evaluate("table => table.scrollWidth <= table.clientWidth")
    assert table.evaluate("table => table.getBoundingClientRect().right <= innerWidth")
    user.page.set_viewport_size({"width": 1440, "height": 900})


def actions_are_audited_and_exported(cluster, user):
    actions = (
        "EnableInstance UpgradeInstance RenewInstance DisconnectHsm ConnectHsm ConnectExternal RotateKey "
    )
    actions += "EnableAuditDelivery GetSecretValue DisableKey GrantRoles CreateVpc RevokeToken Encrypt"
    eventually(
        lambda: set(actions.split()) <= {one["operation"] for one in cluster.audit("--caller", "console")}
    )
    user.open("audit?caller=console")
    user.inspect("audit")
    audit_table_fits_a_laptop(user)
    user.sees("RevokeToken")
    expect(user.row("GetCallerIdentity")).to_have_count(0)
    name, content = user.download("Export CSV")
    text = content.decode("utf-8-sig")
    assert name == "audit.csv" and "=1+1" in text
    assert {row["caller"] for row in csv.DictReader(io.StringIO(text))} == {"console"}
    assert not re.search(r'(^|[,;\t])["\s]*[-=+@]', text, re.MULTILINE)
    newest = user.main.locator("pre").all_text_contents()
    user.follow("Older")
    older = user.main.locator("pre").all_text_contents()
    assert len(newest) == 50 and older and newest[0] not in older
    user.send("Search", {"Operation": "encrypt"})
    user.sees("<img src=x onerror=alert(1)>")
    stays_text(user)
    assert {json.loads(line)["operation"] for line in user.download("Export JSON")[1].splitlines()} == {
        "Encrypt"
    }
