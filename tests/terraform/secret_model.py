"""A secret with its own keys: its configuration, the changes to it, and its expected versions."""

import json
from random import Random

VERSIONS_MAX = 10
CHANGES = [
    "describe",
    "use_new_key",
    "use_other_key",
    "swap_key",
    "replace_key",
    "drop_key",
    "unset_key_id",
    "drop_other_keys",
    "rename",
    "recreate",
]
# Each fails the apply at another step.
FAULTS = ["key_not_created", "key_unsuitable", "too_many_tags"]


class Secret:
    def __init__(self, label: str, *, write_only: bool, create_first: bool, window: int) -> None:
        self.label, self.write_only, self.create_first, self.window = label, write_only, create_first, window
        self.counter = 0
        self.address = self.name = self.description = self.fresh()
        self.revision = 1
        self.keys: list[str] = []
        self.key: str | None = None
        # These two last for one apply.
        self.fault: str | None = None
        self.flags: list[str] = []
        # The name and revision that were last applied, and the values under that name, oldest first.
        self.applied: tuple[str, int] | None = None
        self.values: list[str] = []
        self.use_new_key()

    def fresh(self) -> str:
        self.counter += 1
        return f"{self.label}_{self.counter}"

    def change_randomly(self, random: Random) -> str:
        change = random.choice(CHANGES)
        getattr(self, change)()
        if random.random() < 0.4:
            self.revision += 1
            self.write_only = random.random() < 0.6
            change += " and a new value"
        return change

    def describe(self) -> None:
        self.description = self.fresh()

    def use_new_key(self) -> None:
        self.key = self.fresh()
        self.keys.append(self.key)

    def use_other_key(self) -> None:
        self.key = next((key for key in self.keys if key != self.key), self.key)

    def swap_key(self) -> None:
        self.drop_key()
        self.use_new_key()

    def replace_key(self) -> None:
        if self.key is None:
            self.use_new_key()
        else:
            self.flags.append(f"-replace=twinkeep_key.{self.key}")

    def drop_key(self) -> None:
        self.keys = [key for key in self.keys if key != self.key]
        self.unset_key_id()

    def unset_key_id(self) -> None:
        self.key = None

    def drop_other_keys(self) -> None:
        self.keys = [key for key in self.keys if key == self.key]

    def rename(self) -> None:
        self.name = self.fresh()

    def recreate(self) -> None:
        self.address = self.name = self.fresh()

    def fail_at(self, fault: str) -> None:
        """Changes the key and the value, in a way that fails the next apply."""
        self.replace_key()
        self.revision += 1
        self.fault = fault

    def resources(self) -> dict[str, dict]:
        """Returns the `resource` blocks in Terraform's JSON syntax."""
        common = {
            "instance_id": "${twinkeep_instance.p.id}",
            "lifecycle": {"create_before_destroy": self.create_first},
        }
        keys = {key: common | {"move_secrets": [f"{self.label}*"]} for key in self.keys}
        secret = {
            **common,
            "name": self.name,
            "description": self.description,
            "recovery_window_days": self.window,
            "key_id": self.key and f"${{twinkeep_key.{self.key}.id}}",
        }
        if self.write_only:
            secret |= {"value_wo": self.value("${var.nonce}"), "value_wo_version": self.revision}
        else:
            secret["value"] = self.value("")
        match self.fault:
            case "key_not_created":
                keys[self.key]["external_key_id"] = "not-in-a-software-instance"
            case "key_unsuitable":
                keys[self.key]["spec"] = "EC_P256"
            case "too_many_tags":
                secret["tags"] = {f"tag{number}": "" for number in range(21)}
        return {"twinkeep_key": keys, "twinkeep_secret": {self.address: secret}}

    def value(self, nonce: str) -> str:
        """A write-only value differs in every apply, so that any unplanned write shows."""
        return f"{self.label}-{self.revision}" + (f"-{nonce}" if self.write_only else "")

    def record_apply(self, nonce: str) -> None:
        """Updates the expected values. After a fault they stay, and the next apply writes the value."""
        if not self.fault and self.applied != (self.name, self.revision):
            kept = self.values if self.applied and self.applied[0] == self.name else []
            self.values = [*kept, self.value(nonce)][-VERSIONS_MAX:]
            self.applied = (self.name, self.revision)
        self.fault, self.flags = None, []


def configuration(secrets: list[Secret]) -> str:
    blocks = [{kind: named} for secret in secrets for kind, named in secret.resources().items() if named]
    return json.dumps({"resource": blocks}, indent=1)
