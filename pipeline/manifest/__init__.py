"""Manifests: JSON files that list the image, mask and flow file of every frame of some datasets.

Read `schema.py` first, which defines the format, and then `source.py`, which reads it. `build`,
`txt` and `layouts` make manifests from dataset folders, txt lists and the folders of published
code. `subset` selects and joins them. `hashing` hashes the listed files, `freshness` finds outdated
manifests, and `saving` writes manifests to disk.
"""
