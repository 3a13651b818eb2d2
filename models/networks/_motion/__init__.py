"""The steps of the network `motion`."""
