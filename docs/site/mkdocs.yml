# python -m mkdocs build --strict -f docs/site/mkdocs.yml      (pip install -e '.[docs]')
site_name: vsodpipe
docs_dir: ..
site_dir: ../../site
exclude_docs: |
  site/
  make_figures.py
use_directory_urls: false  # works from a disk
hooks: [hooks.py]
theme:
  name: material
  custom_dir: theme
  font: false  # nothing is fetched from elsewhere
  features: [navigation.indexes, navigation.sections, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Light}
extra:
  generator: false
extra_css: [style.css]
markdown_extensions:
  - tables
  - admonition
  - toc: {permalink: true}
validation:
  nav: {omitted_files: warn}
  links: {not_found: warn, anchors: warn, unrecognized_links: warn}
plugins:
  - search
