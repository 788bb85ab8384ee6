"""MariaDB encrypts tables with keys from a KV mount: first Vault's, and after a migration Twinkeep's."""

import contextlib
import getpass
import secrets
from pathlib import Path

from harness import CA, ENV, TOOLS, background, eventually, real_vault, run
from migration import migrate

ROOT, DATA = TOOLS / "mariadb", Path("mariadb").absolute()
LIBRARIES = {"LD_LIBRARY_PATH": ":".join(map(str, ROOT.glob("**/lib/*-linux-gnu")))}
PLAN = "attack at dawn"


def sql(statements):
    line = f"{ROOT}/usr/bin/mariadb --no-defaults --socket={DATA}/socket --skip-column-names"
    return run(line, ENV | LIBRARIES, stdin=statements).stdout.strip()


@contextlib.contextmanager
def server(client):
    line = f"""{ROOT}/usr/sbin/mariadbd --no-defaults --basedir={ROOT}/usr --datadir={DATA}
        --socket={DATA}/socket --user={getpass.getuser()} --skip-networking --skip-grant-tables
        --innodb-use-native-aio=0 --innodb-log-file-size=8M --innodb-encryption-threads=1
        --innodb-encrypt-tables=ON --innodb-encryption-rotation-iops=10000
        --plugin-dir={ROOT}/usr/lib/mysql/plugin --plugin-load-add=hashicorp_key_management
        --hashicorp-key-management=FORCE --hashicorp-key-management-vault-ca={CA}
        --hashicorp-key-management-vault-url={client.url}/v1/mariadb"""
    with background(line, ENV | LIBRARIES | {"VAULT_TOKEN": client.token}):
        eventually(lambda: sql("SELECT 1"))
        yield


def add_key_version(client):
    client.secrets.kv.v2.create_or_update_secret("1", {"data": secrets.token_hex(32)}, mount_point="mariadb")


def create_table(name):
    sql(f"CREATE TABLE shop.{name} (plan TEXT) ENCRYPTED=YES; INSERT INTO shop.{name} VALUES ('{PLAN}')")


def assert_readable(name, key_version):
    assert sql(f"SELECT plan FROM shop.{name}") == PLAN
    status = "information_schema.innodb_tablespaces_encryption"
    assert sql(f"SELECT min_key_version FROM {status} WHERE name = 'shop/{name}'") == str(key_version)


def check_tables_survive_migration_restart_and_key_rotation(client):
    DATA.mkdir()
    with real_vault() as vault:
        vault.sys.enable_secrets_engine("kv-v2", path="mariadb")
        eventually(lambda: add_key_version(vault))
        with server(vault):
            sql("CREATE DATABASE shop")
            create_table("from_vault")
        migrate(vault, client, "mariadb")
    tables = ["from_vault", "from_twinkeep"]
    with server(client):
        create_table("from_twinkeep")
        for name in tables:
            assert_readable(name, key_version=1)

    # InnoDB re-encrypts pages whose key is more than one version old.
    add_key_version(client)
    add_key_version(client)
    with server(client):
        eventually(lambda: [assert_readable(name, key_version=3) for name in tables])
    with server(client):
        for name in tables:
            assert_readable(name, key_version=3)
            assert PLAN.encode() not in (DATA / f"shop/{name}.ibd").read_bytes()
