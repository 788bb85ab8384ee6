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
