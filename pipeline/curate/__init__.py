"""The commands that select, split, join and export datasets: `manifest` and `export`."""
