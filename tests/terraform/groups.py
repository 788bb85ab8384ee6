"""A role and a policy of a group whose name needs escaping are applied, imported and destroyed."""

import json

from workspace import HOME, Workspace, shell

GROUP, ESCAPED = "group:sso:/Eng/Pay %2F", "group:sso:%2FEng%2FPay %252F"
SOURCE = """
variable "group" {}

data "twinkeep_instance" "main" { instance = "main" }

resource "twinkeep_role_binding" "team" {
  caller      = var.group
  role        = "KEY_USER"
  instance_id = data.twinkeep_instance.main.id
}

resource "twinkeep_policy" "team" {
  caller      = var.group
  name        = "deny"
  instance_id = data.twinkeep_instance.main.id
  document    = jsonencode({ Statement = [{ Effect = "Deny", Action = "kms:Sign", Resource = "*" }] })
}
"""

(HOME / "jwks.json").write_text(json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "A" * 43}]}))
shell(
    "twinkeep --as admin access put-jwt-issuer sso --issuer idp --audience kms --jwks-file jwks.json "
    "--claim hd=example.com --caller staff --groups-claim groups --default-instance main"
)
shell("HOME=$PWD terraform-provider-twinkeep install")
created = Workspace("groups", SOURCE)
created.set(group=GROUP)
state = created.apply()
main = state["policy.team"]["instance_id"]
ids = {"role_binding.team": f"{ESCAPED}/KEY_USER/{main}", "policy.team": f"caller/{ESCAPED}/deny/{main}"}
assert {name: one["id"] for name, one in state.items()} == ids, state
shell("twinkeep --as admin access list | grep KEY_USER", GROUP)
shell(f"twinkeep --as admin access list-policies --caller '{GROUP}'", "deny")

imported = Workspace("imported-groups", SOURCE)
imported.set(group=GROUP)
for name, resource_id in ids.items():
    imported.run("import", f"twinkeep_{name}", resource_id)
assert [one["caller"] for one in imported.state().values()] == [GROUP, GROUP]
assert {name: one["id"] for name, one in imported.apply().items()} == ids

imported.run("destroy", "-auto-approve")
created.plans(create="role_binding.team policy.team")
