"""Connects to PostgreSQL with a password that Twinkeep rotates. It needs the package psycopg.

usage: database_password.py SECRET CONNINFO

For each line of input, it opens a new connection and prints the account that it used.
"""

import json
import sys

import psycopg
import twinkeep
from twinkeep.types import GetSecretValueResponse

name, conninfo = sys.argv[1:]
# Reads the secret at most once a minute, and keeps the last value while Twinkeep is unavailable.
secrets = twinkeep.SecretCache(twinkeep.Client.from_context())


def log_in(secret: GetSecretValueResponse) -> psycopg.Connection:
    account = json.loads(secret.value)
    return psycopg.connect(conninfo, user=account["username"], password=account["password"])


def connect() -> psycopg.Connection:
    """Give this function to your connection pool."""
    cached = secrets.get(name)
    try:
        return log_in(cached)
    except psycopg.OperationalError:
        # The password may have been rotated since it was cached.
        current = secrets.refresh(name)
        if current.value == cached.value:
            raise
        return log_in(current)


for _ in sys.stdin:
    with connect() as connection:
        print(connection.info.user, flush=True)
