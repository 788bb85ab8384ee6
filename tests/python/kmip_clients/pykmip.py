"""PyKMIP's client, in each protocol version."""

import os
import re
from unittest import TestCase

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from harness import agent, run_recipe, shell
from kmip.core import enums
from kmip.core.enums import AttributeType, CryptographicAlgorithm, KMIPVersion, State
from kmip.core.factories.attributes import AttributeFactory
from kmip.pie.client import ProxyKmipClient
from kmip.pie.exceptions import KmipOperationFailure
from kmip.pie.objects import SecretData, SymmetricKey

AES = CryptographicAlgorithm.AES


def connect(files="client", **options):
    return ProxyKmipClient("127.0.0.1", 5696, f"{files}.pem", f"{files}.key", "server.pem", **options)


def fails(reason):
    return TestCase().assertRaisesRegex(KmipOperationFailure, reason)


def name(text):
    return AttributeFactory().create_attribute(AttributeType.NAME, text)


def state(client, key_id):
    attributes = {one.attribute_name.value: one.attribute_value for one in client.get_attributes(key_id)[1]}
    return attributes["State"].value


def lifecycle(client, label):
    key_id = client.create(AES, 192, name=label)
    assert len(client.get(key_id).value) == 24
    assert state(client, key_id) == State.PRE_ACTIVE
    with fails("INVALID_FIELD"):
        client.create(AES, 128, name=label)
    client.modify_attribute(key_id, attribute=name("renamed"))
    assert client.locate(attributes=[name(label)]) == []
    assert client.locate(attributes=[name("renamed")]) == [key_id]
    assert key_id in client.locate()
    client.delete_attribute(key_id, attribute_name="Name", attribute_index=0)
    assert "Name" not in client.get_attribute_list(key_id)
    for linked in client.rekey(uid=key_id), key_id:
        assert client.get_attributes(linked)[1]
        assert client.get_attributes(linked, client.get_attribute_list(linked))[1]
    client.activate(key_id)
    with fails("PERMISSION_DENIED"):
        client.destroy(key_id)
    client.revoke(enums.RevocationReasonCode.KEY_COMPROMISE, key_id)
    assert state(client, key_id) == State.COMPROMISED
    client.destroy(key_id)
    with fails("ITEM_NOT_FOUND"):
        client.get(key_id)
    for registered in [
        SymmetricKey(AES, 128, os.urandom(16)),
        SecretData(b"pass", enums.SecretDataType.PASSWORD),
    ]:
        assert client.get(client.register(registered)).value == registered.value
    with fails("OPERATION_NOT_SUPPORTED"):
        client.create_key_pair(CryptographicAlgorithm.RSA, 2048)


def cipher(client, key_id, key):
    parameters = {"block_cipher_mode": enums.BlockCipherMode.CBC, "padding_method": enums.PaddingMethod.PKCS5}
    ciphertext, iv = client.encrypt(b"fifteen letters", key_id, parameters)
    assert Cipher(algorithms.AES(key), modes.CBC(iv)).decryptor().update(ciphertext) == b"fifteen letters\x01"
    assert client.decrypt(ciphertext, key_id, parameters, iv) == b"fifteen letters"


def restored_object_gets_its_name_back(client):
    old_id = client.create(AES, 256, name="reused")
    client.destroy(old_id)
    new_id = client.create(AES, 256, name="reused")
    shell(f"twinkeep secret restore kmip/storage/objects/{old_id}")
    client.modify_attribute(new_id, attribute=name("newer"))
    assert client.locate(attributes=[name("reused")]) == [old_id]


def only_destroy_needs_an_approval(client):
    shell("""for who in ann bob; do
        twinkeep --as admin access create-token $who --out $who.token
        approvers+=(--approver "$who=$(twinkeep approval key --out $who.key)")
    done
    twinkeep --as admin approval set-rule --cluster-wide --required 2 "${approvers[@]}"
    """)
    key_id = client.create(AES, 256, name="renamed")
    client.activate(key_id)
    client.revoke(enums.RevocationReasonCode.SUPERSEDED, key_id)
    with fails("apr-") as refusal:
        client.destroy(key_id)
    request = re.search(r"apr-\w+", str(refusal.exception))[0]
    for who in ["ann", "bob"]:
        shell(f"twinkeep --token-file {who}.token approval approve {request} --key {who}.key --yes")
    client.destroy(key_id)


# Before OpenSSL 3.2, this is a certificate of X.509 version 1.
old = shell("""
openssl req -newkey rsa:2048 -noenc -subj /CN=old -keyout old.key -out old.csr
openssl x509 -req -in old.csr -signkey old.key -out old.pem
openssl x509 -in old.pem -noout -fingerprint -sha256""")
with agent(old):
    created = run_recipe("PyKMIP")
    for minor in range(5):
        with connect(kmip_version=KMIPVersion[f"KMIP_1_{minor}"]) as connected:
            lifecycle(connected, f"key {minor}")
    for tls in ["PROTOCOL_TLSv1_2", "PROTOCOL_TLS"]:
        with connect("old", ssl_version=tls) as connected:
            cipher(connected, created["key_id"], created["key"])
            assert len(connected.proxy.discover_versions().protocol_versions) == 5
    with connect() as connected:
        restored_object_gets_its_name_back(connected)
        only_destroy_needs_an_approval(connected)
