"""Password rotation. Only tests/tests/cli/slow_databases/ runs this file, with a cluster and a database."""

import json
import os
import time
from pathlib import Path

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


def test_second_password_is_not_printed():
    assert "hunter2" not in repr(SecretRotationPolicy(second_password="hunter2"))
