"""Runs its arguments under callgrind, with counting off until vgdb turns it on.

Valgrind unmaps the vDSO. Since Linux 6.4, rustix finds the old address with prctl(PR_GET_AUXV), and crashes.
A seccomp filter makes that one call fail in this process as on older kernels, so rustix reads
/proc/self/auxv, which valgrind emulates.
"""

import ctypes
import errno
import os
import struct
import sys

PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, PR_GET_AUXV = 22, 38, 0x41555856
SECCOMP_MODE_FILTER, RET_ERRNO, RET_ALLOW = 2, 0x50000, 0x7FFF0000
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
SYS_PRCTL = {"x86_64": 157, "aarch64": 167}[os.uname().machine]

# Offsets 0 and 16 of seccomp_data hold the call's number and its first argument.
program = [
    (LOAD, 0, 0, 0),
    (JUMP_IF_EQUAL, 0, 3, SYS_PRCTL),
    (LOAD, 0, 0, 16),
    (JUMP_IF_EQUAL, 0, 1, PR_GET_AUXV),
    (RETURN, 0, 0, RET_ERRNO | errno.EINVAL),
    (RETURN, 0, 0, RET_ALLOW),
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
header = struct.pack("HP", len(program), ctypes.addressof(code))
prctl = ctypes.CDLL(None, use_errno=True).prctl
if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, header, 0, 0):
    sys.exit(f"cannot set a seccomp filter: {os.strerror(ctypes.get_errno())}")
# Callgrind counts each byte of a `rep` instruction, so memcpy and memset must not use them.
os.environ["GLIBC_TUNABLES"] = ":".join(
    f"glibc.cpu.x86_rep_{name}_threshold={1 << 28}" for name in ("movsb", "stosb")
)
options = ["--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--fair-sched=yes"]
os.execvp("valgrind", ["valgrind", *options, "--compress-strings=no", *sys.argv[1:]])
