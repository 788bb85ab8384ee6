"""The settings with which a client signs in."""

from ._files import StrPath, as_path, read_text
from .errors import ConfigError

VALUE_CHARS_MAX = 16 << 10


class Login:
    """An AppRole, or a JWT file with a role. Files are read again at each login."""

    def __init__(
        self,
        *,
        role_id: str | None = None,
        role_id_file: StrPath | None = None,
        secret_id: str | None = None,
        secret_id_file: StrPath | None = None,
        role: str | None = None,
        jwt_file: StrPath | None = None,
        mount: str | None = None,
        instance: str | None = None,
    ) -> None:
        """Checks the settings and the files.

        Args:
            role_id: The role id of an AppRole.
            role_id_file: A file with the role id.
            secret_id: A secret id of that AppRole.
            secret_id_file: A file with the secret id.
            role: The name of a role that accepts JWTs.
            jwt_file: A file with the JWT.
            mount: The role's mount. The default is `approle` or `jwt`.
            instance: The role's instance, by name or id, if the role needs it.
        """
        values = {"role_id": role_id, "secret_id": secret_id, "role": role}
        files = {"role_id": role_id_file, "secret_id": secret_id_file, "jwt": jwt_file}
        given = sorted(name for name, value in (*values.items(), *files.items()) if value is not None)
        if given not in (["role_id", "secret_id"], ["jwt", "role"]):
            raise ConfigError(
                "a login needs role_id (or role_id_file) with secret_id (or secret_id_file), "
                "or role with jwt_file"
            )
        values |= {"mount": mount, "instance": instance}
        self._values = {name: _checked(name, value) for name, value in values.items() if value is not None}
        self._files = {
            name: as_path(f"{name}_file", path) for name, path in files.items() if path is not None
        }
        self._read()

    def _read(self) -> dict[str, str]:
        """Returns the fields of a LoginRequest."""
        fields = dict(self._values)
        fields["instance_id"] = fields.pop("instance", "")
        for name, path in self._files.items():
            # Errors omit the path, in case the secret itself was passed as one.
            fields[name] = _checked(f"{name}_file", read_text(path, f"{name}_file"))
        return fields


def _checked(setting: str, value: object) -> str:
    text = value.strip() if isinstance(value, str) else ""
    if not (0 < len(text) <= VALUE_CHARS_MAX and text.isprintable()):
        raise ConfigError(f"{setting} must hold one line of 1 to {VALUE_CHARS_MAX} characters")
    return text
