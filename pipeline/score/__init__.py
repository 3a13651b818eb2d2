"""Evaluation of saliency maps and optical flow: protocols, metrics, tables and curves.

Read `job` first.
"""
