"""Random sequences of commands on tiny data, compared with a model of what each must keep."""
