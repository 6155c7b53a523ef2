#!/usr/bin/env python3
"""build-docs.py MDBOOK DIR: builds the manual in DIR/site, and checks its links. `make docs` runs it.

docs/README.md lists the pages: its sections are the parts of the book, and its list items are the chapters. Each page
keeps its path in the repository. Links to other files lead to the repository. Links to other hosts are not checked.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
INDEX = ROOT / "docs/README.md"
REPOSITORY = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["repository"]
PICTURES = {".gif", ".jpg", ".png", ".svg", ".webp"}
# Code is matched first, because `handlers[name](job)` is not a link.
CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?P<path>[^)#\s]+)", re.DOTALL)


def book_path(file: Path) -> Path:
    """Returns the place of a file among the sources of the book. A README is the index of its directory."""
    return (file.with_name("index.md") if file.name == "README.md" else file).relative_to(ROOT)


def read_index() -> tuple[str, set[Path]]:
    """Returns the SUMMARY.md for mdBook, and the pages in it."""
    summary, pages = ["# Summary"], {INDEX}
    for line in INDEX.read_text().splitlines():
        if line.startswith("## "):
            summary.append(f"\n{line[1:]}\n")
        elif item := re.match(r"( *- \[.+?\])\((.+?)\)", line):
            page = (INDEX.parent / item[2]).resolve()
            pages.add(page)
            summary.append(f"{item[1]}({book_path(page)})")
    summary.append(f"\n---\n\n[All pages]({book_path(INDEX)})\n")
    return "\n".join(summary), pages


def copy_page(page: Path, pages: set[Path], sources: Path) -> None:
    """Copies a page and its pictures to the sources of the book, and adapts its links."""

    def write(file: Path, content: bytes) -> None:
        copy = sources / book_path(file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)

    def adapt(link: re.Match[str]) -> str:
        # The READMEs of published packages link to other pages through the address of the repository.
        absolute = re.fullmatch(rf"{re.escape(REPOSITORY)}/(?:blob|tree)/main/(.*)", link["path"] or "")
        if not absolute and (not link["path"] or urlsplit(link["path"]).scheme):
            return link[0]
        file = (ROOT / absolute[1] if absolute else page.parent / link["path"]).resolve()
        if not (file.exists() and file.is_relative_to(ROOT)):
            return f"]({os.path.relpath(file, page.parent)}"  # broken_links reports it with all others.
        if file.suffix in PICTURES:
            write(file, file.read_bytes())
        elif file not in pages:
            return f"]({REPOSITORY}/{'tree' if file.is_dir() else 'blob'}/main/{file.relative_to(ROOT)}"
        return f"]({os.path.relpath(book_path(file), book_path(page).parent)}"

    write(page, CODE_OR_LINK.sub(adapt, page.read_text()).encode())


class Html(HTMLParser):
    """The anchors and the links of a generated page. Pictures, scripts and styles count as links."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[str] = set()
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if value and name == "id")
        self.links.update(value for name, value in attrs if value and name in ("href", "src") and tag != "base")


def broken_links(site: Path) -> list[str]:
    """Returns a message for each link to a file or an anchor that the site lacks."""
    pages = {file: Html(file) for file in site.rglob("*.html")}
    broken = []
    for file, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            exists = target.is_file() and target.is_relative_to(site)
            if not exists or (target in pages and unquote(url.fragment) not in pages[target].anchors):
                broken.append(f"{file.relative_to(site)}: {link} leads nowhere")
    return broken


def fail_for(problems: list[str]) -> None:
    if problems:
        sys.exit("\n".join(sorted(problems)))


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    mdbook, book = sys.argv[1], Path(sys.argv[2]).resolve()
    summary, pages = read_index()
    fail_for([f"docs/README.md: {page.relative_to(ROOT)} does not exist" for page in pages if not page.is_file()])
    fail_for([f"add {page.relative_to(ROOT)} to docs/README.md" for page in set(INDEX.parent.rglob("*.md")) - pages])

    sources = book / "pages"
    shutil.rmtree(sources, ignore_errors=True)
    for page in sorted(pages):
        copy_page(page, pages, sources)
    (sources / "SUMMARY.md").write_text(summary)
    for name in ("book.toml", "book.css"):
        shutil.copy(INDEX.with_name(name), book)
    subprocess.run([mdbook, "build", book], check=True)

    fail_for(broken_links(book / "site"))
    print(f"Open {(book / 'site/index.html').as_uri()}")


if __name__ == "__main__":
    main()
