"""The polling loop of all suites.

Python searches only the folder of the script that it runs, so each suite has a symlink to this file.
"""

import time


def eventually(check, seconds=120, *, errors=(), until_true=True, interval=0.2):
    """Repeats a check until it succeeds, and returns its result.

    A check fails if it raises one of `errors` or, with `until_true`, returns a false value.
    """
    deadline = time.monotonic() + seconds
    while True:
        try:
            result = check()
        except errors:
            if time.monotonic() > deadline:
                raise
        else:
            if result or not until_true:
                return result
            assert time.monotonic() < deadline, f"the condition did not hold within {seconds:g} s"
        time.sleep(interval)
