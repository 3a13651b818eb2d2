"""A2S-v2, an unsupervised method: one network makes pseudo labels, and a second trains on them.

Read `chain.py` first.
"""
