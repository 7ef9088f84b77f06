site_name: tenantfair
site_dir: build/docs
strict: true
use_directory_urls: false

# The navigation comes from docs/index.md, and the quick start from README.md.
hooks: [docs/hooks.py]
watch: [README.md]
exclude_docs: |
  hooks.py
  __pycache__/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, navigation.top, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: blue grey
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: blue grey
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [site.css]

plugins:
  - search:
      # Also split at dots and brackets, so that put_override finds policy.put_override().
      separator: '[\s\-.,()\[\]"=]+'

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tasklist:
      custom_checkbox: true
      clickable_checkbox: true
  - toc:
      permalink: true
      # The same anchors as where the repository is browsed.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
