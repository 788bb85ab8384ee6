"""Unusual data is either copied, or named in the report."""

import itertools
import json
from pathlib import Path

from harness import b64, certificate, env_of, eventually, has, real_vault, run, send, tenant
from migration import MESSAGE, TYPES, command, migrate, write
from migration_problems import expect, follow_remedy, value

HASHES = ["sha1", *(f"sha{family}-{bits}" for family in [2, 3] for bits in [224, 256, 384, 512])]


def check_long_inputs_stay_usable(client):
    text, context = b64(bytes(700_000)), {"context": b64(bytes(9_000))}
    with real_vault() as vault:
        for kind in TYPES[:3]:
            write(vault, f"transit/keys/{kind}", type=kind, derived=True, exportable=True)
        migrate(vault, client)
        for kind in TYPES[:3]:
            bound = context | {"associated_data": b64(bytes(70_000))}
            old = write(vault, f"transit/encrypt/{kind}", plaintext=text, **bound)["ciphertext"]
            moved = write(client, f"transit/rewrap/{kind}", ciphertext=old, **bound)["ciphertext"]
            for ciphertext in [old, moved]:
                body = {"ciphertext": ciphertext}
                assert write(client, f"transit/decrypt/{kind}", **body, **bound)["plaintext"] == text
                assert send(client, "POST", f"transit/decrypt/{kind}", body | context)[0] == 400
            mac = write(vault, f"transit/hmac/{kind}", input=text)
            has(write(client, f"transit/verify/{kind}", input=text, **mac), valid=True)


def check_dry_run_names_each_kind_of_result_that_stops_working(_):
    client, kinds = tenant(), ["rsa-2048", "ecdsa-p256", "ed25519"]
    digest = {"input": b64(bytes(32)), "prehashed": True, "signature_algorithm": "pkcs1v15"}
    # The operation, its parameters, and a word of the warning that must exist if Twinkeep refuses the result.
    cases = [
        *(("hmac", {"algorithm": name}, name) for name in HASHES),
        *(("sign", {"hash_algorithm": name}, name) for name in HASHES),
        ("sign", digest | {"hash_algorithm": "none"}, "none"),
        ("sign", {"prehashed": True}, "prehashed"),
        ("sign", {"input": b64(bytes(70_000))}, "64 KiB"),
        ("sign", {"salt_length": 20}, "salt_length"),
        ("sign", {"marshaling_algorithm": "jws"}, "jws"),
        ("sign", {"signature_context": MESSAGE}, "signature_context"),
        ("encrypt", {"plaintext": MESSAGE, "padding_scheme": "pkcs1v15"}, "pkcs1v15"),
        ("encrypt", {"plaintext": MESSAGE, "associated_data": MESSAGE}, "associated_data"),
    ]
    with real_vault() as vault:
        for kind in kinds:
            write(vault, f"transit/keys/{kind}", type=kind, exportable=True)
        items = json.loads(run(command(client, "--dry-run --output json"), env_of(vault)).stdout)["items"]
        for _ in range(2):
            assert "Vault first\n      under transit/rsa-2048\n" in run(command(client), env_of(vault)).stdout
        refused = 0
        for kind, (operation, parameters, word) in itertools.product(kinds, cases):
            body = {"input": MESSAGE} | parameters
            status, made = send(vault, "POST", f"transit/{operation}/{kind}", body)
            if status != 200:
                continue
            body |= made["data"] | {"salt_length": "auto"}
            path = f"transit/{'decrypt' if operation == 'encrypt' else 'verify'}/{kind}"
            expected, actual = (send(side, "POST", path, body)[1].get("data") for side in [vault, client])
            if actual != expected:
                noun = {"hmac": "HMACs", "sign": "signatures", "encrypt": "ciphertexts"}[operation]
                warnings = items[f"transit/{kind}"]["warnings"]
                assert any(noun in one and word in one for one in warnings), (kind, operation, word)
                refused += 1
        assert refused


def check_certificates_and_oversized_old_versions_need_consent(_):
    client, ca = tenant(), certificate()
    with real_vault() as vault:
        write(vault, "transit/keys/signer", type="ecdsa-p256", exportable=True)
        Path("signer.csr").write_text(write(vault, "transit/keys/signer/csr")["csr"])
        Path("leaf.cnf").write_text("basicConstraints=CA:FALSE")
        line = f"openssl x509 -req -in signer.csr -subj /CN=s -extfile leaf.cnf -CA {ca}.pem -CAkey {ca}.key"
        write(vault, "transit/keys/signer/set-certificate", certificate_chain=run(line).stdout)
        for size in [70_000, 1]:
            write(vault, "secret/data/shrunk", data={"text": "x" * size})
        for arguments in ["--dry-run", "", ""]:
            report = migrate(vault, client, arguments, code=1)
            expect(report, "transit/signer", "PARTIAL", "certificate chains")
            expect(report, "secret/shrunk", "PARTIAL", "version 1 has 70011 bytes")
        assert value(client, "shrunk") == {"text": "x"}
        expect(migrate(vault, client, "--accept-losses"), "secret/shrunk", "UP_TO_DATE", "version 1")


def check_xml_disabled_expiry_and_recreated_secrets(_):
    client, xml = tenant(), {"xml": "<a>&</a>" * 8000, "literal": "\\u003c"}
    with real_vault() as vault:
        write(vault, "secret/config", delete_version_after="-1s")
        write(vault, "secret/metadata/xml", delete_version_after="1h")
        write(vault, "secret/data/xml", data=xml)
        migrate(vault, client)
        assert value(client, "xml") == xml
        for side in [vault, client]:
            has(write(side, "secret/data/xml", data={}), deletion_time="")
        vault.delete("secret/metadata/xml")
        write(vault, "secret/data/xml", data={"new": True})
        follow_remedy(migrate(vault, client, code=1)["secret/xml"])
        migrate(vault, client, "--copy-missing")
        assert value(client, "xml") == {"new": True}


def check_kv_1_is_copied_and_keeps_an_applications_write(_):
    client, names = tenant(), ["old/a", "old/a/two%20words:é", "secret/data/x"]
    with real_vault() as vault:
        vault.sys.disable_secrets_engine("secret")
        for mount in ["old", "secret"]:
            vault.sys.enable_secrets_engine("kv", path=mount, description="Zoë's <team>")
        write(client, "secret/config", delete_version_after="1h")
        expect(migrate(vault, client, "--dry-run", code=1), "secret/", "FAILED", "expire")
        write(client, "secret/config", delete_version_after="0s")
        for number, flags in [(1, "--copy-missing"), (2**70, "")]:
            for name in names:
                write(vault, name, n=number)
            expect(migrate(vault, client, f"--dry-run {flags}"), "old/a", "WILL_COPY")
            migrate(vault, client, flags)
            eventually(lambda number=number: [has(client.read(name)["data"], n=number) for name in names])
        has(client.read("sys/mounts")["data"]["old/"], description="Zoë's <team>")
        write(client, "old/a", n="switched")
        expect(migrate(vault, client, code=1), "old/a", "FAILED", "written in Twinkeep")
        has(client.read("old/a")["data"], n="switched")


def check_deletions_in_twinkeep_are_not_undone(_):
    client = tenant()
    with real_vault() as vault:
        vault.sys.enable_secrets_engine("kv", path="old")
        write(vault, "old/leaked", n=1)
        write(vault, "transit/keys/leaked", exportable=True)
        migrate(vault, client)
        write(client, "transit/keys/leaked/config", deletion_allowed=True)
        deleted = ["old/leaked", "transit/keys/leaked"]
        for path in deleted:
            client.delete(path)
        write(vault, "transit/keys/new", exportable=True)
        report = migrate(vault, client, code=1)
        expect(report, "transit/new", "COPIED")
        for path in deleted:
            expect(report, path.replace("keys/", ""), "FAILED", "--copy-missing")
            assert client.read(path) is None
        migrate(vault, client, "--copy-missing")
        assert all(client.read(path) for path in deleted)


def check_erased_secret_stays_erased(_):
    client = tenant()
    with real_vault() as vault:
        write(vault, "secret/data/leaked", data={"n": 1})
        migrate(vault, client)
        client.delete("secret/metadata/leaked")
        write(vault, "secret/data/new", data={"n": 1})
        report = migrate(vault, client, code=1)
        expect(report, "secret/leaked", "FAILED", "deleted in Twinkeep")
        expect(report, "secret/new", "COPIED")
        for record in Path(".local/state/twinkeep/migrations").iterdir():
            assert all(len(line) == 16 for line in record.read_text().split())
            record.unlink()
        for _ in range(2):
            expect(migrate(vault, client, code=1), "secret/leaked", "FAILED", "no record")
        assert client.read("secret/data/leaked") is None
        expect(migrate(vault, client, "--copy-missing"), "secret/leaked", "COPIED")


def check_disabled_mounts_stay_disabled(_):
    client, mounts = tenant(), {"old": "kv", "new": "kv-v2", "signing": "transit"}
    with real_vault() as vault:
        for mount, engine in mounts.items():
            vault.sys.enable_secrets_engine(engine, path=mount)
        write(vault, "old/leaked", n=1)
        eventually(lambda: write(vault, "new/data/db", data={}))
        write(vault, "signing/keys/orders", exportable=True)
        migrate(vault, client)
        eventually(lambda: client.delete("old/leaked"))
        client.delete("new/metadata/db")
        write(client, "signing/keys/orders/config", deletion_allowed=True)
        client.delete("signing/keys/orders")
        for mount in mounts:
            client.sys.disable_secrets_engine(mount)
        vault.sys.enable_secrets_engine("transit", path="added")
        for arguments in ["--dry-run", ""]:
            report = migrate(vault, client, arguments, code=1)
            for mount in mounts:
                expect(report, f"{mount}/", "FAILED", "--copy-missing")
                assert f"{mount}/" not in client.read("sys/mounts")["data"]
        expect(report, "added/", "COPIED")
        migrate(vault, client, " ".join(f"--exclude {mount}" for mount in mounts))
        expect(migrate(vault, client, "--copy-missing"), "old/leaked", "COPIED")
