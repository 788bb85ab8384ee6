"""Encrypts or decrypts a file of any size, in constant memory. `twinkeep decrypt` reads the result too.

usage: large_file.py encrypt KEY SOURCE DESTINATION
       large_file.py decrypt SOURCE DESTINATION

A SOURCE of `-` is standard input.
"""

import sys

import twinkeep

with twinkeep.Client.from_context() as kms:
    # The destination appears only when it is complete, and an existing file is never replaced.
    match sys.argv[1:]:
        case ["encrypt", key, source, destination]:
            result = kms.encrypt_file(key, sys.stdin.buffer if source == "-" else source, destination)
        case ["decrypt", source, destination]:
            result = kms.decrypt_file(sys.stdin.buffer if source == "-" else source, destination)
        case _:
            sys.exit(__doc__)
print(f"{result.size} bytes under {result.key_id}")
