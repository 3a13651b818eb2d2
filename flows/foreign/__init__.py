"""Flow that other programs have computed.

Read `adoption` first.
"""
