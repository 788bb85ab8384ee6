terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}

variable "text" {}

resource "vault_mount" "kv" {
  for_each    = toset(["1", "2"])
  path        = "tf/kv${each.key}"
  type        = "kv"
  options     = { version = each.key }
  description = var.text
}

resource "vault_mount" "plain" {
  path        = "tf/plain"
  type        = "kv-v2"
  description = var.text
}

resource "vault_mount" "keys" {
  path        = "tf/keys"
  type        = "transit"
  description = var.text
}

resource "vault_kv_secret" "db" {
  path      = "${vault_mount.kv["1"].path}/db"
  data_json = jsonencode({ password = var.text })
}

resource "vault_kv_secret_v2" "db" {
  mount     = vault_mount.kv["2"].path
  name      = "db"
  data_json = jsonencode({ password = var.text })

  delete_all_versions = true
}

resource "vault_generic_secret" "db" {
  for_each  = vault_mount.kv
  path      = "${each.value.path}/generic"
  data_json = jsonencode({ password = var.text })

  delete_all_versions = true
}

resource "vault_transit_secret_backend_key" "orders" {
  backend          = vault_mount.keys.path
  name             = "orders"
  deletion_allowed = true
}

data "vault_transit_encrypt" "text" {
  backend   = vault_mount.keys.path
  key       = vault_transit_secret_backend_key.orders.name
  plaintext = var.text
}

data "vault_transit_decrypt" "text" {
  backend    = vault_mount.keys.path
  key        = vault_transit_secret_backend_key.orders.name
  ciphertext = data.vault_transit_encrypt.text.ciphertext
}

output "decrypted" {
  value     = data.vault_transit_decrypt.text.plaintext
  sensitive = true
}
