"""Runs each `check_` function in order, then compares the actions that succeeded with the docs."""

import re
import traceback
from pathlib import Path

import faults
import key_actions
import management_actions
import refusals
import secret_actions
from harness import APP, Sdk, admin, fails, models, succeeded

for role in ["ADMIN", "KEY_ADMIN"]:
    admin(f"access grant owner --role {role} --cluster-wide")
admin("access put-policy --caller owner --cluster-wide --template secret-admin")
owner, failed = Sdk.of("owner"), []
for module in [key_actions, secret_actions, management_actions, refusals, faults]:
    for name, check in vars(module).items():
        if name.startswith("check_"):
            try:
                check(owner)
            except Exception:
                traceback.print_exc()
                failed.append(name)
assert not failed, failed

table = (Path(__file__).resolve().parents[3] / "docs/reference/alibaba-actions.md").read_text()
supported, unsupported = (set(re.findall(r"^\| `(\w+)`", part, re.M)) for part in table.split("\n## ")[1:])
in_sdk = {name.removesuffix("Response") for name in dir(models) if name.endswith("Response")}
assert supported | unsupported == in_sdk, (supported | unsupported) ^ in_sdk
# These need a database: see rds.py.
supported -= {"RotateSecret", "UpdateSecretRotationPolicy"}
assert succeeded == supported, succeeded ^ supported
for action in unsupported:
    fails("UnsupportedOperation", getattr(APP, action))
print(f"{len(succeeded)} of {len(in_sdk)} actions succeeded")
