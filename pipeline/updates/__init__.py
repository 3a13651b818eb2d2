"""The rules by which `import` and `pack` update a dataset or store, as `docs/changing.md` has them.

Read `plan` first. Its one pure function compares the `record` of a result with the videos that a
command has found, after `recognition` has paired them. `confirmation` stops an update whose frames
and labels may have parted, and `hashes` computes the contents of entries from files. `arguments`
lets recorded commands follow their videos, and `remedy` names the command `update` in messages.
"""
