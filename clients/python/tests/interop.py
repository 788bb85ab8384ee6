"""The Python half of a test in tests/tests/cli/python_client.rs, which provides the cluster and the files."""

import io
import os
from pathlib import Path

import twinkeep


def test_files_and_messages_of_the_cli_and_rust_decrypt(monkeypatch):
    monkeypatch.chdir(os.environ["INTEROP_HOME"])
    monkeypatch.setenv("TWINKEEP_HOME", ".")
    content, key = Path("content").read_bytes(), Path("first-key").read_text().strip()
    bound = {"encryption_context": {"table": "users"}}
    with twinkeep.Client.from_context() as kms:
        for writer, name in (("cli", "content"), ("rust", None)):
            assert kms.decrypt_file(f"{writer}.file", plain := io.BytesIO(), **bound).name == name
            assert plain.getvalue() == content
        kms.encrypt_file(key, "content", "python.file", **bound)
        keys = twinkeep.DataKeys(kms, key, **bound)
        for form, context in (("raw", b"row 7"), ("pairs", {"row": "7", "column": "a"})):
            assert keys.decrypt(Path(f"rust.{form}").read_bytes(), context) == content
            Path(f"python.{form}").write_bytes(keys.encrypt(content, context))
