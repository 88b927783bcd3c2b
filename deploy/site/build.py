"""Builds the site with Zensical, in the folder that the argument names.

The site has the repository's layout, so a path that an alert prints can be appended to the site's address.
Zensical's Markdown differs from GitHub's, in lists above all. It therefore gets all but the headings as HTML.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from html import escape
from pathlib import Path

from markdown_it.token import Token
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_alias
from pygments.util import ClassNotFound

import forwards
import pages

HERE = Path(__file__).resolve().parent
MERMAID = HERE / "node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js"


def on_site(address: str) -> str:
    """Turns the address of a Markdown page into that of its HTML page."""
    return re.sub(r"\.md(?=#|$)", ".html", address.replace("README.md", "index.md"))


def code_block(token: Token) -> str:
    """Returns the HTML of a diagram or of highlighted code."""
    language = token.info.partition(" ")[0]
    if language == "mermaid":
        return f'<div class="diagram"><pre class="mermaid"><code>{escape(token.content)}</code></pre></div>\n'
    try:
        lexer = get_lexer_by_alias(language)
    except ClassNotFound:
        lexer = get_lexer_by_alias("text")
    return highlight(token.content, lexer, HtmlFormatter(wrapcode=True))


def stage_link(page: Path, token: Token, staged: Path) -> None:
    """Points a link or an image into the site, and copies its target there unless that is a page."""
    attribute = "src" if token.type == "image" else "href"
    address = str(token.attrs[attribute])
    if not (resolved := pages.resolve(page, address)):
        return
    target = resolved[0]
    if target.suffix == ".md":
        token.attrs[attribute] = on_site(address)
    elif target.is_dir():
        del token.attrs[attribute]
    else:
        # Browsers show a .txt instead of downloading it, and Zensical skips hidden folders.
        suffix = "" if target.suffix in (".png", ".svg") else ".txt"
        name = str(target.relative_to(pages.ROOT)).lstrip(".") + suffix
        write(staged / name, target.read_bytes())
        token.attrs[attribute] = os.path.relpath(pages.ROOT / name, page.parent)


def stage_page(page: Path, staged: Path) -> None:
    """Writes a page as Zensical's input."""
    tokens = pages.PARSER.parse(page.read_text())
    for _, token in pages.walk(tokens):
        if token.type in ("link_open", "image"):
            stage_link(page, token, staged)
        elif token.type in ("fence", "code_block"):
            token.type, token.content = "html_block", code_block(token)
    html = pages.PARSER.renderer.render(tokens, pages.PARSER.options, {})
    anchors = (anchor for anchor, _ in pages.headings(tokens))
    text = re.sub(r"<h(\d)>(.*)</h\d>", lambda it: f"\n{'#' * int(it[1])} {it[2]} {{#{next(anchors)}}}\n", html)
    if 'class="mermaid"' in text:
        # The theme fetches Mermaid from a CDN unless the page has loaded it.
        text += f'\n<script src="{os.path.relpath(pages.ROOT / MERMAID.name, page.parent)}"></script>\n'
    write(staged / page.relative_to(pages.ROOT), text.encode())


def write(file: Path, content: bytes) -> None:
    """Writes a file, and creates its folder."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def redirect(addresses: dict[str, str], prefix: str) -> bytes:
    """Returns a page that forwards each anchor to its address, and any other to the page at ""."""
    targets = {anchor: prefix + on_site(address) for anchor, address in addresses.items()}
    return f"""<!doctype html><meta charset="utf-8"><title>PSP Edge</title><a href="{targets[""]}">Continue</a>
<script>
const targets = {json.dumps(targets)};
location.replace(targets[location.hash.slice(1)] ?? targets[""].replace(/(#.*)?$/, (own) => location.hash || own));
</script>
""".encode()


def build(folder: Path) -> None:
    """Builds the site in `folder`/html."""
    staged, html = folder / "pages", folder / "html"
    shutil.rmtree(staged, ignore_errors=True)
    current = [file for file in pages.source_files(pages.ROOT) if file.suffix == ".md"]
    for page in current:
        stage_page(page, staged)
    for asset in (MERMAID, HERE / "site.css", pages.ROOT / "gateway/console/public/icon.svg"):
        shutil.copy(asset, staged)
    sections = [
        {section: [{title: str(page.relative_to(pages.ROOT))} for title, page in entries.items()]}
        for section, entries in pages.navigation(pages.ROOT).items()
    ]
    navigation = json.dumps([{"Overview": "README.md"}, {"Contents": "docs/README.md"}, *sections])
    (folder / "mkdocs.yml").write_text(f"{(HERE / 'zensical.yml').read_text()}nav: {navigation}\n")
    subprocess.check_call(["zensical", "build", "--clean", "--strict"], cwd=folder)
    for page in current:
        write(html / page.relative_to(pages.ROOT) / "index.html", redirect({"": page.name}, "../"))
    for name, addresses in forwards.MOVED.items():
        to_docs = "../" * name.count("/")
        write(html / "docs" / name / "index.html", redirect(addresses, f"../{to_docs}"))
        write(html / "docs" / on_site(name), redirect(addresses, to_docs))


if __name__ == "__main__":
    build(Path(sys.argv[1]))
