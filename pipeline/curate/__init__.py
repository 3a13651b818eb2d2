"""The commands that add, select, join and export datasets: `import`, `manifest`, `export`."""
