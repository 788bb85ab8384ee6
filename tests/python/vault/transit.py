"""The transit engine and `sys/`, through hvac and beside a real Vault."""

import base64
import hashlib

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, utils
from harness import b64, cli, connect, fails, has, send, urls
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest

MESSAGE = b"attack at dawn"
TEXT, OTHER = b64(MESSAGE), b64(b"other")


def payload(text):
    return base64.urlsafe_b64decode(text.split(":")[2] + "==")


def check_batch_refuses_a_key_version_that_no_item_gets(client):
    body = {"key_version": 1, "batch_input": [{"plaintext": ""}]}
    client.write_data("transit/keys/batched")
    client.write_data("transit/keys/batched/rotate")
    assert "in each item" in fails(InvalidRequest, client.write_data, "transit/encrypt/batched", data=body)


def check_status_and_mounts(client):
    assert client.is_authenticated() and client.sys.is_initialized() and not client.sys.is_sealed()
    has(client.sys.read_health_status(method="GET"), standby=False)
    fails(Forbidden, connect(client.url, "wrong").sys.list_mounted_secrets_engines)
    client.sys.enable_secrets_engine("transit", path="team/pay")
    shown = cli(f"--as admin instance mount {client.name} config --engine kv")
    assert '"team/pay"' in shown, shown
    mounts = client.sys.list_mounted_secrets_engines()["data"]
    assert set(mounts) == {"transit/", "secret/", "team/pay/", "config/"}, mounts
    has(client.sys.read_mount_configuration("config"), options={"version": "2"})
    cli(f"--as admin instance unmount {client.name} config")
    fails(InvalidRequest, client.sys.read_mount_configuration, "config")


def check_rotation_across_nodes(client):
    transit, remote = client.secrets.transit, connect(urls()["a1"], client.token).secrets.transit
    transit.create_key("orders", auto_rotate_period="720h")
    old = remote.encrypt_data("orders", TEXT)["data"]["ciphertext"]
    remote.rotate_key("orders")
    new = has(remote.rewrap_data("orders", old)["data"], key_version=2)["ciphertext"]
    for ciphertext in old, new:
        has(transit.decrypt_data("orders", ciphertext)["data"], plaintext=TEXT)
    has(transit.encrypt_data("orders", TEXT, key_version=1)["data"], key_version=1)
    transit.update_key_configuration("orders", min_decryption_version=2, deletion_allowed=True)
    for ciphertext in old, old.replace(":v1:", ":v2:"):
        fails(InvalidRequest, remote.decrypt_data, "orders", ciphertext)
    key = has(remote.read_key("orders")["data"], latest_version=2, auto_rotate_period=720 * 3600)
    assert list(key["keys"]) == ["2"] and "orders" in remote.list_keys()["data"]["keys"]
    transit.delete_key("orders")
    fails(InvalidPath, remote.read_key, "orders")
    has(transit.create_key("orders")["data"], latest_version=1)
    fails(InvalidRequest, transit.decrypt_data, "orders", old)


def check_context_and_associated_data(client):
    transit, bound = client.secrets.transit, {"context": TEXT, "associated_data": TEXT}
    ciphertext = transit.encrypt_data("rows", TEXT, **bound)["data"]["ciphertext"]
    has(transit.read_key("rows")["data"], derived=True)
    has(transit.decrypt_data("rows", ciphertext, **bound)["data"], plaintext=TEXT)
    for name in bound:
        for wrong in OTHER, None:
            fails(InvalidRequest, transit.decrypt_data, "rows", ciphertext, **bound | {name: wrong})
    key = transit.generate_data_key("rows", "plaintext", context=TEXT, bits=512)["data"]
    assert len(base64.b64decode(key["plaintext"])) == 64
    has(transit.decrypt_data("rows", key["ciphertext"], context=TEXT)["data"], plaintext=key["plaintext"])
    assert "plaintext" not in transit.generate_data_key("rows", "wrapped", context=TEXT)["data"]


def check_batches_keep_their_order(client):
    items = [{"plaintext": b64(bytes(n)), "reference": str(n)} for n in range(300)]
    sealed = client.secrets.transit.encrypt_data("bulk", batch_input=items)["data"]["batch_results"]
    status, reply = send(client, "PUT", "transit/decrypt/bulk", {"batch_input": [{}, *sealed]})
    failed, *opened = reply["data"]["batch_results"]
    assert status == 400 and "ciphertext" in failed["error"] and opened == items


def check_a_batch_above_the_quota_finishes(client):
    client.secrets.transit.create_key("bulk")
    cli(f"--as admin instance upgrade {client.name} --qps 100")
    body = {"batch_input": [{"plaintext": TEXT}] * 200}
    status, reply = send(client, "PUT", "transit/encrypt/bulk", body)
    cli(f"--as admin instance upgrade {client.name} --qps unlimited")
    assert status == 200 and len(reply["data"]["batch_results"]) == 200, reply


def check_signatures_verify_elsewhere(client):
    transit, sha256 = client.secrets.transit, hashes.SHA256()
    longest_salt = padding.PSS(padding.MGF1(sha256), 222)
    for kind, options, scheme in [
        ("ed25519", {}, []),
        ("ecdsa-p256", {"hash_algorithm": "sha2-224"}, [ec.ECDSA(hashes.SHA224())]),
        ("ecdsa-p521", {"marshaling_algorithm": "jws"}, [ec.ECDSA(sha256)]),
        ("rsa-2048", {}, [longest_salt, sha256]),
        ("rsa-2048", {"salt_length": "hash"}, [padding.PSS(padding.MGF1(sha256), 32), sha256]),
        ("rsa-2048", {"signature_algorithm": "pkcs1v15"}, [padding.PKCS1v15(), sha256]),
    ]:
        text = transit.create_key(kind, key_type=kind)["data"]["keys"]["1"]["public_key"]
        signature = transit.sign_data(kind, TEXT, **options)["data"]["signature"]
        for message in TEXT, OTHER:
            verified = transit.verify_signed_data(kind, message, signature, **options)
            has(verified["data"], valid=message == TEXT)
        raw = payload(signature)
        if "marshaling_algorithm" in options:
            raw = utils.encode_dss_signature(int.from_bytes(raw[:66]), int.from_bytes(raw[66:]))
        if kind == "ed25519":
            public = ed25519.Ed25519PublicKey.from_public_bytes(base64.b64decode(text))
        else:
            public = serialization.load_pem_public_key(text.encode())
        public.verify(raw, MESSAGE, *scheme)


def check_hmac_and_random(client):
    transit = client.secrets.transit
    transit.create_key("index")
    mac = transit.generate_hmac("index", TEXT, algorithm="sha2-512")["data"]["hmac"]
    transit.rotate_key("index")
    has(transit.generate_hmac("index", TEXT, key_version=1, algorithm="sha2-512")["data"], hmac=mac)
    for message in TEXT, OTHER:
        verified = transit.verify_signed_data("index", message, hmac=mac, hash_algorithm="sha2-512")
        has(verified["data"], valid=message == TEXT)
    assert len(bytes.fromhex(transit.generate_random_bytes(5, "hex")["data"]["random_bytes"])) == 5


def check_native_keys_work_by_alias(client):
    transit = client.secrets.transit
    for spec, usage in ("AES_256", "ENCRYPT_DECRYPT"), ("RSA_2048", "SIGN_VERIFY"):
        headers = {"Authorization": f"Bearer {client.token}", "X-Twinkeep-Timeout-Ms": "60000"}
        key = {"spec": f"KEY_SPEC_{spec}", "usage": f"KEY_USAGE_{usage}", "setup": {"alias": f"alias/{spec}"}}
        client.session.post(f"{client.url}/v1/CreateKey", json=key, headers=headers).raise_for_status()
    ciphertext = transit.encrypt_data("AES_256", TEXT)["data"]["ciphertext"]
    has(transit.rotate_key("AES_256")["data"], type="aes256-gcm96", latest_version=2)
    has(transit.decrypt_data("AES_256", ciphertext)["data"], plaintext=TEXT)
    signature = transit.sign_data("RSA_2048", TEXT)["data"]["signature"]
    has(transit.verify_signed_data("RSA_2048", TEXT, signature)["data"], valid=True)


def check_refusals_give_the_reason(client):
    transit = client.secrets.transit
    for words, call, options in [
        ("never leave", transit.create_key, {"exportable": True}),
        ("never leave", transit.update_key_configuration, {"allow_plaintext_backup": True}),
        ("never leave", transit.export_key, {"key_type": "encryption-key"}),
        ("never leave", transit.backup_key, {}),
        ("random nonce", transit.create_key, {"derived": True, "convergent_encryption": True}),
        ("random nonce", transit.encrypt_data, {"plaintext": TEXT, "nonce": b64(bytes(12))}),
        ("whole days", transit.create_key, {"auto_rotate_period": "36h"}),
        ("plaintext must be base64", transit.encrypt_data, {"plaintext": "not base64"}),
    ]:
        assert words in fails(InvalidRequest, call, "refused", **options)
    fails(InvalidPath, transit.read_key, "refused")


KEYS = {
    "aes": {},
    "aes.128": {"type": "aes128-gcm96"},
    "chacha": {"type": "chacha20-poly1305", "derived": True},
    "derived": {"derived": "true"},
    "p256": {"type": "ecdsa-p256"},
    "p384": {"type": "ecdsa-p384"},
    "ed": {"type": "ed25519"},
    "ed-derived": {"type": "ed25519", "derived": True},
    "rsa": {"type": "rsa-2048"},
    "mac": {"type": "hmac", "key_size": 64},
}


class Requests:
    """Random requests about one key. Each server gets back its own ciphertexts and signatures."""

    def __init__(self, pair, rng, name):
        self.pair, self.rng, self.name = pair, rng, name
        self.sealed, self.signed = [], []

    def send(self, method, path, body=None):
        """Returns both servers' data, or nothing after an error."""
        path = "transit/" + path.format(self.name)
        status, replies = self.pair.send(method, path, body, {"warnings", "request_id"}, bad_input_500=True)
        return [reply["data"] for reply in replies] if status == 200 else []

    def some(self, **choices):
        return {name: self.rng.choice(values) for name, values in choices.items() if self.rng.random() < 0.3}

    def options(self):
        context = {"context": TEXT} if self.rng.random() < 0.9 else {}
        return context | self.some(key_version=[0, "0", 1, 2, "3", 99])

    def text(self):
        return self.rng.choice([TEXT, TEXT, b64(self.rng.randbytes(100)), "", "!"])

    def manage(self):
        config = self.some(deletion_allowed=[True, "false"], auto_rotate_period=[0, "720h", "1s"])
        config |= self.some(min_decryption_version=[0, 1, 2, 99], min_encryption_version=[0, 2, 3])
        self.send("PUT", "keys/{}/config", config)
        self.send(*self.rng.choice([("GET", "keys/{}"), ("LIST", "keys"), ("PUT", "keys/{}/rotate")]))

    def recreate(self):
        self.send("DELETE", "keys/{}")
        self.rng.choice([self.manage, self.decrypt, self.sign, self.hmac])()
        self.send("PUT", "keys/{}", KEYS[self.name])

    def encrypt(self):
        body = self.options() | self.some(associated_data=[OTHER])
        if sealed := self.send("PUT", "encrypt/{}", body | {"plaintext": self.text()}):
            self.sealed.append((body, sealed))

    def decrypt(self):
        if not self.sealed:
            return
        body, sealed = self.rng.choice(self.sealed)
        body = body | self.some(context=[OTHER, TEXT])
        opened = self.send("PUT", "decrypt/{}", lambda side: body | sealed[side])
        assert opened[:1] == opened[1:], opened
        self.send("PUT", "decrypt/{}", lambda side: {"batch_input": [body | sealed[side]] * 2})
        # Vault's rewrap takes no associated data.
        if "associated_data" not in body:
            moved = self.send("PUT", "rewrap/{}", lambda side: sealed[side] | {"key_version": 0} | body)
            self.sealed += [(body, moved)] if moved else []

    def generate(self):
        kind = self.rng.choice(["plaintext", "wrapped", "other"])
        self.send("PUT", f"datakey/{kind}/{{}}", self.options() | self.some(bits=[128, "512", 7]))
        path = self.rng.choice(["random", "random/8", "random/platform/8", "random/0"])
        self.send("PUT", path, self.some(bytes=[1, "9"], format=["hex", "base64", "other"]))

    def sign(self):
        hash_name = "256" if self.name.startswith("ed") else self.rng.choice(["256", "384", "512"])
        body = self.options() | {"input": self.text(), "hash_algorithm": f"sha2-{hash_name}"}
        body |= self.some(signature_algorithm=["pss", "pkcs1v15"], salt_length=["auto", "hash", 20])
        body |= self.some(marshaling_algorithm=["asn1", "jws", "other"], prehashed=[True])
        if "prehashed" in body:
            body["input"] = b64(hashlib.new(f"sha{hash_name}", MESSAGE).digest())
        if signed := self.send("PUT", "sign/{}", body):
            self.signed.append((body, signed))

    def hmac(self):
        body = self.options() | {"input": self.text()} | self.some(algorithm=["sha2-224", "sha2-512", "md5"])
        if signed := self.send("PUT", "hmac/{}", body):
            self.signed.append((body, signed))

    def verify(self):
        if self.signed:
            body, signed = self.rng.choice(self.signed)
            body = body | self.some(input=[body["input"].swapcase()])
            self.send("PUT", "verify/{}", lambda side: body | signed[side])

    def batch(self):
        action, field = self.rng.choice([("encrypt", "plaintext"), ("sign", "input"), ("hmac", "input")])
        items = [{field: self.text(), "context": TEXT} | self.some(reference=["r"]) for _ in range(3)]
        body = {"batch_input": items} | self.some(partial_failure_response_code=[207])
        self.send("PUT", action + "/{}", body)


def differential(pair, rng):
    keys = [Requests(pair, rng, name) for name in KEYS]
    for key in keys:
        key.recreate()
    actions = ["recreate", "manage", "generate", "batch", "hmac"] + [
        "encrypt",
        "decrypt",
        "sign",
        "verify",
    ] * 2
    for _ in range(800):
        getattr(rng.choice(keys), rng.choice(actions))()
    assert any(key.sealed for key in keys) and any(key.signed for key in keys)
