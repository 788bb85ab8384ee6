"""Calls as the person who ran `twinkeep login`.

The file that it writes holds a refresh token, which only the command line reads and replaces. The client runs
`twinkeep token` for each new ID token.
"""

import json
import os
import subprocess

from . import errors
from ._files import StrPath, as_path

# The first call may have to wait for the identity provider.
CALL_TIMEOUT_S = 10.0
# Above the command's own limits, because it may hold the only copy of a new refresh token.
COMMAND_TIMEOUT_S = 60.0
_UNAVAILABLE = 5


class SignIn:
    def __init__(self, path: StrPath) -> None:
        self._command = ["twinkeep", "token", "--output", "json", "--token-file", os.fspath(path)]

    @classmethod
    def of(cls, token_file: StrPath | None) -> "SignIn | None":
        """Returns None unless `twinkeep login ADDRESS` wrote the file."""
        path = None if token_file is None else as_path("token_file", token_file)
        return cls(path) if path and path.suffix == ".sign-in" else None

    def token(self) -> tuple[str, float]:
        """Returns an ID token, and the seconds until it expires."""
        try:
            ran = subprocess.run(
                self._command, stdin=subprocess.DEVNULL, capture_output=True, timeout=COMMAND_TIMEOUT_S
            )
        except subprocess.TimeoutExpired:
            raise errors.Unavailable("`twinkeep token` does not finish") from None
        except OSError as error:
            raise errors.Unauthenticated(f"cannot run `twinkeep token`: {error}") from None
        try:
            if ran.returncode == 0:
                printed = json.loads(ran.stdout)
                return printed["token"], float(printed["expires_in_s"])
            message = json.loads(ran.stderr.splitlines()[-1])["error"]["message"]
        except (ValueError, LookupError, TypeError):
            message = f"`twinkeep token` printed no token, and exited with {ran.returncode}"
        raise (errors.Unavailable if ran.returncode == _UNAVAILABLE else errors.Unauthenticated)(message)
