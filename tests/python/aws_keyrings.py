"""Encrypts with the Encryption SDK in the region of the argument, and decrypts with its discovery keyring."""

import os
import sys

import aws_encryption_sdk
import boto3
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders, models
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig

region, arn = sys.argv[1], os.environ["KEY_ARN"]
kms, sdk = boto3.client("kms", region_name=region), aws_encryption_sdk.EncryptionSDKClient()
providers = AwsCryptographicMaterialProviders(MaterialProvidersConfig())
by_id = models.CreateAwsKmsMrkKeyringInput(kms_key_id=arn.split("/")[1], kms_client=kms)
message, _ = sdk.encrypt(source=b"attack at dawn", keyring=providers.create_aws_kms_mrk_keyring(by_id))
accounts = models.DiscoveryFilter(account_ids=[arn.split(":")[4]], partition="aws")
regional = models.CreateAwsKmsMrkDiscoveryKeyringInput(
    kms_client=kms, region=region, discovery_filter=accounts
)
plaintext, _ = sdk.decrypt(source=message, keyring=providers.create_aws_kms_mrk_discovery_keyring(regional))
print(plaintext.decode())
