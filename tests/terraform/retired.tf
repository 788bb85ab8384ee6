# Step 1 disables a key and moves its secret to another. Step 2 removes the key.

variable "step" { default = 0 }

data "twinkeep_instance" "p" { instance = "p" }

resource "twinkeep_key" "old" {
  count       = var.step < 2 ? 1 : 0
  instance_id = data.twinkeep_instance.p.id
  enabled     = var.step < 1

  move_secrets = ["retired"]
}

resource "twinkeep_key" "new" { instance_id = data.twinkeep_instance.p.id }

resource "twinkeep_secret" "this" {
  instance_id = data.twinkeep_instance.p.id
  name        = "retired"
  value       = "fixed"
  key_id      = var.step < 1 ? one(twinkeep_key.old[*].id) : twinkeep_key.new.id
}
