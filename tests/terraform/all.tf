# Every resource type, instance type and data source. `changed` alters what can change in place.

variable "changed" { default = false }
variable "protected" { default = false }
variable "spare_spec" { default = "AES_256" }
variable "aws_region" { default = "eu-west-1" }
variable "grace" { default = 600 }
variable "home" { type = string }
variable "proxy" { type = map(string) }
variable "credentials" {
  type      = map(string)
  ephemeral = true
}

resource "twinkeep_vpc" "partner" {
  name  = "partner"
  cidrs = ["10.80.0.0/16", var.changed ? "fd00:80::/32" : "10.81.0.0/16"]
}

resource "twinkeep_vswitch" "partner" {
  name = "partner-a"
  vpc  = twinkeep_vpc.partner.id
  zone = "a"
  cidr = "10.80.1.0/24"
}

resource "twinkeep_vpc" "apps" {
  name  = "apps"
  cidrs = ["10.90.0.0/16"]
}

resource "twinkeep_vswitch" "apps" {
  for_each = { a = "10.90.1.0/24", b = "10.90.2.0/24" }
  name     = "apps-${each.key}"
  vpc      = twinkeep_vpc.apps.id
  zone     = each.key
  cidr     = each.value
}

data "twinkeep_vpc" "dev" { name = "vpc-dev" }

locals {
  dev_vswitches = [for zone in ["a", "b"] : data.twinkeep_vpc.dev.vswitches[zone][0]]
  tags          = var.changed ? tomap({ team = "b" }) : tomap({ team = "a", old = "" })
}

resource "twinkeep_instance" "software" {
  name                = var.changed ? "shop" : "store"
  aws_region          = var.aws_region
  vpc                 = var.changed ? twinkeep_vpc.apps.id : "vpc-dev"
  vswitches           = var.changed ? [for one in twinkeep_vswitch.apps : one.id] : local.dev_vswitches
  associated_vpcs     = var.changed ? ["vpc-dev", twinkeep_vpc.partner.id] : []
  qps                 = var.changed ? 2000 : 1000
  max_keys            = var.changed ? null : 10
  max_secrets         = 10
  max_vpcs            = var.changed ? 3 : 1
  expires_at          = var.changed ? "2061-01-31T00:00:00Z" : "2060-01-31T00:00:00Z"
  auto_renew_months   = var.changed ? 12 : null
  stale_grace_seconds = var.grace
  tags                = local.tags
  deletion_protection = var.protected

  audit {
    bucket           = "file://${var.home}/buckets/shop"
    interval_seconds = var.changed ? 60 : null
    overflow         = var.changed ? "DROP" : null
  }
}

resource "twinkeep_instance" "hardware" {
  name      = "signing"
  type      = "HARDWARE"
  vpc       = "vpc-dev"
  vswitches = local.dev_vswitches

  hsm {
    endpoints           = { a = ["hsm-a"], b = ["hsm-b"] }
    security_domain_pem = file("${var.home}/hsm/security-domain.pem")
    password_wo         = var.credentials.hsm
  }

  dynamic "audit" {
    for_each = var.changed ? [] : ["FILE://${var.home}/buckets/signing/"]
    content { bucket = audit.value }
  }
}

resource "twinkeep_instance" "external" {
  name      = "vault"
  type      = "EXTERNAL"
  vpc       = "vpc-dev"
  vswitches = local.dev_vswitches

  external {
    endpoint             = var.changed ? var.proxy.endpoint : null
    endpoint_service     = var.changed ? null : "dev-proxy"
    path                 = "/${data.twinkeep_key.behind_proxy.instance_id}/kms/xks/v1"
    ca_certificate_pem   = file("${var.home}/callers/endpoint-root.pem")
    access_key_id        = var.proxy.access_key_id
    secret_access_key_wo = var.credentials.proxy
    timeout_ms           = 10000
  }
}

data "twinkeep_key" "behind_proxy" { key = trimspace(file("${var.home}/external-key")) }

resource "twinkeep_key" "software" {
  instance_id          = twinkeep_instance.software.id
  description          = var.changed ? null : "Größe 大小"
  rotation_period_days = var.changed ? 30 : null
  tags                 = local.tags
  deletion_protection  = var.protected
}

resource "twinkeep_key" "spare" {
  instance_id         = twinkeep_instance.software.id
  spec                = var.spare_spec
  enabled             = var.changed
  stale_grace_seconds = 0
  tags                = var.changed ? null : {}
}

resource "twinkeep_key" "transit" {
  instance_id            = twinkeep_instance.software.id
  spec                   = "ED25519"
  transit                = true
  derived                = true
  rotation_period_days   = 90
  min_encryption_version = var.changed ? 0 : 1
}

resource "twinkeep_key" "hardware" {
  instance_id = twinkeep_instance.hardware.id
}

resource "twinkeep_key" "external" {
  instance_id     = twinkeep_instance.external.id
  external_key_id = data.twinkeep_key.behind_proxy.id
}

resource "twinkeep_alias" "orders" {
  instance_id = twinkeep_instance.software.id
  name        = "alias/orders/eu"
  key_id      = var.changed ? twinkeep_key.software.id : twinkeep_key.spare.id
}

resource "twinkeep_secret" "text" {
  instance_id = twinkeep_instance.software.id
  name        = "api/token"
  value       = var.changed ? "second-token" : "first-token"
  tags        = local.tags
}

resource "twinkeep_secret" "binary" {
  instance_id          = twinkeep_instance.software.id
  name                 = "seed"
  value_base64         = "/wD+"
  max_versions         = var.changed ? 30 : 20
  key_id               = var.changed ? twinkeep_key.software.id : null
  recovery_window_days = 0
}

resource "twinkeep_role_binding" "cluster" {
  caller = "billing"
  role   = "AUDITOR"
}

resource "twinkeep_role_binding" "instance" {
  caller      = "billing"
  role        = "KEY_ADMIN"
  instance_id = twinkeep_instance.software.id
}

resource "twinkeep_role_binding" "key" {
  caller = "billing"
  role   = "KEY_USER"
  key_id = twinkeep_key.software.id
}

resource "twinkeep_default_instances" "reports" {
  caller       = "reports"
  instance_ids = var.changed ? [twinkeep_instance.software.id, twinkeep_instance.external.id] : [twinkeep_instance.external.id]
}

resource "twinkeep_login_role" "reports" {
  instance_id     = twinkeep_instance.software.id
  mount           = "apps/approle"
  name            = "reports"
  caller          = "reports"
  periodic        = var.changed
  secret_id_uses  = var.changed ? null : 5
  secret_id_cidrs = ["10.0.0.0/8"]
}

resource "twinkeep_login_role" "deploy" {
  instance_id    = twinkeep_instance.software.id
  mount          = "sts"
  name           = "deploy"
  caller         = "deploy"
  source_callers = ["ci"]
}

resource "twinkeep_policy" "caller" {
  for_each    = { cluster = null, instance = twinkeep_instance.software.id }
  caller      = "billing"
  name        = "default"
  instance_id = each.value
  template    = var.changed ? "verify-only" : "sign-only"
  resources   = ["alias/${each.key}-*"]
}

resource "twinkeep_policy" "key" {
  key_id = twinkeep_key.software.id
  document = jsonencode({
    Version   = "1"
    Statement = [{ Effect = var.changed ? "Deny" : "Allow", Principal = "billing", Action = "kms:Decrypt" }]
  })
}

resource "twinkeep_policy" "secret" {
  instance_id = twinkeep_secret.text.instance_id
  secret_name = twinkeep_secret.text.name
  template    = "secret-reader"
  principals  = ["billing"]

  lifecycle { replace_triggered_by = [twinkeep_secret.text.created_at] }
}
