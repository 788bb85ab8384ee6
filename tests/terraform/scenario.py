"""The provider's acceptance test. tests/tests/cli/terraform.rs starts the cluster and runs it."""

import base64
import json
import os
import re
from pathlib import Path

from workspace import HOME, Workspace, eventually, shell

HERE = Path(__file__).parent
ADMIN = "twinkeep --as admin"
DEPLOYER = f'provider "twinkeep" {{ token_file = "{HOME}/deployer.token" }}\n'
POLICIES = 'policy.caller["cluster"] policy.caller["instance"] policy.key'
CREDENTIALS = {"hsm": (HOME / "hsm/password").read_text(), "proxy": (HOME / "callers/xks.secret").read_text()}
TYPO = """
resource "twinkeep_key" "new" { instance_id = twinkeep_instance.this.id }
resource "twinkeep_policy" "typo" {
  TARGET
  document = jsonencode({ Statement = [{ Effect = "Allow", Action = "kms:Decrpyt", SUBJECT }] })
}
"""


def round_trip(key):
    shell(f"echo hello | twinkeep encrypt --key {key} | twinkeep decrypt", "hello")


def ids(state):
    return {address: attributes["id"] for address, attributes in state.items()}


def mistakes_are_named_before_any_call():
    source = (HERE / "invalid.tf").read_text()
    # Diagnostics quote the source, so the comments must go.
    workspace = Workspace("invalid", re.sub("#.*", "", source))
    workspace.fails("validate", *re.findall("# error: (.*)", source))


def example_works_and_its_destroy_can_be_undone():
    example = Workspace("example", (HERE / "../../deploy/terraform/main.tf").read_text())
    example.set(database_password="correct-horse")
    created = ids(example.apply())
    instance, key = created["instance.payments"], created["key.cards"]
    shell(f"{ADMIN} --output json instance describe payments", '"ENABLED"', "vsw-a", "vsw-b")
    shell(f"{ADMIN} access create-token checkout -o checkout.token")
    shell("echo 4111 | twinkeep --token-file checkout.token encrypt --key alias/cards > card")
    shell("twinkeep --token-file checkout.token secret get db/password", "correct-horse")
    assert "correct-horse" not in example.state_file() + example.printed

    example.run("destroy", "-auto-approve")
    shell(f"{ADMIN} key describe {key}", "PENDING_DELETION")
    shell(f"{ADMIN} --output json instance describe {instance}", "PENDING_RELEASE", "payments.released-")

    for address in ["instance.payments", "key.cards", "secret.database"]:
        example.run("import", f"twinkeep_{address}", created[address])
    assert ids(example.apply()) == created
    shell("twinkeep decrypt < card", "4111")


def prepare():
    """Returns a workspace with all.tf, whose caller has a token and the documented access."""
    for role in ["ADMIN", "KEY_ADMIN"]:
        shell(f"{ADMIN} access grant deployer --role {role} --cluster-wide")
    for template in ["secret-admin", "encrypt-only"]:
        shell(f"{ADMIN} access put-policy --caller deployer --cluster-wide --template {template}")
    shell(f"{ADMIN} access create-token deployer -o deployer.token")
    workspace = Workspace("all", DEPLOYER + (HERE / "all.tf").read_text())
    access_key = re.search("[A-Z2-7]{20,30}", shell(f"{ADMIN} instance external status external"))[0]
    workspace.set(
        home=str(HOME), proxy={"endpoint": os.environ["HTTPS_ADDRESS"], "access_key_id": access_key}
    )
    return workspace


def failed_creation_is_tracked_and_replaced(workspace):
    workspace.set(credentials={**CREDENTIALS, "hsm": "mistyped-password"})
    eventually(lambda: workspace.fails("apply -auto-approve", "HSM_REJECTED"))
    failed = workspace.state()["instance.hardware"]["id"]
    # As an editor on Windows saves them.
    workspace.set(credentials={name: f"\ufeff{text}\r\n" for name, text in CREDENTIALS.items()})
    assert workspace.apply()["instance.hardware"]["id"] != failed
    shell(f"{ADMIN} --output json instance describe {failed}", "PENDING_RELEASE")


def every_instance_type_serves(workspace):
    state = workspace.state()
    for kind, addresses in [("software", 1), ("hardware", 4), ("external", 1)]:
        instance = state[f"instance.{kind}"]
        assert (instance["state"], len(instance["addresses"]["b"])) == ("ENABLED", addresses), instance
        round_trip(state[f"key.{kind}"]["id"])
    assert ":eu-west-1:" in state["key.software"]["aws_arn"]
    assert state["login_role.deploy"]["aws_arn"].endswith(":role/deploy")
    shell(f"{ADMIN} key describe alias/orders/eu", "DISABLED")
    shell(f"{ADMIN} instance audit flush store; find buckets/shop -type f", "manifest")


def changes_are_made_in_place(workspace):
    before = ids(workspace.state())
    workspace.set(changed=True)
    workspace.plans(
        update="vpc.partner instance.software instance.hardware instance.external key.software key.spare "
        f"key.transit alias.orders secret.text secret.binary default_instances.reports {POLICIES} "
        "login_role.reports"
    )
    assert ids(workspace.apply("plan")) == before
    shell(f"{ADMIN} --output json instance describe shop", "2000", "apps-b", "partner", "2061-01-31")
    shell(f"{ADMIN} access explain billing Decrypt --key alias/orders/eu", "denied")
    shell("twinkeep secret get api/token --instance shop", "second-token")
    defaults = [before["instance.software"], before["instance.external"]]
    shell(f"{ADMIN} access grant reports --role AUDITOR --cluster-wide")
    shell(f"{ADMIN} access create-token reports -o reports.token")
    shell("twinkeep --token-file reports.token --output json access whoami", *defaults)


def data_sources_read_the_cluster(workspace):
    reader = Workspace("data", (HERE / "data.tf").read_text())
    reader.fails("plan", "PERMISSION_DENIED")
    reader.environment |= {
        "TWINKEEP_CERTIFICATE_FILE": "",
        "TWINKEEP_PRIVATE_KEY_FILE": "",
        "TWINKEEP_TOKEN": (HOME / "deployer.token").read_text(),
    }
    reader.run("apply", "-auto-approve")
    data, state = reader.state("data"), workspace.state()
    assert data["caller.current"]["name"] == "deployer"
    assert data["key.orders"]["id"] == state["key.software"]["id"]
    assert [data["instance.shop"][name] for name in ["qps", "max_keys", "tags"]] == [
        2000,
        None,
        {"team": "b"},
    ]
    assert data["secret.previous"]["value"] == "first-token"
    assert [data["secret.binary"][name] for name in ["value", "value_base64", "version_id"]] == [
        None,
        "/wD+",
        "v1",
    ]


def drift_is_found_and_reverted(workspace):
    before = ids(workspace.state())
    for command in [
        f"{ADMIN} network vpc add-cidr partner --cidr 10.82.0.0/16",
        f"{ADMIN} network vswitch delete partner-a",
        f"{ADMIN} instance upgrade shop --qps 5000",
        f"{ADMIN} instance hsm disconnect signing --yes",
        f"{ADMIN} instance external disconnect vault --yes",
        f"{ADMIN} access revoke billing --role AUDITOR --cluster-wide",
        f"{ADMIN} access set-default-instances reports --instance signing",
        f"{ADMIN} access put-policy --caller billing --instance shop --name default --template decrypt-only "
        "--replace",
        f"{ADMIN} access delete-policy --caller billing --cluster-wide --name default",
        f"{ADMIN} access put-policy --key alias/orders/eu --template decrypt-only --principal billing "
        "--replace",
        "twinkeep key disable alias/orders/eu",
        f"twinkeep key schedule-deletion {before['key.spare']} --after 7d",
        "twinkeep alias delete alias/orders/eu",
        "printf other | twinkeep secret put api/token --instance shop",
    ]:
        shell(command)
    workspace.plans(
        create='vswitch.partner alias.orders role_binding.cluster policy.caller["cluster"]',
        update="vpc.partner instance.software instance.hardware instance.external key.software key.spare "
        'secret.text policy.caller["instance"] policy.key default_instances.reports',
    )
    assert ids(workspace.apply("plan")) == before
    for key in ["software", "spare", "hardware", "external"]:
        round_trip(before[f"key.{key}"])
    shell("twinkeep secret get api/token --instance shop", "second-token")
    shell(f"{ADMIN} access explain billing Decrypt --key alias/orders/eu", "denied")


def import_rebuilds_the_state(workspace):
    before = workspace.state()
    fresh = Workspace("import", (workspace.folder / "main.tf").read_text(), workspace.environment)
    targets = "-target=twinkeep_role_binding.cluster -target=twinkeep_vpc.apps"
    fresh.fails(f"apply -auto-approve {targets}", "with the id billing/AUDITOR", "with the id apps")
    by_name = {
        "instance.software": "shop",
        "key.software": "shop/alias/orders/eu",
        "secret.text": "shop/api/token",
    }
    blocks = [
        f'import {{\n  to = twinkeep_{to}\n  id = "{name}"\n}}\n'
        for to, name in (ids(before) | by_name).items()
    ]
    (fresh.folder / "import.tf").write_text("".join(blocks))
    # These have arguments that the cluster does not return as they were written.
    fresh.plans(update=f"instance.hardware secret.text secret.binary policy.secret {POLICIES}")
    for address, attributes in fresh.apply("plan").items():
        assert attributes == before[address], (attributes, before[address])


def only_an_immutable_argument_replaces_a_key(workspace):
    old = workspace.state()["key.spare"]["id"]
    for grace in (60, 600):
        workspace.set(grace=grace)
        workspace.plans(update="instance.software")
        assert workspace.apply("plan")["instance.software"]["stale_grace_seconds"] == grace
    workspace.fails("plan -var=aws_region=us-east-1", "stays eu-west-1")
    workspace.set(spare_spec="EC_P256", protected=True)
    workspace.plans(replace="key.spare", update="instance.software key.software")
    assert workspace.apply("plan")["key.spare"]["usage"] == "SIGN_VERIFY"
    shell(f"{ADMIN} key describe {old}", "PENDING_DELETION")


def destroy_respects_protection_and_schedules_deletions(workspace):
    before = ids(workspace.state())
    workspace.fails("destroy -auto-approve", "apply deletion_protection = false")
    assert ids(workspace.state()) == before
    workspace.set(protected=False)
    workspace.run("apply", "-auto-approve")
    output = workspace.run("destroy", "-auto-approve")
    assert set(re.findall(r"(\S+) stays in the cluster", output)) == {"apps", "apps-a", "apps-b"}, output
    assert workspace.state() == {}
    for kind in ["software", "hardware", "external"]:
        shell(f"{ADMIN} key describe {before[f'key.{kind}']}", "PENDING_DELETION")
        shell(f"{ADMIN} --output json instance describe {before[f'instance.{kind}']}", "PENDING_RELEASE")
    whoami = "twinkeep --token-file reports.token --output json access whoami"
    shell(f"{whoami} > identity; ! grep kst- identity")
    for listing in ["network vpc list", "access list", "access list-policies"]:
        shell(f"{ADMIN} {listing} > listing; ! grep -P 'partner|billing(?! +(none|default))' listing")


def state_of_another_cluster_is_refused(workspace):
    state = json.loads(workspace.state_file())
    vpc = next(one for one in state["resources"] if one["name"] == "apps")["instances"][0]
    vpc["private"] = base64.b64encode(base64.b64decode(vpc["private"]).replace(b"clu-", b"other-")).decode()
    (workspace.folder / "other.tfstate").write_text(json.dumps(state))
    workspace.fails("plan -state=other.tfstate", "belongs to cluster other-")


def secrets_stay_hidden(workspace):
    for text in CREDENTIALS.values():
        assert text not in workspace.state_file() + workspace.printed
    for text in ["mistyped-password", "first-token", "second-token"]:
        assert text not in workspace.printed


def released_instance_and_parallel_aliases_are_destroyed():
    workspace = Workspace("released", DEPLOYER + (HERE / "released.tf").read_text())
    workspace.run("apply", "-auto-approve", "-parallelism=30")
    shell(f"{ADMIN} instance release abandoned --after 7d --yes")
    workspace.run("destroy", "-auto-approve", "-parallelism=30")
    assert workspace.state() == {}


def policies_are_checked_and_follow_a_recreated_role():
    workspace = Workspace("recreated", DEPLOYER + (HERE / "recreated.tf").read_text())
    key = workspace.apply()["key.web"]["id"]
    output = workspace.run("apply", "-auto-approve", "-replace=twinkeep_login_role.web")
    assert "Key policies must be set again" in output and key in output, output
    workspace.run("plan", "-detailed-exitcode")
    for target in [
        'caller = "web"\n name = "typo"',
        'secret_name = "new"\n instance_id = twinkeep_instance.this.id',
        "key_id = twinkeep_key.new.id",
    ]:
        subject = 'Resource = "*"' if "caller" in target else 'Principal = "web"'
        (workspace.folder / "typo.tf").write_text(TYPO.replace("TARGET", target).replace("SUBJECT", subject))
        workspace.fails("plan", "matches no action")
    (workspace.folder / "typo.tf").unlink()
    return workspace


def destroy_leaves_what_terraform_does_not_manage(workspace):
    key = workspace.state()["key.web"]["id"]
    shell("twinkeep key create --instance recreated --alias cards")
    shell("twinkeep key protect recreated/alias/cards")
    workspace.fails("plan -destroy", "keys that have deletion protection")
    shell("twinkeep key unprotect recreated/alias/cards")
    shell(f"twinkeep secret create foreign --instance recreated --key {key} --random")
    workspace.fails("plan -destroy", "foreign. Move or delete them first")
    shell("twinkeep secret delete foreign --instance recreated")
    shell(f"twinkeep --token-file deployer.token secret create own --instance recreated --key {key} --random")
    workspace.fails("destroy -auto-approve", "own. Move or delete them first")
    shell(f"twinkeep secret list --instance recreated --key {key}", "own")
    shell("twinkeep secret delete own --instance recreated")
    workspace.fails("destroy -auto-approve", "its release would also destroy")
    shell("twinkeep key schedule-deletion recreated/alias/cards")
    workspace.run("destroy", "-auto-approve")


def main():
    shell(f"HOME='{HOME}' terraform-provider-twinkeep install")
    workspace = prepare()
    mistakes_are_named_before_any_call()
    example_works_and_its_destroy_can_be_undone()
    released_instance_and_parallel_aliases_are_destroyed()
    destroy_leaves_what_terraform_does_not_manage(policies_are_checked_and_follow_a_recreated_role())
    for step in [
        failed_creation_is_tracked_and_replaced,
        every_instance_type_serves,
        changes_are_made_in_place,
        data_sources_read_the_cluster,
        drift_is_found_and_reverted,
        import_rebuilds_the_state,
        only_an_immutable_argument_replaces_a_key,
        state_of_another_cluster_is_refused,
        secrets_stay_hidden,
        destroy_respects_protection_and_schedules_deletions,
    ]:
        print(step.__name__, flush=True)
        step(workspace)


if __name__ == "__main__":
    main()
