"""The recipes for Go, Java and Node, and the package names that buf.gen.yaml gives."""

import base64
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import RECIPES, REPOSITORY, eventually
from test_zone_loss import killed

TOOLS = Path(os.environ["MYPY"]).parents[2]
# Stands for every plugin, and writes the options that it gets.
PLUGIN = """
import sys
from google.protobuf.compiler import plugin_pb2 as plugin
request = plugin.CodeGeneratorRequest.FromString(sys.stdin.buffer.read())
response = plugin.CodeGeneratorResponse(supported_features=1)
for file in request.proto_file:
    if file.name in request.file_to_generate:
        options = file.options
        content = f"{options.go_package} {options.java_package} {options.java_multiple_files}"
        response.file.add(name=f"{file.name}.{sys.argv[0].rpartition('/')[2]}", content=content)
sys.stdout.buffer.write(response.SerializeToString())
"""


def program(name):
    found = shutil.which(name, path=f"{TOOLS}/bin:{os.environ['PATH']}")
    if not found:
        print(f"\nskipped: {name} is not installed")
        assert os.environ.get("TWINKEEP_TEST_SKIPS") != "fail"
        pytest.skip(f"{name} is not installed")
    return os.path.realpath(found)


@pytest.fixture(scope="module")
def agent_without_its_zone(cluster):
    cluster.cli("--as admin access grant polyglot --role KEY_USER --instance main")
    cluster.cli("--as admin access create-token polyglot --ttl 1h -o polyglot.token")
    endpoints = ", ".join(
        f'{{ zone = "{n["zone"]}", address = "{n["client-address"]}" }}' for n in cluster.nodes()
    )
    config = cluster.home / "agent.toml"
    config.write_text(
        f'[cluster]\nendpoints = [{endpoints}]\nzone = "a"\nroot = "{cluster.root}"\n'
        '[proxy]\nlisten = "127.0.0.1:7110"\n[monitoring]\nlisten = "127.0.0.1:7111"\n'
    )
    agent = subprocess.Popen([os.environ["TWINKEEP_TEST_CLI"], "agent", config])
    try:
        probe = ["curl", "--noproxy", "*", "-sf", "http://127.0.0.1:7111/readyz"]
        eventually(lambda: subprocess.run(probe, capture_output=True).returncode == 0)
        with killed(cluster, [node for node in cluster.nodes() if node["zone"] == "a"]):
            yield {
                **os.environ,
                "TWINKEEP_TOKEN_FILE": str(cluster.home / "polyglot.token"),
                "GOTOOLCHAIN": "local",
            }
    finally:
        agent.terminate()
        agent.wait(60)


@pytest.mark.parametrize("command", ["go run encrypt.go", "java Encrypt.java", "node encrypt.mjs"])
def test_recipe_encrypts_while_the_agents_zone_is_down(cluster, kms, agent_without_its_zone, command):
    def encrypt(key):
        name, *words = command.split()
        options = {"cwd": RECIPES, "env": agent_without_its_zone, "capture_output": True, "text": True}
        return subprocess.run([program(name), *words, key, 'say "hi"'], **options)

    done = encrypt((cluster.home / "first-key").read_text())
    assert done.returncode == 0, done.stderr
    assert kms.decrypt(base64.b64decode(done.stdout)).plaintext == b'say "hi"'
    refused = encrypt("alias/missing")
    assert refused.returncode != 0 and "PERMISSION_DENIED" in refused.stderr, refused.stderr


def test_buf_gives_go_and_java_their_package_names(tmp_path):
    shutil.copytree(REPOSITORY / "proto", "proto")
    shutil.copy(REPOSITORY / "deploy/clients/buf.gen.yaml", ".")
    config = Path("buf.gen.yaml")
    config.write_text(config.read_text().replace("protoc_builtin: ", "local: protoc-gen-"))
    for name in ("go", "go-grpc", "java", "grpc-java"):
        Path(f"protoc-gen-{name}").write_text(f"#!{sys.executable}{PLUGIN}")
        Path(f"protoc-gen-{name}").chmod(0o755)
    subprocess.run([program("buf"), "generate"], env={**os.environ, "PATH": str(tmp_path)}, check=True)
    written = [path for path in Path("gen").rglob("*") if path.is_file()]
    assert len(written) == 4 * len(list(Path("proto/twinkeep/v1").iterdir()))
    expected = "example.com/app/gen/go/twinkeep/v1;twinkeepv1 com.twinkeep.v1 True"
    assert {path.read_text() for path in written} == {expected}
