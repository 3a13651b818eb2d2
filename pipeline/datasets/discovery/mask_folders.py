"""The former place of `is_object_folder`."""

from vsodpipe.datasets.discovery.locations import is_object_folder as is_object_folder
