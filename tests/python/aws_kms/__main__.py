"""Runs the `check_` functions in order: all of them, or those whose names match the argument."""

import logging
import re
import sys
import time
import traceback

import access
import bad_requests
import crypto_actions
import imports
import key_actions
import key_policies
import key_states
import retries
from harness import succeeded
from model import MODEL, REFUSED

# The Encryption SDK logs each expected failure with a traceback.
logging.disable()
pattern, failed = "".join(sys.argv[1:]), []
for module in [key_actions, imports, crypto_actions, key_states, bad_requests, access, key_policies, retries]:
    for name, check in vars(module).items():
        if name.startswith("check_") and re.search(pattern, name):
            started = time.monotonic()
            try:
                check()
            except Exception:
                traceback.print_exc()
                failed.append(name)
            print(f"{time.monotonic() - started:5.1f} s {name}", flush=True)
assert not failed, failed
assert pattern or succeeded == set(MODEL.operation_names) - REFUSED, set(MODEL.operation_names) - succeeded
print(f"{len(succeeded)} of {len(MODEL.operation_names)} actions succeeded")
