"""The one way in which this package writes a file. docs/reference/cli-behavior.md has the rules."""

import errno
import os
import secrets
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

_LINKS_MAX = 40
_O_PATH: int = getattr(os, "O_PATH", 0)
_O_TMPFILE: int = getattr(os, "O_TMPFILE", 0)
_NEW = os.O_WRONLY | os.O_CREAT | os.O_EXCL | getattr(os, "O_BINARY", 0)
_NO_TMPFILE = (
    "without O_TMPFILE, a killed process would leave plaintext in a temporary file; "
    "write to a local disk on Linux, or pass allow_temporary_file=True"
)


class ForeignLink(PermissionError):
    """Another user's link could make root overwrite any file."""

    def __init__(self, uid: int) -> None:
        remedy = f"give the path without links, or run as user {uid}"
        super().__init__(errno.EACCES, f"the path has another user's symbolic link; {remedy}")


@contextmanager
def drafting(path: Path, *, overwrite: bool, may_have_name: bool = True) -> Iterator[BinaryIO]:
    """Yields a private file, which gets its name if the block succeeds.

    Until then it has no name, or a hidden one if the system has no `O_TMPFILE` and `may_have_name` allows it.
    """
    pid, hidden = os.getpid(), f".twinkeep-{secrets.token_hex(8)}.tmp"
    with ExitStack() as stack:
        folder = _open_folder(path.parent, stack) if _O_PATH else None
        name, hidden = (str(path), str(path.with_name(hidden))) if folder is None else (path.name, hidden)
        try:
            unnamed = _open_unnamed(folder)
            if unnamed is None and not may_have_name:
                raise OSError(errno.EOPNOTSUPP, _NO_TMPFILE, str(path))
            descriptor = os.open(hidden, _NEW, 0o600, dir_fd=folder) if unnamed is None else unnamed
            with open(descriptor, "wb") as file:
                yield file
                file.flush()
                os.fsync(descriptor)
                if unnamed is not None:
                    # Linux cannot link over a name.
                    os.link(f"/proc/self/fd/{unnamed}", hidden if overwrite else name, dst_dir_fd=folder)
                    os.fsync(descriptor)  # The number of links is a part of the file.
            if overwrite:
                os.replace(hidden, name, src_dir_fd=folder, dst_dir_fd=folder)
            elif unnamed is None:
                _rename_new(hidden, name, folder)
        finally:
            # A green thread that a fork has copied must leave its parent's file alone.
            if os.getpid() == pid:
                with suppress(OSError):
                    os.unlink(hidden, dir_fd=folder)
        # The caller may delete the source next. Windows and unreadable directories cannot be synced.
        with suppress(PermissionError):
            directory = os.open(path.parent if folder is None else ".", os.O_RDONLY, dir_fd=folder)
            stack.callback(os.close, directory)
            os.fsync(directory)


def follow(path: Path) -> Path:
    """Returns the path of the file behind a symbolic link, or else the path itself."""
    for _ in range(_LINKS_MAX):
        if not path.is_symlink():
            return path
        if (owner := path.lstat().st_uid) != 0 and os.geteuid() == 0:
            raise ForeignLink(owner)
        path = path.parent / path.readlink()
    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))


def set_mode(file: BinaryIO, mode: int) -> None:
    """Not by name, because another user of the directory could put a link there."""
    if os.chmod in os.supports_fd:
        os.chmod(file.fileno(), mode)


def keep_readers(file: BinaryIO, old: os.stat_result) -> None:
    """Gives a certificate the owner, group and mode of an old one, or else lets everyone read it."""
    mode = old.st_mode & 0o777
    if hasattr(os, "fchown"):
        for owner, group in ((-1, old.st_gid), (old.st_uid, -1)):
            with suppress(OSError):
                os.fchown(file.fileno(), owner, group)
    new, is_group_special = os.fstat(file.fileno()), (mode >> 3) & 0o7 != mode & 0o7
    is_kept = new.st_uid == old.st_uid and (new.st_gid == old.st_gid or not is_group_special)
    set_mode(file, mode if is_kept else (mode | 0o044) & ~0o022)


def _open_unnamed(folder: int | None) -> int | None:
    # The file can get a name only through /proc.
    if _O_TMPFILE and folder is not None and os.path.exists(f"/proc/self/fd/{folder}"):
        with suppress(OSError):
            return os.open(".", os.O_WRONLY | _O_TMPFILE, 0o600, dir_fd=folder)
    return None


def _rename_new(hidden: str, name: str, folder: int | None) -> None:
    try:
        os.link(hidden, name, src_dir_fd=folder, dst_dir_fd=folder)
    except OSError:
        try:
            os.lstat(name, dir_fd=folder)
        except FileNotFoundError:  # This file system has no hard links.
            return os.replace(hidden, name, src_dir_fd=folder, dst_dir_fd=folder)
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), name) from None


def _open_folder(path: Path, stack: ExitStack) -> int:
    """Root opens one part at a time, so that no link can be put in after its check."""

    def enter(part: str | Path, parent: int | None, flags: int) -> int:
        stack.callback(os.close, opened := os.open(part, _O_PATH | flags, dir_fd=parent))
        return opened

    folder = enter(path, None, os.O_DIRECTORY)
    if os.geteuid() != 0:
        return folder
    parent, parts, owners = None, list(path.parts or "."), list[int]()
    while parts:
        folder = enter(part := parts.pop(0), parent, os.O_NOFOLLOW)
        if stat.S_ISLNK((found := os.fstat(folder)).st_mode):
            owners.append(found.st_uid)
            if len(owners) > _LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))
            # Only the kernel can follow a link such as /proc/PID/root.
            if not (os.path.ismount("/proc") and found.st_dev == os.stat("/proc").st_dev):
                parts[:0] = Path(os.readlink("", dir_fd=folder)).parts or "."
                continue
            folder = enter(part, parent, os.O_DIRECTORY)
        parent = folder
    if foreign := set(owners) - {0, os.fstat(folder).st_uid}:
        raise ForeignLink(foreign.pop())
    return folder
