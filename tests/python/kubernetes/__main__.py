"""usage: kubernetes MODULE[.PREFIX]...

Runs the modules' functions with that prefix, by default `check`, in the working directory.
"""

import importlib
import sys

for selection in sys.argv[1:]:
    module, _, prefix = selection.partition(".")
    members = vars(importlib.import_module(module))
    checks = [members[name] for name in members if name.startswith(prefix or "check")]
    assert checks, module
    for check in checks:
        check()
        print(f"passed: {module}.{check.__name__}", flush=True)
