"""Sorted lists, bulk changes, the caller's page, audit filters and the policy editor."""

import base64
import contextlib
import json
import os

from playwright.sync_api import expect
from resources import MARKUP, stays_text
from rig import eventually


def instance(cluster, name):
    cluster.cli("instance", "create", name, "--as", "admin")
    return cluster.call("DescribeInstance", instanceId=name)["instance"]["instanceId"]


def create_keys(cluster, instance_name, aliases):
    with contextlib.closing(cluster.connect()) as connection:
        for alias in aliases:
            body = {"instanceId": instance_name, "spec": "KEY_SPEC_AES_256", "setup": {"alias": alias}}
            body["idempotencyToken"] = base64.b64encode(os.urandom(16)).decode()
            # A busy machine can cause an election.
            for _ in range(5):
                connection.request(
                    "POST", "/v1/CreateKey", json.dumps(body), {"Content-Type": "application/json"}
                )
                if b"UNAVAILABLE" not in (response := connection.getresponse().read()):
                    break
            assert b"keyId" in response, response
    cluster.call("GetStatus")


def names(user):
    return user.main.locator("tbody .name a").all_inner_texts()


def choose(user, label, value):
    with user.page.expect_navigation():
        user.fill({label: value})


def keys_are_sorted_counted_and_paged_both_ways(cluster, user):
    instance(cluster, "sorted")
    aliases = [f"alias/item-{number:02}" for number in range(52)]
    create_keys(cluster, "sorted", reversed(aliases))
    user.open("keys?instance=sorted")
    user.follow("Key")
    user.sees("Showing 50 of 52")
    user.follow("Next page")
    assert names(user) == aliases[50:]
    user.follow("Previous page")
    assert names(user) == aliases[:50]

    # The nodes have built both orders, and must now update them.
    cluster.call("CreateAlias", alias="sorted/alias/first", keyId="sorted/alias/item-51")
    create_keys(cluster, "sorted", ["alias/newest"])
    user.open("keys?instance=sorted&order=1")
    assert names(user)[:2] == ["alias/first", "alias/item-00"]
    choose(user, "Sort by", "Newest first")
    assert names(user)[0] == "alias/newest"
    flags = "--instance sorted --sort name-descending --limit 2 --output json"
    listed = json.loads(cluster.cli("key", "list", *flags.split()))["keys"]
    assert [key["aliases"] for key in listed] == [["alias/newest"], ["alias/item-50"]]

    instance(cluster, "second")
    create_keys(cluster, "second", ["alias/item-other"])
    user.fill({"ID, alias or description": "item-"})
    choose(user, "Instance", "All instances")
    first = names(user)
    user.follow("Next page")
    assert sorted(first + names(user)) == ["alias/first", *aliases[:51], "alias/item-other"]
    user.inspect("keys-all-instances")
    user.follow("Previous page")
    assert names(user) == first


def selected_keys_are_tagged_and_disabled(cluster, user):
    instance(cluster, "bulk")
    aliases = ["alias/bulk-a", "alias/bulk-b", "alias/bulk-c"]
    create_keys(cluster, "bulk", aliases)
    cluster.call("CreateSecret", instanceId="bulk", name="bulk", value="eA==", keyId=aliases[0])
    deny = {"Statement": [{"Effect": "Deny", "Principal": "console", "Action": "DisableKey"}]}
    cluster.call("PutPolicy", "admin", target={"keyId": aliases[1]}, document=json.dumps(deny))
    user.open("keys?instance=bulk")
    user.fill({"Select all on this page": True})
    user.inspect("keys-selected")
    user.follow("Add tags")
    user.refused("Add tags", {"Tags": MARKUP, "bulk/alias/bulk-a": False}, "Tags", "Tags: ")
    user.submit("Add tags", {"Tags": "env=old"})
    user.fill({aliases[0]: True, aliases[1]: True})
    user.follow("Disable keys")
    user.sees("alias/bulk-a (used by 1 secret)")
    user.submit("Disable keys", {"Confirm": "disable"})
    user.sees("Changed 1 of 2 keys. bulk/alias/bulk-b: ")
    keys = cluster.call("ListKeys", instanceId="bulk", order="LIST_ORDER_NAME")["keys"]
    found = [(key["state"].removeprefix("KEY_STATE_"), len(key["tags"])) for key in keys]
    assert found == [("DISABLED", 0), ("ENABLED", 1), ("ENABLED", 1)]
    user.follow(aliases[0])
    user.sees(f":{keys[0]['instanceId']}:key/{keys[0]['keyId']}", user.fact("Alibaba Cloud ARN"))
    eventually(lambda: user.page.reload() and "UTC" in user.fact("Last recorded use").inner_text())
    user.open("keys?instance=bulk")
    user.fill({aliases[0]: True})
    user.follow("Enable keys")
    user.submit("Enable keys")
    user.sees("Changed 1 of 1 key.")
    user.sees("Enabled", user.row(aliases[0]))

    user.open("keys/create?instance=bulk")
    user.submit("Create key", {"Generated as a transit key, for Vault clients": True})
    user.sees("transit key", user.fact("Usage"))


def audit_is_filtered_by_secret_and_request(cluster, user):
    instance(cluster, "traced")
    bucket = (cluster.home / "buckets" / "traced").as_uri()
    cluster.cli("instance", "audit", "enable", "traced", "--bucket", bucket, "--as", "admin")
    for name in "traced/a", "traced/ab":
        cluster.call("CreateSecret", instanceId="traced", name=name, value="eA==")
        user.open("secrets?instance=traced")
        choose(user, "Sort by", "Newest first")
        assert names(user)[0] == name
    [record] = cluster.audit("--secret-name", "traced/a")
    cluster.cli("instance", "audit", "flush", "traced", "--as", "admin")
    for source in [], ["--bucket", bucket]:
        for wanted in ["--request-id", record["request"]], ["--secret-name", "traced/a"]:
            assert [one["request"] for one in cluster.audit(*source, *wanted)] == [record["request"]]

    user.follow("traced/a")
    user.follow("Audit records")
    expect(user.row("CreateSecret")).to_have_count(1)
    user.refused("Search", {"Secret": "", "Request ID": MARKUP}, "Request ID", "req-")
    user.send("Search", {"Request ID": f" {record['request']} "})
    user.sees("Showing 1 of 1")
    user.follow("secret/traced/a")
    for metadata in {"a=b": "c", "owner": MARKUP}, {"owner": MARKUP}:
        user.follow("Edit")
        user.submit("Save secret", {"Custom metadata": json.dumps(metadata)})
        stored = cluster.call("DescribeSecret", name="traced/a")["secret"]["customMetadata"]
        assert {one["key"]: one["value"] for one in stored} == metadata
    user.open("audit/delivery")
    user.sees("1 hour", user.row("traced"))


def policy_is_previewed_and_shown_with_its_caller(cluster, user):
    instance_id = instance(cluster, "edited")
    create_keys(cluster, "edited", ["alias/reports"])
    user.open("keys?instance=edited")
    user.open("access/caller?caller=reporter")
    user.follow("Attach policy")
    preview = user.card("Preview")
    user.sees("Instance edited", preview)
    user.sees("kms:GetSecretValue", user.card("Available actions"))
    user.fill({"Policy name": "reports", "Template": "decrypt-only"})
    user.sees("Allows 2 actions", preview)
    user.fill({"Write JSON": True})
    document = "\n" + user.field("Document").input_value()
    line = document[: document.index("kms:Decrypt")].count("\n") + 1
    user.fill({"Document": document.replace('"kms:Decrypt"', json.dumps("<img src=x>"))})
    user.sees(f"Line {line}: ", preview)
    user.refused("Attach policy", {}, "Document", f"Line {line}: .*matches no action")
    expect(user.main.locator(".gutter mark")).to_have_text(str(line))
    stays_text(user)
    user.inspect("policy-mistake")
    effects = ("Allow", "kms:*"), ("Deny", "kms:Decrypt")
    statements = [{"Effect": effect, "Action": action, "Resource": "*"} for effect, action in effects]
    user.fill({"Document": json.dumps({"Statement": statements})})
    user.sees("Denies", preview)
    expect(preview.get_by_text("Decrypt", exact=True)).to_have_count(1)
    document = document.replace("kms:Decrypt", "kms:GenerateDataKey*")
    user.fill({"Document": document})
    user.sees("GenerateDataKeyPair", preview)
    (cluster.folder / "draft.json").write_text(document)
    draft = "--caller", "reporter", "--cluster-wide", "--file", cluster.folder / "draft.json"
    assert "GenerateDataKeyPair" in cluster.cli("access", "put-policy", "--dry-run", *draft)
    assert not cluster.call("ListPolicies", filter={"caller": "reporter"})["policies"]
    user.submit("Attach policy")
    user.sees("Check the spelling of reporter")
    [policy] = cluster.call("ListPolicies", filter={"caller": "reporter"})["policies"]
    assert policy["target"]["instanceId"] == instance_id

    grants = [{"role": "ROLE_KEY_ADMIN", "instanceId": "edited"}]
    cluster.call("GrantRoles", "admin", caller="reporter", grants=grants)
    assert len(cluster.call("ListRoleBindings", caller="reporter")["bindings"]) == 1
    token = cluster.folder / "reporter.token"
    token.write_text(cluster.call("CreateToken", "admin", caller="reporter")["token"])
    cluster.cli("key", "rotate", "alias/reports", "--token-file", token)
    user.follow("Caller reporter")
    for card, text in ("Roles", "KEY_ADMIN"), ("Policies", "reports"), ("Credentials", "Token"):
        user.sees(text, user.card(card))
    user.inspect("caller")
    user.follow("alias/reports", user.row("RotateKey").first)
    user.sees("Version 2")
