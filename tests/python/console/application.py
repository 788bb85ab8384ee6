"""Connecting an application. Each example is run exactly as the page shows it."""

import base64
import json
import os
import shutil
import subprocess
from pathlib import Path

import instances
from playwright.sync_api import expect

TOOLS = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "twinkeep"
REPOSITORY = Path(__file__).resolve().parents[3]
SHELL = ("bash", "-eo", "pipefail", "-c")


def connect(cluster, user, values, file):
    """Fill in the first step, save the files of the second, and open the examples."""
    user.send("Create credential", values)
    user.sees("not shown again")
    user.inspect("application-files")
    (cluster.folder / "app").mkdir(exist_ok=True)
    for button in "Download CA certificate", f"Download {file}":
        name, content = user.download(button)
        (cluster.folder / "app" / name).write_bytes(content)
    user.follow("Continue")
    assert content.decode().strip() not in user.page.content() + user.page.url


def example(user, client):
    user.follow(client)
    return user.main.locator(".code code").text_content()


def run(cluster, *command, check=True):
    """Run a command as the application, which has only its folder."""
    folder, path = cluster.folder / "app", f"{Path(cluster.program).parent}:{TOOLS}/bin:{os.environ['PATH']}"
    env = {"PATH": path, "HOME": str(folder)}
    env |= {"AWS_EC2_METADATA_DISABLED": "true", "ALIBABA_CLOUD_ECS_METADATA_DISABLED": "true"}
    ran = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True)
    assert ran.returncode == 0 or not check, f"{command}: {ran.stdout}{ran.stderr}"
    return ran.stdout if check else ran.stdout + ran.stderr


def application_gets_only_the_chosen_access(cluster, user):
    keys = [cluster.call("CreateKey", instanceId="main", spec="KEY_SPEC_AES_256") for _ in range(2)]
    key, other = (one["key"]["keyId"] for one in keys)
    user.open("instances/application?instance=main")
    user.fill({"Key": "other", "Key ID or alias": key})
    connect(cluster, user, {"Caller": "ingest", "Encrypt only": True}, "ingest.token")
    script = example(user, "CLI")
    # The example also works beside another caller's context, and leaves that one current.
    env = {**cluster.env, "PATH": f"{Path(cluster.program).parent}:{os.environ['PATH']}"}
    contexts = cluster.cli("context", "list")
    encrypted = subprocess.check_output([*SHELL, script], cwd=cluster.folder / "app", env=env, text=True)
    assert cluster.cli("context", "list") == contexts
    user.sees("ingest is connected")
    decrypt = script.replace(f"hello | twinkeep encrypt --key {key}", '"$0" | base64 -d | twinkeep decrypt')
    for denied in script.replace(key, other), decrypt:
        printed = run(cluster, *SHELL, denied, encrypted, check=False)
        assert "[PERMISSION_DENIED]" in printed, printed

    link = user.page.url
    assert user.page.goto(link.replace("=ingest", "=two+words")).status == 404
    assert user.page.goto(link.replace("=tok-", "=two+words")).status == 404


def admin_gets_from_nothing_to_a_first_call(cluster, user):
    assert json.loads(cluster.cli("instance", "list", "--output", "json"))["instances"] == []
    instances.create(user, "shop", "Software")
    user.submit("Enable instance")
    user.follow("Connect an application")
    user.follow("Get access")
    user.submit("Grant me KEY_ADMIN on shop")
    user.refused("Create credential", {"Alias": "orders", "Caller": "admin"}, "Caller", "all of its access")
    days = "Validity in days"
    user.refused("Create credential", {"Caller": "billing", days: "398"}, days, "1 to 397")
    connect(cluster, user, {days: "30"}, "billing.token")
    user.follow("Get access")
    user.submit("Grant me AUDITOR on shop")
    script = example(user, "CLI")
    user.sees("Waiting for a call from billing")
    (cluster.folder / "hello.enc").write_bytes(base64.b64decode(run(cluster, *SHELL, script)))
    user.sees("billing is connected")
    user.inspect("application-connected")
    assert cluster.shell("twinkeep --token-file app/billing.token decrypt <hello.enc") == "hello\n"


def compile_rust(cluster, source):
    """Link against the libraries that cargo has built for the workspace."""
    libraries, program = cluster.libraries, cluster.folder / "example"
    client = max(libraries.glob("twinkeep-client/*/out/*.rlib"), key=lambda path: path.stat().st_mtime)
    # A library's metadata has the file name suffixes of its dependencies.
    metadata = client.with_suffix(".rmeta").read_bytes()
    [tokio] = [one for one in libraries.glob("tokio/*/out/*.rlib") if one.stem[-16:].encode() in metadata]
    command = ["rustc", "-", "--edition=2024", "-Dwarnings", "-o", program]
    command += [f"-Ldependency={folder}" for folder in libraries.glob("*/*/out")]
    command += [f"--extern=twinkeep_client={client}", f"--extern=tokio={tokio}"]
    subprocess.run(command, input=source, text=True, cwd=REPOSITORY, check=True)
    return program


def every_example_encrypts(cluster, user):
    def python(environment, client):
        return run(cluster, TOOLS / environment / "bin/python", "-c", example(user, client))

    package = shutil.copytree(REPOSITORY / "clients/python/src/twinkeep", cluster.folder / "app/twinkeep")
    run(cluster, TOOLS / "venv/bin/python", "-B", REPOSITORY / "clients/python/codegen/generate.py", package)
    ciphertexts = [
        base64.b64decode(json.loads(run(cluster, *SHELL, example(user, "curl")))["ciphertext"]),
        bytes.fromhex(python("venv", "Python")),
        bytes.fromhex(run(cluster, compile_rust(cluster, example(user, "Rust")))),
    ]
    if (TOOLS / "bin/vault").exists():
        printed = run(cluster, *SHELL, example(user, "Vault"))
        ciphertexts.append(base64.b64decode(printed.removeprefix("vault:v1:")))
    else:
        print("skipped: the Vault example needs vault")

    user.open("instances/application?instance=shop")
    values = {"Key": "alias/orders", "Caller": "reports", "AccessKey: Alibaba Cloud and AWS SDKs": True}
    connect(cluster, user, values, "reports.secret")
    expect(user.card("First call")).to_contain_text("Waiting for a call from reports")
    ciphertexts += [base64.b64decode(python("alibaba", "Alibaba Cloud"))]
    user.sees("reports is connected")
    ciphertexts += [bytes.fromhex(python("aws", "AWS"))]
    for ciphertext in ciphertexts:
        (cluster.folder / "hello.enc").write_bytes(ciphertext)
        assert cluster.shell("twinkeep --token-file app/billing.token crypto decrypt <hello.enc") == "hello"


def existing_credentials_are_told_apart(cluster, user):
    cluster.shell("twinkeep access create-token legacy -o old.token")
    user.open("instances/application?instance=shop")
    user.refused("Create credential", {"Key": "alias/orders", "Caller": "legacy"}, "Caller", "caller exists")
    connect(cluster, user, {"Reuse an existing caller": True}, "legacy.token")
    cluster.shell("twinkeep --token-file old.token crypto decrypt <hello.enc")
    run(cluster, *SHELL, example(user, "curl"))
    expect(user.fact("Operation")).to_have_text("Encrypt")
