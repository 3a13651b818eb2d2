"""Estimates of the time that flow will take, and advice on faster settings.

Read `estimate` first.
"""
