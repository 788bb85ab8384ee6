"""Repeats one call of the Python client, and prints the number of calls and their seconds."""

import importlib
import json
import sys
import time

endpoint, seconds, method, name, data = sys.argv[1:]
kms = importlib.import_module("twinkeep").Client(
    [endpoint], root="endpoint-root.pem", certificate="app.pem", private_key="app.key", discover=False
)
call, arguments = getattr(kms, method), (name, bytes.fromhex(data)) if data else (name,)
call(*arguments)
started, calls = time.perf_counter(), 0
while (elapsed := time.perf_counter() - started) < float(seconds):
    call(*arguments)
    calls += 1
print(json.dumps([calls, elapsed]))
