"""usage: kubernetes MODULE...

Runs the modules' `check_` functions in the working directory.
"""

import importlib
import sys

for module in sys.argv[1:]:
    checks = [v for k, v in vars(importlib.import_module(module)).items() if k.startswith("check_")]
    assert checks, module
    for check in checks:
        check()
        print(f"passed: {module}.{check.__name__}", flush=True)
