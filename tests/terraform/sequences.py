"""Applies random changes to keys and secrets, and reads every version of every secret after each apply.

Usage: sequences.py SEED ROUNDS. tests/tests/cli/terraform.rs starts a cluster and runs it.
"""

import base64
import http.client
import json
import os
import re
import ssl
import sys
from pathlib import Path
from random import Random

from secret_model import FAULTS, Secret, configuration
from workspace import HOME, Workspace, eventually, shell

ADMIN = "twinkeep --as admin"
PROVIDER = f'provider "twinkeep" {{ token_file = "{HOME}/deployer.token" }}\n'
UNSAFE = (Path(__file__).parent / "unsafe.tf").read_text()
TLS = ssl.create_default_context(cafile=HOME / "callers/endpoint-root.pem")
SECRETS = 8


def call(rpc: str, **request: object) -> dict:
    """Calls the JSON API, which is much faster than starting the CLI."""
    token = (HOME / "deployer.token").read_text().strip()
    connection = http.client.HTTPSConnection(os.environ["HTTPS_ADDRESS"], context=TLS)
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    connection.request("POST", f"/v1/{rpc}", json.dumps(request), headers)
    response = connection.getresponse()
    body = json.load(response)
    connection.close()
    assert response.status == 200, (rpc, request, body)
    return body


def versions(name: str) -> list[dict]:
    return call("DescribeSecret", instance_id="p", name=name)["versions"]


def values(name: str) -> list[str]:
    ids = [version["versionId"] for version in versions(name)]
    read = [call("GetSecretValue", instance_id="p", name=name, version_id=one) for one in ids]
    assert "ACSCurrent" in read[-1]["version"]["stages"], name
    return [base64.b64decode(one["value"]).decode() for one in read]


class Run:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.applies = 0
        self.keys: set[str] = set()
        # All combinations of the three settings.
        self.secrets = [
            Secret(f"s{n}", write_only=n & 1 == 0, create_first=n & 4 != 0, window=0 if n & 2 else 30)
            for n in range(SECRETS)
        ]
        # Diagnostics quote the source, so the comments must go.
        self.workspace = Workspace("sequences", PROVIDER + re.sub("#.*", "", UNSAFE))

    def apply(self, *errors: str, flags: str = "") -> None:
        """Applies, expects these errors or success, and checks every secret."""
        self.applies += 1
        nonce = f"apply{self.applies}"
        self.workspace.set(nonce=nonce)
        (self.workspace.folder / "random.tf.json").write_text(configuration(self.secrets))
        arguments = ["apply", "-auto-approve", *flags.split()]
        arguments += [flag for secret in self.secrets for flag in secret.flags]
        if errors:
            self.workspace.fails(" ".join(arguments), *errors)
        else:
            self.workspace.run(*arguments)
        # A failure stops only the resources that depend on it.
        for secret in self.secrets:
            secret.record_apply(nonce)
            found = values(secret.name)
            assert found == secret.values, (secret.name, found, secret.values)
        if not errors:
            self.check_keys()

    def check_keys(self) -> None:
        state = self.workspace.state()
        for secret in self.secrets:
            used = {version["keyId"] for version in versions(secret.name)}
            assert not secret.key or used == {state[f"key.{secret.key}"]["id"]}, secret.name
        managed = {one["id"] for address, one in state.items() if address.startswith("key.")}
        for key in self.keys - managed:
            assert call("DescribeKey", key_id=key)["key"]["state"] == "KEY_STATE_PENDING_DELETION", key
        self.keys = managed

    def change(self, secrets: list[Secret]) -> None:
        print({secret.label: secret.change_randomly(self.random) for secret in secrets}, flush=True)


def secrets_leave_their_keys(run: Run) -> None:
    dropped, replaced, moved, _, only_key_id = run.secrets[:5]
    moved.use_new_key()
    run.apply()
    dropped.drop_key()
    replaced.replace_key()
    # Its earlier key is no longer in use, and can go.
    moved.drop_other_keys()
    only_key_id.use_new_key()
    run.change([run.secrets[3], *run.secrets[5:]])
    run.workspace.printed = ""
    run.apply()
    key = call("DescribeKey", key_id=versions(dropped.name)[0]["keyId"])["key"]
    assert key["description"] == "Default key for secrets", key
    assert "Warning: Secrets use key-" in run.workspace.printed, run.workspace.printed


def create_outside(name: str) -> None:
    call("CreateSecret", instance_id="p", name=name, value=base64.b64encode(b"fixed").decode())


def unsafe_plans_fail(run: Run) -> None:
    create_outside("unmanaged")
    create_outside("deleted")
    call("DeleteSecret", instance_id="p", name="deleted")
    before = run.workspace.state()
    flags = "-var=unsafe=true -replace=twinkeep_secret.replaced"
    run.apply(*re.findall("# error: (.*)", UNSAFE), flags=flags)
    assert run.workspace.state() == before


def configuration_is_generated_for_a_secret(run: Run) -> None:
    """The next apply imports it."""
    block = 'import {\n  to = twinkeep_secret.imported\n  id = "p/unmanaged"\n}\n'
    (run.workspace.folder / "import.tf").write_text(block)
    output = run.workspace.run("plan", "-generate-config-out=generated.tf")
    assert "1 to import, 0 to add" in output and "0 to destroy" in output, output


def disabled_key_is_retired_and_a_destroy_resumes() -> None:
    workspace = Workspace("retired", PROVIDER + (Path(__file__).parent / "retired.tf").read_text())
    workspace.run("apply", "-auto-approve")
    old = workspace.state()['key.old["0"]']["id"]
    workspace.set(step=1)
    assert "earlier versions of retired stay" in workspace.run("apply", "-auto-approve")
    workspace.set(step=2)
    workspace.fails("apply -auto-approve", "could not be re-encrypted")
    call("ScheduleKeyDeletion", key_id=old, pending_window_days=7, ignore_secrets=True)
    workspace.run("apply", "-auto-approve")
    read = call("GetSecretValue", instance_id="p", name="retired")
    assert base64.b64decode(read["value"]) == b"fixed", read
    workspace.run("destroy", "-auto-approve", "-target=twinkeep_secret.this")
    workspace.run("destroy", "-auto-approve")
    assert workspace.state() == {}


def random_round(run: Run, faults: list[str]) -> None:
    shuffled = run.random.sample(run.secrets, SECRETS)
    for secret, fault in zip(shuffled, faults, strict=False):
        print(secret.label, fault)
        secret.fail_at(fault)
    run.change(shuffled[len(faults) :])
    failing = [
        f"with twinkeep_key.{secret.key},"
        if secret.fault == "key_not_created"
        else f"with twinkeep_secret.{secret.address},"
        for secret in shuffled[: len(faults)]
    ]
    run.apply(*failing)


def prepare() -> None:
    shell(f"HOME='{HOME}' terraform-provider-twinkeep install")
    shell(f"{ADMIN} access grant deployer --role ADMIN --role KEY_ADMIN --cluster-wide")
    for template in ["secret-admin", "encrypt-only"]:
        shell(f"{ADMIN} access put-policy --caller deployer --cluster-wide --template {template}")
    shell(f"{ADMIN} access create-token deployer -o deployer.token")
    eventually(lambda: call("GetCallerIdentity"))


def main(seed: int, rounds: int) -> None:
    print("seed", seed)
    prepare()
    run = Run(seed)
    run.apply()
    secrets_leave_their_keys(run)
    unsafe_plans_fail(run)
    configuration_is_generated_for_a_secret(run)
    disabled_key_is_retired_and_a_destroy_resumes()
    random_round(run, FAULTS)
    for _ in range(rounds):
        random_round(run, [fault for fault in FAULTS if run.random.random() < 0.2])
    random_round(run, [])
    run.workspace.run("plan", "-detailed-exitcode")
    for name in ["late", "leaving", "replaced", "readdressed", "unmanaged"]:
        assert values(name) == ["fixed"], name


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
