"""The recipes, run with only the wheel and its dependencies. rotation.py runs the one for databases."""

import os
import sqlite3
import subprocess
from pathlib import Path

import jwt
import pytest
from support import RECIPES


def run(name, *arguments, **options):
    command = [os.environ["BARE_PYTHON"], RECIPES / name, *arguments]
    return subprocess.run(command, capture_output=True, check=True, **options).stdout.decode()


def test_every_recipe_has_under_80_lines():
    lines = {path.name: path.read_text().count("\n") for path in RECIPES.iterdir() if path.is_file()}
    assert len(lines) >= 7 and max(lines.values()) < 80, lines


def test_column_is_encrypted_and_bound_to_its_row(twinkeep_client, twinkeep_server):
    column = ("column.py", twinkeep_server.key_id, "shop.db")
    run(*column, "add", "1", "ann@example.com")
    twinkeep_client.rotate_key(twinkeep_server.key_id)
    run(*column, "add", "2", "bo@example.com")
    assert run(*column, "list") == "1 ann@example.com\n2 bo@example.com\n"
    assert b"example.com" not in Path("shop.db").read_bytes()
    with sqlite3.connect("shop.db") as database:
        database.execute("UPDATE customers SET email = (SELECT email FROM customers WHERE id = '2')")
    with pytest.raises(subprocess.CalledProcessError) as raised:
        run(*column, "list")
    assert b"another context" in raised.value.stderr


def test_large_file_decrypts_here_and_with_the_cli(twinkeep_client, twinkeep_server):
    data, key = os.urandom(3 << 20), twinkeep_server.key_id
    assert run("large_file.py", "encrypt", key, "-", "out", input=data) == f"{len(data)} bytes under {key}\n"
    run("large_file.py", "decrypt", "out", "by-python")
    twinkeep_server.cli("decrypt", "out", "-o", "by-cli")
    assert Path("by-python").read_bytes() == Path("by-cli").read_bytes() == data


def test_pyjwt_verifies_the_tokens_with_the_jwks(twinkeep_client):
    specs = {"ES256": "EC_P256", "RS256": "RSA_2048"}
    keys = {
        name: twinkeep_client.create_key(spec, usage="SIGN_VERIFY").key.key_id for name, spec in specs.items()
    }
    published = jwt.PyJWKSet.from_json(run("jwt_issuer.py", "jwks", *keys.values()))
    for algorithm, key in keys.items():
        token = run("jwt_issuer.py", "sign", key, "ann").strip()
        public = published[jwt.get_unverified_header(token)["kid"]]
        assert jwt.decode(token, public, [algorithm], audience="shop")["sub"] == "ann"
