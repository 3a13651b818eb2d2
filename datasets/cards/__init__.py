"""One TOML file for each dataset that is known by name. See README.md for a new one."""
