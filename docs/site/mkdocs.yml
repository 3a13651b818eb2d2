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
  - mkdocstrings:
      handlers:
        python:
          options:
            docstring_style: google
            docstring_section_style: list
            docstring_options: {returns_multiple_items: false, returns_named_value: false}
            heading_level: 2
            show_root_heading: true
            show_source: false
            show_bases: false
            merge_init_into_class: true
            show_root_full_path: false
            separate_signature: true
            line_length: 100
            show_signature_annotations: true
