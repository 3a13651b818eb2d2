"""Lists with the files of a frame in each row: their columns, paths and videos."""
