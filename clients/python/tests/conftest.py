import os
import subprocess

import pytest
from support import Cluster

pytest_plugins = ["twinkeep.testing"]


@pytest.fixture(autouse=True)
def no_user_configuration(monkeypatch, tmp_path):
    for name in ("CONFIG", "CONTEXT", "HOME", "TOKEN_FILE"):
        monkeypatch.delenv(f"TWINKEEP_{name}", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", os.fspath(tmp_path))
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("dev"))
    try:
        cluster.cli("dev up")
        yield cluster
    finally:
        cluster.cli("dev down")


@pytest.fixture
def kms(cluster):
    with cluster.client() as client:
        yield client


@pytest.fixture(scope="session")
def pki(tmp_path_factory):
    """A directory with two self-signed certificates, `node` and `other`."""
    folder = tmp_path_factory.mktemp("pki")
    for name in ("node", "other"):
        command = (
            f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} "
            f"-addext subjectAltName=IP:127.0.0.1,DNS:kms.test -keyout {name}.key -out {name}.pem"
        )
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return folder
