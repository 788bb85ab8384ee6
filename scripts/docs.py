#!/usr/bin/env python3
"""Checks the documentation's links, or builds the books. Run `scripts/setup docs` first.

check: verifies files and anchors in all Markdown, the pages and runbook sections that other
       files mention, and that docs/SUMMARY.md lists every page. External URLs are not fetched.
build: writes the manual, reference and internals to target/book, and checks the links in their HTML.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "twinkeep"
SUMMARY = Path("docs/SUMMARY.md")
# Each book has a directory in both.
SOURCE = Path("target/book-source")
BOOK = Path("target/book")
SCRATCH_SUFFIX = ".mentions.md"

GENERATED_DIRECTORIES = {"target", "dist", "reports", "corpus", "artifacts", "__pycache__"}
HIDDEN_SOURCE_DIRECTORIES = {".ci", ".config"}
UNCHECKED = {
    # The start of docs/reference/api.md, where its links are checked.
    Path("crates/frontends/gateway/tests/api-introduction.md"),
    # The generators of frozen test vectors are not edited.
    Path("crates/base/envelope/tests/vectors/file.py"),
    Path("crates/base/envelope/tests/vectors/message.py"),
}

# A Markdown link or image with a relative target. Its text may contain brackets, but no image.
LINK = re.compile(r"\[(?P<text>(?:[^\[\]]|\[[^\[\]]*\](?!\())*)\]\((?P<path>[^():#\s]+)(?:#[^()\s]*)?\)")
# A page's path from the repository root, unless it is the end of a longer path or URL.
PAGE_PATH = re.compile(r"(?<![\w-])(?<![\w-]/)docs/[\w/.-]+\.md(?:#[\w-]+)?")
# The form that `twinkeep doctor` uses in its hints.
RUNBOOK_HINT = re.compile(r"see runbook\.md, ([a-z-]+)")


def repository_files() -> Iterator[Path]:
    for parent, directories, names in os.walk("."):
        directories[:] = sorted(
            name
            for name in directories
            if name not in GENERATED_DIRECTORIES
            and (not name.startswith(".") or name in HIDDEN_SOURCE_DIRECTORIES)
        )
        paths = (Path(parent, name) for name in sorted(names))
        yield from (path for path in paths if path.is_file() and path not in UNCHECKED)


def link_target(page: Path, link: re.Match[str]) -> Path:
    """Returns the file or directory that a link in `page` names, relative to the repository root."""
    return Path(os.path.normpath(page.parent / link["path"]))


def chapters(contents: str) -> list[Path]:
    return [link_target(SUMMARY, link) for link in LINK.finditer(contents)]


def books() -> dict[str, str]:
    """Splits the summary into each book's contents. docs/theme/header.hbs links to these names."""
    manual, rest = SUMMARY.read_text("utf-8").split("\n# Reference\n")
    reference, internals = rest.split("\n# Internals\n")
    return {"manual": manual, "reference": reference, "internals": internals}


def book_by_chapter() -> dict[Path, str]:
    return {chapter: book for book, contents in books().items() for chapter in chapters(contents)}


def links_resolve(files: Iterable[Path], directory: Path = Path()) -> bool:
    """Runs lychee on files in `directory`. It prints each broken link with its file and line."""
    options = ["--offline", "--include-fragments", "--no-progress", "--files-from", "-"]
    names = "\n".join(map(str, files))
    result = subprocess.run(
        [TOOLS / "lychee/bin/lychee", *options], input=names, cwd=directory, text=True, capture_output=True
    )
    if result.returncode != 0:
        print(result.stdout.replace(SCRATCH_SUFFIX, ""), result.stderr, sep="", file=sys.stderr)
    return result.returncode == 0


def mentions_as_links(line: str) -> str:
    hints = [f"docs/runbook.md#{anchor}" for anchor in RUNBOOK_HINT.findall(line)]
    return " ".join(f"<{Path.cwd().as_uri()}/{target}>" for target in PAGE_PATH.findall(line) + hints)


def mentions_resolve(files: Iterable[Path]) -> bool:
    """Checks mentions of pages, by writing each as a link on the same line of a scratch file."""
    with tempfile.TemporaryDirectory() as scratch:
        names = []
        for file in files:
            text = file.read_text("utf-8", errors="replace")
            if ".md" not in text:
                continue
            name = Path(f"{file}{SCRATCH_SUFFIX}")
            (scratch / name).parent.mkdir(parents=True, exist_ok=True)
            (scratch / name).write_text("\n".join(map(mentions_as_links, text.split("\n"))), "utf-8")
            names.append(name)
        return links_resolve(names, Path(scratch))


def summary_is_complete(pages: Iterable[Path]) -> bool:
    """Checks that the books have every page in docs/, and every page that a chapter links to."""
    listed = [chapter for chapter in book_by_chapter() if chapter.exists()]
    wanted = {page for page in pages if page.is_relative_to("docs")}
    for chapter in listed:
        wanted.update(link_target(chapter, link) for link in LINK.finditer(chapter.read_text("utf-8")))
    missing = sorted(wanted.intersection(pages) - {SUMMARY, *listed})
    for page in missing:
        print(f"{page} is missing from {SUMMARY}", file=sys.stderr)
    return not missing


def check() -> bool:
    files = list(repository_files())
    pages = [file for file in files if file.suffix == ".md"]
    # A list, so that one run reports all three kinds of problems.
    return all([links_resolve(pages), mentions_resolve(files), summary_is_complete(pages)])


def stage(chapter: Path, book_of: dict[Path, str]) -> None:
    """Copies a chapter, and the images and source files that it links to, to its book's source.

    The copies keep the repository's layout, so only links to another book need a new path. A link to
    a directory or to the summary becomes plain text, because no book has a page for either.
    """
    source = SOURCE / book_of[chapter]

    def follow(link: re.Match[str]) -> str:
        target = link_target(chapter, link)
        if target.is_dir() or target == SUMMARY:
            return link["text"]
        if target in book_of:
            path = os.path.relpath(SOURCE / book_of[target] / target, source / chapter.parent)
            return link[0].replace(f"]({link['path']}", f"]({path}")
        if target.is_file() and target.suffix != ".md":
            (source / target).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(target, source / target)
        return link[0]

    (source / chapter).parent.mkdir(parents=True, exist_ok=True)
    (source / chapter).write_text(LINK.sub(follow, chapter.read_text("utf-8")), "utf-8")


def redirect(page: Path, target: Path) -> None:
    page.write_text(f'<!DOCTYPE html><meta http-equiv="refresh" content="0; url={target}">\n')


def build() -> bool:
    for directory in (SOURCE, BOOK):
        shutil.rmtree(directory, ignore_errors=True)
    book_of = book_by_chapter()
    for chapter in book_of:
        stage(chapter, book_of)
    for book, contents in books().items():
        summary = LINK.sub(lambda link: f"[{link['text']}]({link_target(SUMMARY, link)})", contents)
        (SOURCE / book / SUMMARY.name).write_text(summary, "utf-8")
        settings = {
            "MDBOOK_LOG": "warn",
            "MDBOOK_BOOK__TITLE": f"Twinkeep {book}",
            "MDBOOK_BOOK__SRC": f"../{SOURCE / book}",
            "MDBOOK_BUILD__BUILD_DIR": f"../{BOOK / book}",
        }
        if subprocess.run([TOOLS / "bin/mdbook", "build", "docs"], env=settings | os.environ).returncode != 0:
            return False
        # mdBook copies the first chapter here, where its relative links would not work.
        redirect(BOOK / book / "index.html", chapters(contents)[0].with_suffix(".html"))
    index = BOOK / "index.html"
    redirect(index, Path("manual/index.html"))
    if not links_resolve(BOOK.rglob("*.html")):
        return False
    print(f"the books are at {index.resolve().as_uri()}")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", choices=["check", "build"])
    command = parser.parse_args().command
    os.chdir(Path(__file__).resolve().parent.parent)
    if not (TOOLS / "lychee/bin/lychee").exists():
        parser.error("lychee is missing: run `scripts/setup docs`")
    return 0 if {"check": check, "build": build}[command]() else 1


if __name__ == "__main__":
    sys.exit(main())
