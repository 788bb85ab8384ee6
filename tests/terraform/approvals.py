"""Applies and destroys under a rule of the cluster, which ann and bob can meet."""

import re

from workspace import Workspace, shell

SOURCE = """
resource "twinkeep_instance" "shop" {
  name                = "shop"
  deletion_protection = false
}

resource "twinkeep_role_binding" "keys" {
  caller      = "admin"
  role        = "KEY_ADMIN"
  instance_id = twinkeep_instance.shop.id
}

resource "twinkeep_key" "orders" {
  instance_id         = twinkeep_role_binding.keys.instance_id
  tags                = { team = "shop" }
  deletion_protection = false
}
"""


def stops(command, change):
    """Runs a command that must stop for one change, approves that, and returns the output."""
    output = workspace.run(command, "-auto-approve", code=1)
    (request,) = set(re.findall("apr-[0-9a-f]{32}", output))
    shown = shell(f"twinkeep approval show {request}")
    assert f"admin asks to {change}" in shown, shown
    for name in "ann", "bob":
        shell(f"twinkeep approval approve {request} --key {name}.age --name {name} --yes")
    return output


shell("HOME=$PWD terraform-provider-twinkeep install")
workspace = Workspace("approvals", SOURCE)
stops("apply", "create instance")
stops("apply", "grant roles")
assert "untaint" in stops("apply", "tag key")
key = workspace.state()["key.orders"]["id"]
workspace.run("untaint", "twinkeep_key.orders")
assert workspace.apply()["key.orders"]["id"] == key
shell(f"twinkeep --as admin key describe {key}", "team")

for change in "schedule key deletion", "update instance", "release instance":
    stops("destroy", change)
workspace.run("destroy", "-auto-approve")
assert not workspace.state()
assert "apr-" not in shell("twinkeep --as admin approval list")
