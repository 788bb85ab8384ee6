# Added to the AWS guide's configuration: a key with a policy, and the data sources.
data "aws_caller_identity" "current" {}

resource "aws_kms_key" "releases" {
  customer_master_key_spec = "ECC_NIST_P256"
  key_usage                = "SIGN_VERIFY"
  is_enabled               = true
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [for principal, action in { root = "kms:*", "role/ci" = "kms:Sign" } : {
      Effect    = "Allow"
      Principal = { AWS = "arn:aws:iam::${data.aws_caller_identity.current.account_id}:${principal}" }
      Action    = action
      Resource  = "*"
    }]
  })
}

# The provider checks the syntax of the ARN's UUID here.
data "aws_kms_key" "by_arn" {
  key_id = aws_kms_key.invoices.arn
}

data "aws_kms_alias" "invoices" {
  name = aws_kms_alias.invoices.id
}

# A generated policy for administrators, users and AWS services, as modules write it.
locals {
  iam = "arn:aws:iam::${data.aws_caller_identity.current.account_id}"
}

data "aws_iam_policy_document" "invoices" {
  dynamic "statement" {
    for_each = {
      "root"               = ["*"]
      "role/ops/KeyAdmins" = ["Create*", "Describe*", "Get*", "List*", "Put*", "Revoke*", "ReplicateKey"]
      "role/Invoices"      = ["Decrypt", "GenerateDataKey*", "ReEncrypt*"]
    }
    content {
      actions   = formatlist("kms:%s", statement.value)
      resources = ["*"]
      principals {
        type        = "AWS"
        identifiers = ["${local.iam}:${statement.key}"]
      }
    }
  }
  statement {
    actions   = ["kms:CreateGrant"]
    resources = ["*"]
    principals {
      type        = "Service"
      identifiers = ["logs.amazonaws.com"]
    }
    condition {
      test     = "Bool"
      variable = "kms:GrantIsForAWSResource"
      values   = [true]
    }
  }
}

resource "aws_kms_key_policy" "invoices" {
  key_id = aws_kms_key.invoices.id
  policy = data.aws_iam_policy_document.invoices.json
}
