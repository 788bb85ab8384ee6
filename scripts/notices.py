#!/usr/bin/env python3
"""Write the third-party notices and the CycloneDX SBOM of the programs that `make package` ships.

usage: scripts/notices.py VERSION NOTICES.md SBOM.json

Cargo's metadata does not mention the C libraries that some crates bundle, so BUNDLED lists them.
"""

import json
import re
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

ROOT = Path(__file__).resolve().parent.parent
SHIPPED = ["twinkeep-cli", "twinkeep-server", "twinkeep-pkcs11", "twinkeep-pkcs11-module"]
# The selection of `make package`, which decides the features of dependencies.
BUILT = [f"--package={name}" for name in SHIPPED]
LICENSE_FILE = re.compile(r"(un)?licen[cs]e(?!.*\.rs$)|copying|copyright|notice", re.IGNORECASE)
MIT_TERMS = re.compile(r"Permission is hereby granted.*?DEALINGS\s+IN\s+THE\s+SOFTWARE\.", re.DOTALL)


@dataclass(frozen=True)
class Library:
    """C code in a crate. `files` are its license files, relative to the crate."""

    name: str
    license: str
    files: list[str]
    # A header, and a pattern for the version in it. Otherwise the version follows `+` in the crate's.
    version_in: tuple[str, str] | None = None


# Every crate with a `links` key must be here. `None` if the crate's own license files cover all its code.
BUNDLED: dict[str, Library | None] = {
    "aws-lc-rs": None,
    "aws-lc-sys": Library(
        "aws-lc",
        "(Apache-2.0 OR ISC) AND Apache-2.0 AND ISC AND MIT AND BSD-3-Clause",
        ["aws-lc/LICENSE", "aws-lc/third_party/fiat/LICENSE"],
        ("aws-lc/include/openssl/base.h", r'#define AWSLC_VERSION_NUMBER_STRING "(.*)"'),
    ),
    # RocksDB and zstd are also offered under the GPL.
    "librocksdb-sys": Library(
        "rocksdb", "Apache-2.0 AND BSD-3-Clause", ["rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb"]
    ),
    "lz4-sys": Library("lz4", "BSD-2-Clause", ["liblz4/lib/LICENSE"]),
    "ring": None,
    "zstd-sys": Library("zstd", "BSD-3-Clause", ["zstd/LICENSE"]),
}


@dataclass
class Component:
    """A crate or library in the programs."""

    name: str
    version: str
    license: str
    kind: str
    texts: list[str]
    depends_on: list[str] = field(default_factory=list)

    @property
    def purl(self) -> str:
        """The package URL, which is also the reference within the SBOM."""
        return f"pkg:{self.kind}/{self.name}@{quote(self.version)}"


def run(*command: str) -> str:
    """Run a command in the workspace and return its standard output."""
    return subprocess.check_output(command, cwd=ROOT, text=True)


def read(path: Path) -> str:
    """Return a license text. A few are not valid UTF-8."""
    return path.read_text("utf-8", errors="replace").strip("\n")


def linked_crates() -> dict[tuple[str, str], set[tuple[str, str]]]:
    """Return the name and version of each crate in the shipped programs, with its dependencies."""
    tree = run("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=depth", *BUILT)
    edges: dict[tuple[str, str], set[tuple[str, str]]] = {}
    path: list[tuple[str, str]] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [(name, version)]
        edges.setdefault(path[-1], set())
        if len(path) > 1:
            edges[path[-2]].add(path[-1])
    linked = {}
    pending = [crate for crate in edges if crate[0] in SHIPPED]
    while pending:
        crate = pending.pop()
        if crate not in linked:
            linked[crate] = edges[crate]
            pending.extend(edges[crate])
    return linked


def standard_text(package: dict[str, Any], mit_terms: str) -> str:
    """Return the text of the declared license, for a crate that was published without a license file."""
    choices = re.split(r" OR |/", package["license"])
    if "Apache-2.0" in choices:
        return read(ROOT / "LICENSE")
    if "MIT" in choices:
        authors = ", ".join(package["authors"]) or f"the authors of {package['name']}"
        return f"Copyright (c) {authors}\n\n{mit_terms}"
    sys.exit(f"{package['name']} has no license file, and there is no standard text for {package['license']}")


def license_texts(folder: Path, library: Library | None) -> list[str]:
    """Return a crate's license files, except those of a bundled library."""
    paths = folder.glob("*" if library else "**/*")
    return [read(path) for path in sorted(paths) if LICENSE_FILE.match(path.name) and path.is_file()]


def bundled_component(library: Library, folder: Path, crate_version: str) -> Component:
    """Describe the C library in a crate."""
    if library.version_in:
        header, pattern = library.version_in
        (version,) = re.findall(pattern, read(folder / header))
    else:
        (version,) = re.findall(r"\+.*?(\d+\.\d+\.\d+)$", crate_version)
    texts = [read(folder / file) for file in library.files]
    return Component(library.name, version, library.license, "generic", texts)


def components() -> list[Component]:
    """Return everything in the shipped programs. Our own crates have no texts."""
    host = run("rustc", "--print=host-tuple").strip()
    metadata = json.loads(
        run("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}")
    )
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    found = []
    without_text = []
    for (name, version), dependencies in sorted(linked_crates().items()):
        package = packages[name, version]
        folder = Path(package["manifest_path"]).parent
        if package["links"] and name not in BUNDLED:
            sys.exit(f"{name} links a native library: add it to BUNDLED in scripts/notices.py")
        library = BUNDLED.get(name)
        crate = Component(name, version, package["license"].replace("/", " OR "), "cargo", [])
        crate.depends_on = [Component(*other, "", "cargo", []).purl for other in sorted(dependencies)]
        found.append(crate)
        if package["source"]:
            crate.texts = license_texts(folder, library)
            if not crate.texts:
                without_text.append((crate, package))
        if library:
            found.append(bundled_component(library, folder, version))
            crate.depends_on.append(found[-1].purl)
    mit_terms = next(match[0] for crate in found for text in crate.texts if (match := MIT_TERMS.search(text)))
    for crate, package in without_text:
        crate.texts = [standard_text(package, mit_terms)]
    rust = run("rustc", "--version").split()[1]
    return [*found, Component("rust-std", rust, "MIT OR Apache-2.0", "generic", [read(ROOT / "LICENSE")])]


def notices(version: str, found: list[Component]) -> str:
    """Return a table of the third-party components, followed by each distinct license text."""
    numbers: dict[str, int] = {}
    page = f"# Third-party notices\n\nTwinkeep {version} contains this software.\n\n"
    page += "| component | version | license | texts |\n|---|---|---|---|\n"
    for component in sorted(found, key=lambda component: component.name):
        if component.texts:
            own = sorted({numbers.setdefault(text, len(numbers) + 1) for text in component.texts})
            cells = [component.name, component.version, component.license, ", ".join(map(str, own))]
            page += f"| {' | '.join(cells)} |\n"
    return page + "".join(
        f"\n## Text {number}\n\n````text\n{text}\n````\n" for text, number in numbers.items()
    )


def sbom(version: str, found: list[Component]) -> dict[str, Any]:
    """Return a CycloneDX 1.5 document. It has no timestamp, so the same commit gives the same bytes."""
    product = {"type": "application", "bom-ref": "twinkeep", "name": "twinkeep", "version": version}
    direct = [component.purl for component in found if component.name in [*SHIPPED, "rust-std"]]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": product},
        "components": [
            {
                "type": "library",
                "bom-ref": component.purl,
                "purl": component.purl,
                "name": component.name,
                "version": component.version,
                "licenses": [{"expression": component.license}],
            }
            for component in found
        ],
        "dependencies": [
            {"ref": "twinkeep", "dependsOn": direct},
            *({"ref": component.purl, "dependsOn": component.depends_on} for component in found),
        ],
    }


def main() -> None:
    """Write both files."""
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    _, version, notices_path, sbom_path = sys.argv
    found = components()
    Path(notices_path).write_text(notices(version, found), "utf-8")
    Path(sbom_path).write_text(json.dumps(sbom(version, found), indent=2) + "\n", "utf-8")


if __name__ == "__main__":
    main()
