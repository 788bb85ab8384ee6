"""usage: vault MODULE[.CHECK]... | vault --differential SEED MODULE...

The first form runs the modules' `check_` functions, and the second their `differential` functions.
Each module gets an empty instance.
"""

import importlib
import random
import sys
import traceback

from harness import Pair, real_vault, tenant


def run_checks(selections):
    failed = []
    for selection in selections:
        module, _, prefix = selection.partition(".")
        members, client = vars(importlib.import_module(module)), tenant()
        names = [name for name in members if name.startswith(f"check_{prefix}")]
        assert names, f"no check matches {selection}"
        for name in names:
            try:
                members[name](client)
            except Exception:
                traceback.print_exc()
                failed.append(name)
    assert not failed, failed


def run_differential(seed, modules):
    print(f"TWINKEEP_TEST_SEED={seed}")
    with real_vault() as vault:
        for module in modules:
            pair = Pair(vault, tenant())
            importlib.import_module(module).differential(pair, random.Random(seed))
            assert pair.history
            print(f"{module}: {len(pair.history)} responses agree")


if sys.argv[1] == "--differential":
    run_differential(int(sys.argv[2]), sys.argv[3:])
else:
    run_checks(sys.argv[1:])
