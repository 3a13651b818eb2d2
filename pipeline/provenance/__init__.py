"""What a store was packed from, and whether these sources have changed since.

Read `changes` first.
"""
