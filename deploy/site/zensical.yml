# build.py appends the navigation, which it reads from docs/README.md.
site_name: PSP Edge
site_description: A replicated, multi-region store for browser logins
docs_dir: pages
site_dir: html
use_directory_urls: false
extra_css: [site.css]
markdown_extensions:
  - attr_list
  - toc: {permalink: true, toc_depth: 3}
theme:
  variant: modern
  # System fonts: the site loads nothing from other hosts.
  font: false
  logo: icon.svg
  favicon: icon.svg
  features: [content.code.copy, navigation.footer, navigation.path, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: lucide/sun, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: lucide/moon, name: Switch to light mode}
