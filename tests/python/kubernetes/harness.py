"""Commands, background processes and the examples in the docs."""

import contextlib
import os
import re
import shlex
import subprocess
import sys
import textwrap
from functools import partial
from pathlib import Path

import polling

REPOSITORY = Path(__file__).resolve().parents[3]
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "twinkeep"
# Other programs inherit none of the user's credentials, clusters or proxies.
ENV = {
    "PATH": f"{os.getcwd()}/bin:{TOOLS}/bin:{TOOLS}/kubernetes/bin:{os.environ['PATH']}:/usr/sbin",
    "HOME": os.getcwd(),
    "TWINKEEP_HOME": os.getcwd(),
}


def run(line, *more, code=0, stdin=""):
    """Returns standard output, or standard error if the command must fail."""
    words = [*shlex.split(line), *map(str, more)]
    done = subprocess.run(words, env=ENV, input=stdin.encode(), capture_output=True, timeout=300)
    out, err = (text.decode(errors="replace") for text in (done.stdout, done.stderr))
    assert done.returncode == code, f"{words}: exit code {done.returncode}\n{out}{err}"
    return err if code else out


eventually = partial(polling.eventually, errors=(AssertionError, OSError))


@contextlib.contextmanager
def background(name, line):
    """Runs a command with its output in NAME.log, and ends it with SIGKILL."""
    log = Path(f"{name}.log")
    with log.open("w") as file:
        process = subprocess.Popen(shlex.split(line), env=ENV, stdout=file, stderr=file)
    try:
        yield process
    except Exception:
        print(f"{log} ends with:\n{log.read_text()[-3000:]}", file=sys.stderr)
        raise
    finally:
        process.kill()
        process.wait()


def example(page, language):
    """Returns the first code block of a language."""
    text = (REPOSITORY / "docs" / page).read_text()
    return textwrap.dedent(re.search(f"```{language}\n(.*?) *```", text, re.S)[1])


def certificate(name, subject):
    run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
        f" -keyout {name}.key -out {name}.crt -addext subjectAltName={subject}"
    )


def create_key(options=""):
    return re.search("key-[0-9a-f]{32}", run(f"twinkeep key create {options}"))[0]
