"""Finds a cluster and caller in the CLI's configuration, in the order of crates/apps/cli/src/context."""

import os
import tomllib
from pathlib import Path
from typing import Any

from . import _instance
from ._files import StrPath, as_path, read_text
from .errors import ConfigError

Table = dict[str, Any]
_PATH_KEYS = ("root", "certificate", "private-key", "token-file")
_KEYS = {"endpoints", "zone", "instance", *_PATH_KEYS}


def load(name: str | None, config: StrPath | None) -> Table:
    """Returns arguments for the client's constructor."""
    name = name or os.environ.get("TWINKEEP_CONTEXT")
    settings = _select(name, config or os.environ.get("TWINKEEP_CONFIG"))
    # The environment's token may be for another cluster than a context that was chosen by name.
    is_chosen = name and settings.keys() & {"certificate", "token_file"}
    if not is_chosen and (token_file := os.environ.get("TWINKEEP_TOKEN_FILE")):
        settings["token_file"] = token_file
    if "token_file" in settings:
        settings.update(certificate=None, private_key=None)
    return settings


def _select(name: str | None, config: StrPath | None) -> Table:
    if config:
        path = as_path("config", config)
        return _from_file(path, _read(path), name)
    home = Path(os.environ.get("TWINKEEP_HOME", ".dev"))
    has_dev = (home / "layout.toml").exists()
    if name == "dev" or (not name and has_dev and "TWINKEEP_HOME" in os.environ):
        return from_dev(home)
    folder = Path(os.environ.get("XDG_CONFIG_HOME", ""))
    path = as_path("config", (folder if folder.is_absolute() else Path("~/.config")) / "twinkeep/config.toml")
    file = _read(path) if path.exists() else {}
    name = name or _get(path, file, "current-context", str)
    if name == "dev" or (not name and has_dev):
        return from_dev(home)
    if not name and not file:
        raise ConfigError("no cluster is configured: run `twinkeep dev up` or `twinkeep context set`")
    return _from_file(path, file, name)


def _read(path: Path) -> Table:
    try:
        return tomllib.loads(read_text(path, str(path)))
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"cannot parse {path}: {error}") from None


def _get(path: Path, table: object, key: str, kind: type, *, required: bool = False) -> Any:
    if not isinstance(table, dict):
        raise ConfigError(f"{path}: expected a table with `{key}`")
    value = table.get(key, kind())
    if not isinstance(value, kind):
        raise ConfigError(f"{path}: `{key}` must be a {kind.__name__}")
    if required and not value:
        raise ConfigError(f"{path}: `{key}` is missing")
    return value


def _endpoint(path: Path, table: object, key: str) -> str:
    address, zone = _get(path, table, key, str, required=True), _get(path, table, "zone", str)
    return f"{zone}={address}" if zone else str(address)


def _from_file(path: Path, file: Table, name: str | None) -> Table:
    contexts = _get(path, file, "contexts", dict)
    name = name or _get(path, file, "current-context", str)
    if "endpoints" in file:
        if contexts:
            raise ConfigError(f"{path}: move the top-level cluster settings into `[contexts.default]`")
        contexts, name = {"default": file}, name or "default"
    if name not in contexts:
        missing = f"context `{name}`" if name else "current context"
        raise ConfigError(f"{path} has no {missing}; available: {', '.join(contexts) or 'none'}")
    context = contexts[name]
    endpoints = _get(path, context, "endpoints", list, required=True)
    # A setting that was dropped could send calls to another place than the CLI's.
    if unknown := sorted(context.keys() - _KEYS):
        raise ConfigError(f"{path}: unknown key {unknown[0]!r}; correct it, or upgrade this package")
    settings: Table = {
        "endpoints": [_endpoint(path, endpoint, "address") for endpoint in endpoints],
        "zone": _get(path, context, "zone", str) or None,
    }
    if "instance" in context:
        settings["instance"] = _instance.check(f"{path}: `instance`", context["instance"])
    for key in _PATH_KEYS:
        if value := _get(path, context, key, str, required=key == "root"):
            settings[key.replace("-", "_")] = path.parent / value
    return settings


def from_dev(home: Path) -> Table:
    path = home / "layout.toml"
    if not path.exists():
        raise ConfigError(f"there is no development cluster in {home}; create one with `twinkeep dev up`")
    nodes = [node for node in _get(path, _read(path), "node", list) if not _get(path, node, "witness", bool)]
    default = home / "default-instance"
    instance = read_text(default, str(default)).strip() if default.exists() else ""
    return {
        "instance": _instance.check(str(default), instance) if instance else None,
        "endpoints": [_endpoint(path, node, "client-address") for node in nodes],
        "root": home / "callers/endpoint-root.pem",
        "certificate": home / "callers/app.pem",
        "private_key": home / "callers/app.key",
    }
