# A key policy that is bound to an STS role.

resource "twinkeep_instance" "this" { name = "recreated" }

resource "twinkeep_key" "web" {
  instance_id = twinkeep_instance.this.id
}

resource "twinkeep_login_role" "web" {
  instance_id    = twinkeep_instance.this.id
  mount          = "sts"
  name           = "recreated"
  caller         = "recreated"
  source_callers = ["ci"]
}

locals {
  account = "arn:aws:iam::${split(":", twinkeep_login_role.web.aws_arn)[4]}:root"
}

resource "twinkeep_policy" "web" {
  key_id = twinkeep_key.web.id
  document = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Principal = { AWS = local.account }, Action = "kms:*", Resource = "*" },
      { Effect = "Allow", Principal = { AWS = twinkeep_login_role.web.aws_arn }, Action = "kms:Encrypt", Resource = "*" },
    ]
  })
}
