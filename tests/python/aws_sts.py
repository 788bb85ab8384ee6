"""boto3 with the roles of docs/guides/aws-roles.md. Runs in a dev cluster's directory, and kills its zones.

The arguments are the URLs of an agent and of the instance's DNS name.
"""

import base64
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

GUIDE = (Path(__file__).resolve().parents[2] / "docs/guides/aws-roles.md").read_text()
AGENT, DIRECT = sys.argv[1:]
KEY = os.environ["KEY_ARN"]
ACCOUNT = KEY.split(":")[4]
TTL_S = 5


def admin(script):
    script = f'twinkeep() {{ command twinkeep --as admin "$@"; }}\n{script}'
    return subprocess.check_output(["bash", "-ec", script], text=True)


def encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def write_jwt_and_keys():
    key = rsa.generate_private_key(65537, 2048)
    modulus = encode(key.public_key().public_numbers().n.to_bytes(256, "big"))
    Path("jwks.json").write_text(
        json.dumps({"keys": [{"kty": "RSA", "kid": "1", "n": modulus, "e": "AQAB"}]})
    )
    claims = {
        "iss": "https://kubernetes.default.svc.cluster.local",
        "aud": ["twinkeep"],
        "sub": "system:serviceaccount:shop:web",
        "exp": int(time.time()) + 3000,
    }
    message = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "RS256", "kid": "1"}, claims])
    signature = key.sign(message.encode(), padding.PKCS1v15(), hashes.SHA256())
    Path("web.jwt").write_text(f"{message}.{encode(signature)}\n")


def encrypt(kms):
    blob = kms.encrypt(KeyId=KEY, Plaintext=b"dawn")["CiphertextBlob"]
    assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == b"dawn"


def fails(code, call, *args, **params):
    try:
        call(*args, **params)
    except ClientError as error:
        assert error.response["Error"]["Code"] == code, error
    else:
        raise AssertionError(f"expected {code}")


def client_with(credentials):
    names = ["AccessKeyId", "SecretAccessKey", "SessionToken"]
    return boto3.Session(*(credentials[name] for name in names)).client("kms")


def encrypt_for_two_lifetimes(pods):
    end = time.monotonic() + 2 * TTL_S
    while time.monotonic() < end:
        time.sleep(0.3)
        for url, kms in pods.items():
            # boto3 reads it again for each sign-in.
            os.environ["AWS_ENDPOINT_URL"] = url
            encrypt(kms)


for name in ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"]:
    del os.environ[f"AWS_{name}"]
write_jwt_and_keys()
for_pods, for_callers = re.findall(r"```sh\n(twinkeep .*?)```", GUIDE, re.S)
role = re.search(r"arn:aws:iam:\S+", admin(for_pods.replace("--ttl 1h", f"--ttl {TTL_S}s")))[0]
statements = [
    {"Effect": "Allow", "Principal": {"AWS": principal}, "Action": action, "Resource": "*"}
    for principal, action in [(f"arn:aws:iam::{ACCOUNT}:root", "kms:*"), (role, "kms:*crypt")]
]
Path("policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
admin(f"twinkeep access put-policy --key {KEY} --file policy.json --replace")

# AssumeRole through a profile.
access_key = re.search(r"TK[A-Z2-7]+", admin(for_callers))[0]
profiles = re.search(r"```ini\n(.*?)```", GUIDE, re.S)[1].replace("ACCOUNT", ACCOUNT)
secret = Path("ci.secret").read_text().strip()
Path(".aws").mkdir()
Path(".aws/config").write_text(profiles.replace("ACCESS_KEY_ID", access_key).replace("SECRET", secret))
deploy = boto3.Session(profile_name="deploy")
assert ":assumed-role/deploy/" in deploy.client("sts").get_caller_identity()["Arn"]
assert ":eu-west-1:" in deploy.client("kms").create_key()["KeyMetadata"]["Arn"]
fails("AccessDeniedException", boto3.Session(profile_name="ci").client("kms").create_key)

# Two pods, which have only a token file and a role's ARN.
os.environ |= {"AWS_ROLE_ARN": role, "AWS_WEB_IDENTITY_TOKEN_FILE": "web.jwt", "AWS_ENDPOINT_URL": DIRECT}
pods = {url: boto3.Session().client("kms", endpoint_url=url) for url in [AGENT, DIRECT]}
sts = boto3.client("sts", endpoint_url=AGENT, config=Config(retries={"total_max_attempts": 1}))
sign_in = sts.assume_role_with_web_identity
proof = {"RoleArn": role, "RoleSessionName": "pod", "WebIdentityToken": Path("web.jwt").read_text()}
short = client_with(sign_in(**proof)["Credentials"])
long = client_with(sign_in(**proof, DurationSeconds=900)["Credentials"])
fails("ValidationError", sign_in, **proof, Policy="{}")
for url, kms in pods.items():
    os.environ["AWS_ENDPOINT_URL"] = url
    encrypt(kms)
subprocess.check_call(["twinkeep", "dev", "kill-zone", "a"])
encrypt_for_two_lifetimes(pods)
fails("ExpiredTokenException", encrypt, short)
encrypt(long)

admin("twinkeep --timeout 60s access delete-jwt-issuer k8s")
fails("UnrecognizedClientException", encrypt, long)
for url, kms in pods.items():
    os.environ["AWS_ENDPOINT_URL"] = url
    fails("InvalidIdentityToken", encrypt, kms)

subprocess.check_call(["twinkeep", "dev", "kill-zone", "b"])
fails("ServiceUnavailable", sign_in, **proof)
