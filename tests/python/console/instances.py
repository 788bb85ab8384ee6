"""Networks, the three types of instance, and audit delivery."""

import datetime
import gzip
import json

from playwright.sync_api import expect


def create(user, name, kind, values=None):
    user.open("instances")
    user.follow(f"{kind} Key Management")
    user.follow("Create instance")
    user.submit("Create instance", {"Name": name, **(values or {})})
    user.sees("Enable it next")


def status(user, text):
    expect(user.fact("Status")).to_have_text(text)


def networks_are_recorded(cluster, user):
    user.open("networks")
    user.follow("Create VPC")
    user.refused("Create VPC", {"Name": "partner", "CIDRs": "10.80.0.0/99"}, "CIDRs", "CIDRs: ")
    user.submit("Create VPC", {"CIDRs": "10.80.0.0/16"})
    user.follow("Edit", user.row("partner"))
    user.submit("Save VPC", {"CIDRs": "10.80.0.0/16\n10.81.0.0/16"})
    for name, zone, third in ("partner-a", "a", 1), ("partner-b", "b", 2), ("spare", "b", 3):
        user.follow("Create vSwitch")
        user.submit(
            "Create vSwitch", {"Name": name, "VPC": "partner", "Zone": zone, "CIDR": f"10.81.{third}.0/24"}
        )
    user.follow("Delete", user.row("spare"))
    user.submit("Delete vSwitch", {"Confirm": "spare"})
    expect(user.row("spare")).to_have_count(0)
    user.follow("Create endpoint service")
    user.submit(
        "Create endpoint service",
        {"Name": "ekm", "First endpoint": "127.0.0.1:1", "Second endpoint": "127.0.0.1:2"},
    )
    user.inspect("networks")


def software_instance_is_enabled_upgraded_and_renewed(cluster, user):
    year = datetime.date.today().year + 2
    create(user, "payments", "Software", {"Keys": "5", "End date": f"{year}-03-15"})
    [home] = {vpc["name"] for vpc in cluster.call("DescribeNetwork")["vpcs"]} - {"partner"}
    assert user.field("VPC").input_value() == home
    user.fill({"VPC": "partner"})
    expect(user.field("Second vSwitch").locator(":checked")).to_have_text(
        "partner-b · 10.81.2.0/24 · 254 addresses free"
    )
    user.submit("Enable instance", {"VPC": home})
    status(user, "Enabled")
    user.follow("Edit")
    changes = {"partner": True, "Tags": "team=payments", "Vault KV mounts": "secret, team/kv"}
    user.submit("Save instance", changes)
    user.sees("team/kv", user.fact("Vault mounts"))
    user.follow("Upgrade")
    user.refused(
        "Upgrade instance",
        {"Keys": "2000", "Associated VPCs": "1"},
        "Associated VPCs",
        "already uses 2",
    )
    expect(user.field("Associated VPCs")).to_be_focused()
    user.inspect("form-error")
    user.submit("Upgrade instance", {"Associated VPCs": "4"})
    user.sees("0 of 2,000", user.card("Quotas"))
    user.follow("Renew")
    user.refused("Renew instance", {"Months": "500"}, "Months", "Months is 500")
    user.submit("Renew instance", {"Months": "3"})
    expect(user.fact("End date")).to_have_text(f"{year}-06-15")

    stored = cluster.call("DescribeInstance", instanceId="payments")
    assert stored["instance"]["specification"] == {"keys": 2000, "vpcs": 4}
    assert set(stored["instance"]["associatedVpcs"]) == {home, "partner"}
    expect(user.fact("Endpoint")).to_contain_text(stored["httpsEndpoint"])
    name, certificate = user.download("Download CA certificate")
    assert (name, certificate.decode()) == ("payments-ca.pem", stored["caCertificatePem"])
    key = cluster.call("CreateKey", instanceId="payments", spec="KEY_SPEC_AES_256")["key"]["keyId"]
    cluster.call("CreateAlias", alias="alias/my-key", keyId=key)
    # Without a reload.
    user.sees("1 of 2,000", user.card("Quotas"))


def audit_is_delivered_to_a_new_bucket(cluster, user):
    bucket = cluster.home / "buckets/trail"
    user.open("instances/view?instance=payments")
    user.follow("Deliver to a bucket", role="switch")
    user.refused("Enable delivery", {"Bucket URL": "trail"}, "Bucket URL", "Bucket URL: ")
    user.submit("Enable delivery", {"Bucket URL": f"file://{bucket}"})
    expect(user.main.get_by_role("switch")).to_be_checked()
    cluster.call("Encrypt", keyId="payments/alias/my-key", plaintext="aGk=")
    user.submit("Deliver now")
    expect(user.row("Delivering")).to_have_count(4)
    assert any(b'"Encrypt"' in gzip.decompress(one.read_bytes()) for one in bucket.rglob("*.jsonl.gz"))
    user.inspect("instance-software")

    user.open("audit/delivery")
    user.follow("Deliver to a bucket", role="switch")
    assert user.field("Bucket").input_value() == "new", "a tenant's bucket must not be the default"
    user.submit("Enable delivery", {"Bucket": f"file://{bucket}"})
    user.inspect("audit-delivery")
    user.follow("Deliver to a bucket", role="switch")
    user.submit("Disable delivery", {"Confirm": "cluster"})
    expect(user.main.get_by_role("switch")).not_to_be_checked()


def hardware_instance_is_enabled_disconnected_and_reconnected(cluster, user):
    password = (cluster.home / "hsm/password").read_text()
    domain, upload = (cluster.home / "hsm/security-domain.pem").read_text(), "Security domain certificate"
    create(user, "signing", "Hardware")
    expect(user.field("User")).to_have_value("kmsuser")
    values = {"Zone a: hsm-a": True, "Zone b: hsm-b": True, "Password": "wrong-password"}
    user.refused("Enable instance", {**values, upload: b"\xe4" + domain.encode()}, upload, "UTF-8")
    from_windows = domain.replace("\n", "\r\n").encode("utf-16")
    user.refused("Enable instance", {"Password": "wrong-password", upload: from_windows}, "Password", "HSM")
    expect(user.field("Password")).to_have_value("")
    assert "wrong-password" not in user.page.content()
    user.inspect("enable-hardware")
    user.submit("Enable instance", {"Password": password})
    assert "No node can" not in user.main.inner_text()
    status(user, "Enabled")
    user.sees("SoftHSM", user.card("HSM cluster"))

    user.follow("Disconnect")
    user.refused("Disconnect", {"Confirm": "payments"}, "Confirm", "does not match")
    assert cluster.call("DescribeInstance", instanceId="signing")["instance"]["state"].endswith("E_ENABLED")
    user.submit("Disconnect", {"Confirm": "signing"})
    status(user, "Disabled")
    user.follow("Reconnect")
    user.submit("Connect", {"Password": password})
    expect(user.row("sessions")).to_have_count(4)
    user.inspect("instance-hardware")
    user.follow("Assign")
    user.submit("Assign HSM", {"User": "signing"})
    expect(user.fact("Assigned user")).to_have_text("signing")
    user.follow("View keys")
    user.follow("Create key")
    user.submit("Create key", {"Usage": "Sign and verify", "Spec": "EC_P256"})
    user.sees("Generated in the HSM")


def external_instance_is_enabled_by_hand_and_from_a_file(cluster, user):
    proxy = cluster.call("DescribeExternal", instanceId="external")["proxy"]
    secret = (cluster.home / "callers/xks.secret").read_text()
    create(user, "sovereign", "External")
    values = {
        "Domain name": cluster.nodes()[0]["https-address"],
        "Path": proxy["path"],
        "AccessKey ID": proxy["accessKeyId"],
        "AccessKey secret": "x" * 43,
        "Timeout in milliseconds": "10000",
        "CA certificate": proxy["caCertificatePem"].encode(),
    }
    user.refused("Enable instance", values, "AccessKey secret", "AccessKey")
    user.inspect("enable-external")
    user.submit("Enable instance", {"AccessKey secret": secret})
    assert "No node can" not in user.main.inner_text()
    status(user, "Enabled")
    user.sees("Public endpoint")

    user.open("networks/service?name=dev-proxy")
    user.submit("Save endpoint service", {"sovereign": True})
    user.open("instances/view?instance=sovereign")
    user.follow("Change connection")
    credential = {"AccessKeyId": proxy["accessKeyId"], "RawSecretAccessKey": secret}
    file = json.dumps({"XksProxyUriPath": proxy["path"], "XksProxyAuthenticationCredential": credential})
    user.submit(
        "Connect", {"Endpoint service": True, "Upload a file": True, "Configuration file": file.encode()}
    )
    expect(user.row("Healthy")).to_have_count(2)
    user.inspect("instance-external")

    user.follow("Delete")
    user.submit("Delete instance", {"Confirm": "sovereign"})
    status(user, "Pending deletion")
    user.follow("Cancel deletion")
    user.submit("Keep instance")
    user.follow("External Key Management")
    user.sees("Enabled", user.row("sovereign"))
    cluster.call("DisconnectExternal", "admin", instanceId="sovereign")
    user.sees("Disabled", user.row("sovereign"))
