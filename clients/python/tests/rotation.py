"""Password rotation. Only tests/tests/cli/slow_databases/ runs this file, with a cluster and a database."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

from support import RECIPES, Cluster, eventually

import twinkeep
from twinkeep.types import SecretRotationPolicy


def test_secret_is_created_rotated_and_rescheduled():
    files = Path(os.environ["ROTATION_CALLERS"])
    with twinkeep.Client(
        [os.environ["ROTATION_ENDPOINT"]],
        root=files / "endpoint-root.pem",
        certificate=files / "app.pem",
        private_key=files / "app.key",
    ) as kms:
        value = json.dumps({"username": "shop", "password": "initial-password"}).encode()
        policy = SecretRotationPolicy(connection="rm-test", two_accounts=True, interval_seconds=86400)
        assert kms.create_secret("shop", value, rotation=policy).secret.rotation.interval_seconds == 86400
        deadline = time.monotonic() + 40
        while not kms.rotate_secret("shop", version_id="second").completed:
            assert time.monotonic() < deadline
            time.sleep(0.2)
        assert json.loads(kms.get_secret_value("shop").value)["username"] == "shop_clone"
        changed = kms.update_secret_rotation_policy("shop", rotation=SecretRotationPolicy(interval_seconds=0))
        rotation = changed.secret.rotation
        assert (rotation.interval_seconds, rotation.min_interval_seconds) == (0, 3600)
        assert kms.update_secret_rotation_policy("shop", remove=True).secret.rotation is None


def test_recipe_connects_after_its_cached_password_was_rotated():
    cluster = Cluster(Path(os.environ["ROTATION_CALLERS"]).parent)
    described = cluster.cli("--as admin database describe rm-test --instance main --output json")
    shown = json.loads(described)["connection"]
    conninfo = f"postgresql://{shown['address']}/{shown['database']}?sslmode=require"
    with (
        cluster.client() as kms,
        subprocess.Popen(
            [sys.executable, RECIPES / "database_password.py", "shop", conninfo],
            env={**os.environ, "TWINKEEP_HOME": str(cluster.home)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
        ) as recipe,
    ):
        recipe.stdin.write(b"\n")
        assert recipe.stdout.readline() == b"shop_clone\n"
        # With one account, a rotation ends the cached password at once.
        policy = SecretRotationPolicy(connection="rm-test", interval_seconds=86400)
        kms.update_secret_rotation_policy("shop", rotation=policy)
        eventually(lambda: kms.rotate_secret("shop", version_id="third").completed)
        recipe.stdin.write(b"\n")
        assert recipe.stdout.readline() == b"shop_clone\n"
    assert recipe.returncode == 0


def test_second_password_is_not_printed():
    assert "hunter2" not in repr(SecretRotationPolicy(second_password="hunter2"))
