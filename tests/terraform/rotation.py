"""Applies the example of the rotation reference to the PostgreSQL server at the given address."""

import json
import sys
from pathlib import Path

from workspace import HOME, Workspace, shell

GUIDE = Path(__file__).resolve().parents[2] / "docs/reference/database-rotation.md"
EXAMPLE = GUIDE.read_text().split("```hcl")[1].split("```")[0]
SECRETS = """
variable "instance" {}
variable "address" {}
variable "ca_file" {}

resource "twinkeep_secret" "admin" {
  instance_id = var.instance
  name        = "admin"
  value       = jsonencode({ username = "keeper", password = "keeper-password" })
}

resource "twinkeep_secret" "shop" {
  instance_id = var.instance
  name        = "shop"
  value       = jsonencode({ username = "shop", password = "initial-password" })
}
"""

shell("HOME=$PWD terraform-provider-twinkeep install")
instance = (HOME / "first-instance").read_text()
workspace = Workspace("rotation", SECRETS)
workspace.set(instance=instance, address=sys.argv[1], ca_file=str(HOME / "db.pem"))
source = workspace.folder / "rotation.tf"
source.write_text(EXAMPLE)
workspace.apply()
shell("twinkeep secret rotate shop --version-id second", "every 30d")
workspace.plans()

source.write_text(EXAMPLE.replace("30 *", "7 *").replace('["shop"', '["other", "shop"'))
workspace.plans(update="secret_rotation.shop database_connection.orders")
workspace.apply("plan")
assert json.loads(shell("twinkeep secret get shop"))["password"] not in workspace.state_file()

for address in ["twinkeep_secret_rotation.shop", "twinkeep_database_connection.orders"]:
    workspace.run("state", "rm", address)
    workspace.fails("apply -auto-approve", "already exists")
    workspace.run("import", address, f"{instance}/{address.split('.')[1]}")
workspace.apply()

# Terraform has not seen this version, and must not put the initial password back.
shell("twinkeep secret rotate shop --force --version-id third", "every 7d")
shell("twinkeep secret set-rotation shop --remove")
workspace.plans(create="secret_rotation.shop")
workspace.apply("plan")

source.unlink()
workspace.plans(delete="secret_rotation.shop database_connection.orders")
workspace.apply("plan")
