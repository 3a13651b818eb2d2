# python -m mkdocs build --strict -f docs/site/mkdocs.yml      (pip install -e '.[docs]')
site_name: vsodpipe
docs_dir: ..
site_dir: ../../site
exclude_docs: |
  site/
  make_figures.py
use_directory_urls: false  # works from a disk
hooks: [hooks.py]
nav:  # hooks.py adds the pages that lie outside of docs/
  - Overview: index.md
  - First steps:
      - installation.md
      - tutorial.md
      - examples.md
  - Guides:
      - datasets.md
      - objects.md
      - flow.md
      - manifests.md
      - stores.md
      - segments.md
      - attributes.md
      - python.md
      - python_flow.md
      - training.md
      - own_network.md
      - papers.md
      - evaluation.md
      - changing.md
      - clusters.md
      - server.md
  - Reference:
      - glossary.md
      - api.md
      - commands.md
      - models.md
      - recipes.md
      - metrics.md
      - formats.md
      - rules.md
      - environment.md
      - benchmarks.md
      - limits.md
      - upgrading.md
      - changelog.md
      - For developers:
          - developers/contributing.md
          - developers/benchmarks.md
          - developers/add_dataset.md
          - developers/add_engine.md
          - developers/add_network.md
          - developers/weights.md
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
