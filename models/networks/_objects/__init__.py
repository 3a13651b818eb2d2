"""The steps of the network `objects`."""
