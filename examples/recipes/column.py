"""Encrypts a database column, with one call to Twinkeep for thousands of rows.

usage: column.py KEY DATABASE add ID EMAIL
       column.py KEY DATABASE list
"""

import sqlite3
import sys

import twinkeep

key, path, command, *arguments = sys.argv[1:]
kms = twinkeep.Client.from_context()
# The service sees this context once for each data key. Policies can test it, and the audit log records it.
emails = twinkeep.DataKeys(kms, key, encryption_context={"column": "customers.email"})

database = sqlite3.connect(path)
database.execute("CREATE TABLE IF NOT EXISTS customers (id TEXT PRIMARY KEY, email BLOB NOT NULL)")


def add(customer: str, email: str) -> None:
    # This context binds the value to its row: copied to another row, it does not decrypt.
    encrypted = emails.encrypt(email.encode(), {"id": customer})
    with database:
        database.execute("INSERT INTO customers VALUES (?, ?)", (customer, encrypted))


def show_all() -> None:
    for customer, encrypted in database.execute("SELECT id, email FROM customers ORDER BY id"):
        print(customer, emails.decrypt(encrypted, {"id": customer}).decode())


if command == "add":
    add(*arguments)
elif command == "list":
    show_all()
else:
    sys.exit(__doc__)
