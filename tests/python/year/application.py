"""Stores each line of its input as a secret, and prints it after encrypting and decrypting it.

usage: application.py ENDPOINT SECRET LOGIN_OPTION=VALUE...
"""

import sys

import twinkeep

endpoint, secret, *options = sys.argv[1:]
login = twinkeep.Login(**dict(option.split("=") for option in options))
with twinkeep.Client([endpoint], root="agent/root.pem", login=login) as kms:
    first = kms.encrypt("alias/first", b"day 0").ciphertext
    for line in sys.stdin:
        assert kms.decrypt(first).plaintext == b"day 0"
        kms.put_secret_value(secret, line.strip().encode())
        ciphertext = kms.encrypt("alias/first", kms.get_secret_value(secret).value).ciphertext
        print(kms.decrypt(ciphertext).plaintext.decode(), flush=True)
